package dev.holdfast.spring;

import org.springframework.security.authentication.AnonymousAuthenticationProvider;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.dao.DaoAuthenticationProvider;
import org.springframework.security.core.Authentication;

/** Keeps a provider from admitting a restricted account. */
record CheckedTokens(AuthenticationProvider original, Bans bans) implements AuthenticationProvider {
  static AuthenticationProvider ifNeeded(AuthenticationProvider provider, Bans bans) {
    return isNeeded((AuthenticationProvider) OwnChecks.targetOf(provider))
        ? new CheckedTokens(provider, bans)
        : provider;
  }

  /** The application's object, without this check and without proxies. */
  static Object inside(Object check) {
    return OwnChecks.targetOf(check instanceof CheckedTokens tokens ? tokens.original() : check);
  }

  static boolean isNeeded(AuthenticationProvider target) {
    if (OwnChecks.isDynamic(target)) {
      return true;
    }
    if (target instanceof CheckedTokens || OwnChecks.isOfStarter(target)) {
      return false;
    }
    if (target instanceof DaoAuthenticationProvider) {
      return !OwnChecks.isOnlyInMemory(OwnChecks.usersOf(target));
    }
    // A resource server must not need the cluster, and other parts of OAuth2 name clients.
    String type = target.getClass().getName();
    return type.matches(".*\\.(OAuth2Login|OidcAuthorizationCode)AuthenticationProvider")
        || !(target instanceof AnonymousAuthenticationProvider)
            && !type.matches("org\\.springframework\\..*\\.oauth2\\..*");
  }

  @Override
  public boolean supports(Class<?> request) {
    return original.supports(request);
  }

  @Override
  public Authentication authenticate(Authentication request) {
    return bans.check(original.authenticate(request));
  }
}
