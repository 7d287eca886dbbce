package dev.holdfast.spring;

import java.lang.System.Logger.Level;
import java.util.Collection;
import java.util.List;
import java.util.stream.Stream;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.Environment;
import org.springframework.security.authentication.AuthenticationManager;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.ProviderManager;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.web.SecurityFilterChain;

/**
 * Says at the start that no chain admits the accounts that release 0.4.0 would have admitted. The
 * start fails if a chain admits {@link StrayUsers} instead.
 */
record WiringWarning(CheckedProviders providers, ListableBeanFactory beans)
    implements SmartInitializingSingleton {
  static final String ADVICE =
      "If this application was written for release 0.4.0, set holdfast.security.wiring=0.4.0";

  private static final System.Logger LOG = System.getLogger(WiringWarning.class.getName());

  @Override
  public void afterSingletonsInstantiated() {
    // This builds lazy chains.
    if (!beans.getBeansOfType(SecurityFilterChain.class).isEmpty()
        && providers.chains().stream().noneMatch(WiringWarning::admitsAccounts)) {
      refuseStrayUsers();
      LOG.log(
          Level.WARNING,
          "no filter chain admits an account, unless your own users or checks admit it. "
              + ADVICE
              + ". If it is as you intend, set it to 0.5.0");
    }
  }

  /** An application that uses what came with 0.5.0 was written for that wiring. */
  private boolean isOf050() {
    Binder settings = Binder.get(beans.getBean(Environment.class));
    return providers.shared().placesAccounts()
        || Stream.of("share-users", "own-passwords", "other-accounts")
            .anyMatch(name -> settings.bind("holdfast.security." + name, Boolean.class).isBound());
  }

  private void refuseStrayUsers() {
    if (isOf050()) {
      return;
    }
    var stray = new StrayUsers(providers.chains());
    for (var users : beans.getBeansOfType(UserDetailsService.class).entrySet()) {
      if (stray.include(users.getValue())) {
        throw new IllegalStateException(
            "a login form would admit the users of the bean %s, and no account. "
                    .formatted(users.getKey())
                + "If only these users should log in, set holdfast.security.wiring=0.5.0. "
                + "If accounts should log in instead, as in release 0.4.0, "
                + "set holdfast.security.wiring=0.4.0");
      }
    }
  }

  /** Asks only the starter's rules, because an own provider would take this for a login. */
  private static boolean admitsAccounts(Collection<?> parts) {
    var request = UsernamePasswordAuthenticationToken.unauthenticated("", "");
    List<AuthenticationProvider> all = parts.stream().flatMap(WiringWarning::providersOf).toList();
    all.stream().filter(OperatorsOnly.class::isInstance).forEach(one -> one.authenticate(request));
    return all.stream().anyMatch(one -> admits(one, request));
  }

  private static boolean admits(AuthenticationProvider provider, Authentication request) {
    if (provider instanceof ManagerBeanFirst first) {
      AuthenticationManager bean = first.bean().get();
      return bean == null
          ? admits(first.otherwise(), request)
          : providersOf(bean).anyMatch(one -> one != provider && admits(one, request));
    }
    return provider instanceof OwnUsersFirst accounts
        && accounts.rule().apply(request) == OwnChecks.Admits.ALL_ACCOUNTS;
  }

  private static Stream<AuthenticationProvider> providersOf(Object part) {
    return OwnChecks.targetOf(part) instanceof ProviderManager manager
        ? manager.getProviders().stream()
        : Stream.empty();
  }
}
