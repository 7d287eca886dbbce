package dev.holdfast.spring;

import java.util.function.Supplier;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.authentication.dao.DaoAuthenticationProvider;
import org.springframework.security.core.userdetails.UserDetails;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.util.ReflectionUtils;

/**
 * Spring's check of passwords, which leaves those of Holdfast's accounts to {@link PasswordLogins}.
 * It keeps the application's principal, authorities and other checks.
 */
final class CheckedDaoProvider extends DaoAuthenticationProvider {
  private final Supplier<PasswordLogins> logins;
  private final Supplier<SessionOwners> owners;

  CheckedDaoProvider(
      DaoAuthenticationProvider original,
      UserDetailsService users,
      Supplier<PasswordLogins> logins,
      Supplier<SessionOwners> owners) {
    super(users);
    // Most of its settings have no public getter.
    ReflectionUtils.shallowCopyFieldState(original, this);
    this.logins = logins;
    this.owners = owners;
  }

  @Override
  protected void additionalAuthenticationChecks(
      UserDetails user, UsernamePasswordAuthenticationToken request) {
    if (!logins.get().checkIfAccount(user, request, owners.get())) {
      super.additionalAuthenticationChecks(user, request);
    }
  }
}
