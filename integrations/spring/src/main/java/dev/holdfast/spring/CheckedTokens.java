package dev.holdfast.spring;

import java.util.function.Supplier;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.DisabledException;
import org.springframework.security.authentication.RememberMeAuthenticationProvider;
import org.springframework.security.authentication.ott.OneTimeTokenAuthenticationProvider;
import org.springframework.security.core.Authentication;

/** Keeps a remembered cookie or a one-time token from admitting a restricted account. */
record CheckedTokens(AuthenticationProvider original, Supplier<SessionOwners> owners)
    implements AuthenticationProvider {
  static AuthenticationProvider ifNeeded(
      AuthenticationProvider provider, Supplier<SessionOwners> owners) {
    return provider instanceof RememberMeAuthenticationProvider
            || provider instanceof OneTimeTokenAuthenticationProvider
        ? new CheckedTokens(provider, owners)
        : provider;
  }

  @Override
  public boolean supports(Class<?> request) {
    return original.supports(request);
  }

  @Override
  public Authentication authenticate(Authentication request) {
    Authentication login = original.authenticate(request);
    if (login != null && CurrentRequest.get().call(() -> owners.get().isBarred(login.getName()))) {
      throw new DisabledException("User is disabled");
    }
    return login;
  }
}
