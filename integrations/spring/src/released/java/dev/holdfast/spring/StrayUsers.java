package dev.holdfast.spring;

import java.util.Collection;
import java.util.List;
import java.util.Set;
import java.util.stream.Stream;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.ProviderManager;
import org.springframework.security.authentication.dao.DaoAuthenticationProvider;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.web.authentication.UsernamePasswordAuthenticationFilter;
import org.springframework.security.web.authentication.www.BasicAuthenticationFilter;

/**
 * Finds a bean of staff that has taken the place of the accounts. Release 0.4.0 ignored such a
 * bean. Since 0.5.0, Spring gives it to every chain, also to that of the customers.
 *
 * @param chains the filters and managers of each filter chain
 */
record StrayUsers(List<Set<Object>> chains) {
  /**
   * Whether a chain checks passwords with these users although the application has not added them
   * there. A table that no chain names is taken for one of customers.
   */
  boolean include(UserDetailsService users) {
    boolean isOfStaff =
        OwnChecks.isOnlyInMemory(users) || chains.stream().anyMatch(one -> has(one, users, false));
    return isOfStaff
        && chains.stream()
            .filter(StrayUsers::takesPasswords)
            .anyMatch(one -> has(one, users, true) && !has(one, users, false));
  }

  private static boolean takesPasswords(Collection<?> parts) {
    return parts.stream()
        .anyMatch(
            one ->
                one instanceof UsernamePasswordAuthenticationFilter
                    || one instanceof BasicAuthenticationFilter);
  }

  /** The global manager is known by the starter's provider, which only it gets unasked. */
  private static boolean has(Collection<?> parts, UserDetailsService users, boolean inGlobal) {
    return parts.stream()
        .filter(ProviderManager.class::isInstance)
        .map(manager -> ((ProviderManager) manager).getProviders())
        .filter(all -> all.stream().anyMatch(OwnUsersFirst.class::isInstance) == inGlobal)
        .flatMap(List::stream)
        .flatMap(StrayUsers::withTables)
        .anyMatch(
            one -> one instanceof DaoAuthenticationProvider && OwnChecks.usersOf(one) == users);
  }

  private static Stream<? extends AuthenticationProvider> withTables(AuthenticationProvider one) {
    return one instanceof OwnUsersFirst first ? first.tables().stream() : Stream.of(one);
  }
}
