package dev.holdfast.spring;

import java.util.function.Supplier;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.DisabledException;
import org.springframework.security.authentication.RememberMeAuthenticationProvider;
import org.springframework.security.authentication.dao.DaoAuthenticationProvider;
import org.springframework.security.authentication.ott.OneTimeTokenAuthenticationProvider;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.userdetails.UserDetails;

/**
 * Keeps a remembered cookie, a one-time token or a subclass of Spring's DAO provider from admitting
 * a restricted account.
 */
record CheckedTokens(
    AuthenticationProvider original,
    Supplier<PasswordLogins> logins,
    Supplier<SessionOwners> owners)
    implements AuthenticationProvider {
  static AuthenticationProvider ifNeeded(
      AuthenticationProvider provider,
      Supplier<PasswordLogins> logins,
      Supplier<SessionOwners> owners) {
    Object target = OwnChecks.targetOf(provider);
    return target instanceof RememberMeAuthenticationProvider
            || target instanceof OneTimeTokenAuthenticationProvider
            || target instanceof DaoAuthenticationProvider
                && !(target instanceof CheckedDaoProvider)
                && !OwnChecks.isOnlyInMemory(OwnChecks.usersOf(target))
        ? new CheckedTokens(provider, logins, owners)
        : provider;
  }

  @Override
  public boolean supports(Class<?> request) {
    return original.supports(request);
  }

  @Override
  public Authentication authenticate(Authentication request) {
    Authentication login = original.authenticate(request);
    if (login != null && CurrentRequest.get().call(() -> isBarred(login))) {
      throw new DisabledException("User is disabled");
    }
    return login;
  }

  private boolean isBarred(Authentication login) {
    return owners.get().isBarred(login.getName())
        || login.getPrincipal() instanceof UserDetails user
            && logins.get().isMisnamed(user, owners.get());
  }
}
