package dev.holdfast.spring;

import java.util.function.Supplier;
import org.springframework.security.authentication.DisabledException;
import org.springframework.security.authentication.RememberMeAuthenticationProvider;
import org.springframework.security.core.Authentication;

/** Without this check, a cookie would log a banned person in again at each request. */
final class CheckedRememberMe extends RememberMeAuthenticationProvider {
  private final Supplier<SessionOwners> owners;

  CheckedRememberMe(RememberMeAuthenticationProvider original, Supplier<SessionOwners> owners) {
    super(original.getKey());
    this.owners = owners;
  }

  @Override
  public Authentication authenticate(Authentication request) {
    Authentication login = super.authenticate(request);
    if (login != null && CurrentRequest.get().call(() -> owners.get().isBarred(login.getName()))) {
      throw new DisabledException("User is disabled");
    }
    return login;
  }
}
