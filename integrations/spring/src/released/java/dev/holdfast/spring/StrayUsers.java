package dev.holdfast.spring;

import java.util.Collection;
import java.util.List;
import java.util.Set;
import java.util.stream.Stream;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.ProviderManager;
import org.springframework.security.authentication.dao.DaoAuthenticationProvider;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.web.authentication.AbstractAuthenticationProcessingFilter;
import org.springframework.security.web.authentication.UsernamePasswordAuthenticationFilter;

/**
 * Finds a bean of staff that has taken the place of the accounts. Release 0.4.0 ignored such a
 * bean. Since 0.5.0, Spring gives it to every chain, also to that of the customers.
 *
 * @param chains the filters and managers of each filter chain
 */
record StrayUsers(List<Set<Object>> chains) {
  /**
   * Whether a login form admits these users although the application has not added them there.
   * Applications of 0.5.0 must keep starting, so nothing counts that can be meant for customers: a
   * table or a service, or a form beside another kind of login such as OAuth2.
   */
  boolean include(UserDetailsService users) {
    return OwnChecks.isOnlyInMemory(users)
        && chains.stream().flatMap(Set::stream).noneMatch(StrayUsers::isOtherLogin)
        && chains.stream()
            .filter(one -> one.stream().anyMatch(StrayUsers::isForm))
            .anyMatch(one -> has(one, users, true) && !has(one, users, false));
  }

  private static boolean isForm(Object part) {
    return part instanceof UsernamePasswordAuthenticationFilter;
  }

  private static boolean isOtherLogin(Object part) {
    return part instanceof AbstractAuthenticationProcessingFilter && !isForm(part);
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
