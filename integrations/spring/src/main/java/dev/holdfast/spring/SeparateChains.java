package dev.holdfast.spring;

import java.util.ArrayList;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Set;
import java.util.function.Supplier;
import org.springframework.beans.factory.config.SingletonBeanRegistry;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.ProviderManager;
import org.springframework.security.authentication.dao.DaoAuthenticationProvider;

/**
 * Fails the start if a chain for accounts would inherit the users of another chain.
 *
 * <p>Spring gives an application's only service, provider or manager bean to every chain. Once the
 * starter has replaced the customers' bean, that may be the bean of the staff.
 */
final class SeparateChains {
  private final SingletonBeanRegistry beans;
  private final List<Set<Object>> chains = new ArrayList<>();
  private final List<String> inherited = new ArrayList<>();
  private Supplier<Set<Object>> global = Set::of;

  SeparateChains(SingletonBeanRegistry beans) {
    this.beans = beans;
  }

  /** Records the parts of the manager that all chains share. */
  void setGlobal(Supplier<Set<Object>> parts) {
    global = parts;
  }

  /** Records that the shared manager asks this kind of bean, which it does only if there is one. */
  void inherit(List<String> names) {
    if (names.size() == 1) {
      inherited.addAll(names);
    }
  }

  /** Checks the filters and managers of a new chain against those of the earlier chains. */
  void add(Set<Object> parts) {
    chains.add(parts);
    Set<Object> shared = global.get();
    for (String name : inherited) {
      Object bean = OwnChecks.targetOf(beans.getSingleton(name));
      if (hasOnlyAccounts(bean)
          || chains.stream().noneMatch(chain -> given(chain, shared).contains(bean))) {
        continue;
      }
      for (Set<Object> chain : chains) {
        Set<Object> own = given(chain, shared);
        if (!Collections.disjoint(chain, shared)
            && !own.contains(bean)
            && own.stream().anyMatch(OwnUsersFirst.class::isInstance)) {
          throw new IllegalStateException(
              "the chain for accounts would also admit the users of the bean '%s'".formatted(name)
                  + ", which is for another chain: add that bean to both, or use"
                  + " http.authenticationManager(new ProviderManager(%s))"
                      .formatted(ProviderOnRequest.NAME));
        }
      }
    }
  }

  private static boolean hasOnlyAccounts(Object bean) {
    return bean instanceof ProviderManager manager
        && manager.getProviders().stream().allMatch(OwnUsersFirst.class::isInstance);
  }

  /** The managers, providers and services that the application has given to a chain. */
  private static Set<Object> given(Set<Object> chain, Set<Object> shared) {
    Set<Object> all = Collections.newSetFromMap(new IdentityHashMap<>());
    chain.stream().filter(part -> !shared.contains(part)).forEach(all::add);
    for (Object part : List.copyOf(all)) {
      if (part instanceof ProviderManager manager) {
        for (AuthenticationProvider one : manager.getProviders()) {
          Object provider =
              OwnChecks.targetOf(one instanceof CheckedTokens tokens ? tokens.original() : one);
          all.add(provider);
          if (provider instanceof DaoAuthenticationProvider) {
            all.add(OwnChecks.targetOf(OwnChecks.usersOf(provider)));
          }
        }
      }
    }
    return all;
  }
}
