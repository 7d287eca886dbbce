package dev.holdfast.spring;

import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.springframework.beans.DirectFieldAccessor;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.ProviderManager;
import org.springframework.security.authentication.dao.DaoAuthenticationProvider;
import org.springframework.security.provisioning.InMemoryUserDetailsManager;
import org.springframework.security.web.authentication.AbstractAuthenticationProcessingFilter;
import org.springframework.security.web.authentication.AuthenticationFilter;
import org.springframework.security.web.authentication.UsernamePasswordAuthenticationFilter;
import org.springframework.security.web.authentication.www.BasicAuthenticationFilter;

/**
 * Keeps accounts and a bean of users in memory apart, if the application's filter chains do.
 *
 * <p>The global manager has both kinds, and every chain falls back on it. With a second service
 * bean in the place of the accounts, Spring would make no such manager.
 */
final class OperatorChains {
  /** Each chain with password logins, as its managers other than the global one. */
  private final List<List<ProviderManager>> chains = new ArrayList<>();

  private Supplier<Object> global;
  private List<AuthenticationProvider> defaults = List.of();
  private volatile boolean hasOwnChainForAccounts;

  synchronized void setGlobal(Supplier<Object> manager, List<AuthenticationProvider> providers) {
    global = manager;
    defaults = providers;
  }

  /** Whether only the accounts were given to a chain, so that the others are for operators. */
  boolean hasOwnChainForAccounts() {
    return hasOwnChainForAccounts;
  }

  /** Takes the filters and managers of one chain. */
  synchronized void add(Set<Object> parts) {
    if (global == null || parts.stream().noneMatch(OperatorChains::takesPasswords)) {
      return;
    }
    chains.add(
        parts.stream()
            .filter(ProviderManager.class::isInstance)
            .map(ProviderManager.class::cast)
            .filter(manager -> !manager.getProviders().contains(defaults.get(0)))
            .toList());
    List<ProviderManager> all = chains.stream().flatMap(List::stream).toList();
    hasOwnChainForAccounts =
        usersOf(all).isEmpty() && providersOf(all).anyMatch(OwnUsersFirst.class::isInstance);
    for (ProviderManager manager : all) {
      List<Object> users = usersOf(List.of(manager));
      if (!chains.stream().allMatch(chain -> usersOf(chain).containsAll(users))) {
        separate(manager, users);
      }
    }
  }

  private void separate(ProviderManager manager, List<Object> users) {
    var fields = new DirectFieldAccessor(manager);
    if (fields.getPropertyValue("parent") == global.get()) {
      fields.setPropertyValue("parent", null);
    }
    if (defaults.get(0) instanceof DaoAuthenticationProvider dao
        && users.contains(OwnChecks.usersOf(dao))) {
      new DirectFieldAccessor(dao)
          .setPropertyValue("userDetailsService", new InMemoryUserDetailsManager());
    }
  }

  private static boolean takesPasswords(Object part) {
    return part instanceof UsernamePasswordAuthenticationFilter
        || part instanceof BasicAuthenticationFilter
        || part instanceof AuthenticationFilter
        || part instanceof AbstractAuthenticationProcessingFilter
            && !part.getClass().getName().startsWith("org.springframework.");
  }

  private static List<Object> usersOf(List<ProviderManager> managers) {
    return providersOf(managers)
        .filter(DaoAuthenticationProvider.class::isInstance)
        .map(dao -> OwnChecks.usersOf(OwnChecks.targetOf(dao)))
        .filter(OwnChecks::isOnlyInMemory)
        .toList();
  }

  private static Stream<AuthenticationProvider> providersOf(List<ProviderManager> managers) {
    return managers.stream().flatMap(manager -> manager.getProviders().stream());
  }
}
