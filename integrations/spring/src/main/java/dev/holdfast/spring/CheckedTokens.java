package dev.holdfast.spring;

import dev.holdfast.HoldfastException;
import java.util.function.Supplier;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.DisabledException;
import org.springframework.security.authentication.RememberMeAuthenticationProvider;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.authentication.dao.DaoAuthenticationProvider;
import org.springframework.security.authentication.ott.OneTimeTokenAuthenticationProvider;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.userdetails.UserDetails;

/**
 * Keeps a remembered cookie, a one-time token, a provider of passwords or any provider of the
 * application from admitting a restricted account.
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
    return isNeeded((AuthenticationProvider) OwnChecks.targetOf(provider))
        ? new CheckedTokens(provider, logins, owners)
        : provider;
  }

  private static boolean isNeeded(AuthenticationProvider target) {
    if (OwnChecks.isDynamic(target)) {
      return true;
    }
    if (target instanceof CheckedTokens || OwnChecks.isOfStarter(target)) {
      return false;
    }
    if (target instanceof DaoAuthenticationProvider) {
      return !OwnChecks.isOnlyInMemory(OwnChecks.usersOf(target));
    }
    return target instanceof RememberMeAuthenticationProvider
        || target instanceof OneTimeTokenAuthenticationProvider
        || !target.getClass().getName().startsWith("org.springframework.")
        || target.supports(UsernamePasswordAuthenticationToken.class);
  }

  @Override
  public boolean supports(Class<?> request) {
    return original.supports(request);
  }

  @Override
  public Authentication authenticate(Authentication request) {
    Authentication login = original.authenticate(request);
    if (login != null && isRefused(login)) {
      throw new DisabledException("User is disabled");
    }
    return login;
  }

  /** A user in memory needs no cluster. */
  private boolean isRefused(Authentication login) {
    if (!owners.get().isInMemory().test(login.getName())) {
      return CurrentRequest.get().call(() -> isBarred(login));
    }
    try {
      return isBarred(login);
    } catch (HoldfastException failure) {
      if (CurrentRequest.isOutage(failure)) {
        return false;
      }
      throw failure;
    }
  }

  private boolean isBarred(Authentication login) {
    return owners.get().isBarred(login.getName())
        || login.getPrincipal() instanceof UserDetails user
            && logins.get().isMisnamed(user, owners.get());
  }
}
