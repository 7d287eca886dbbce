package dev.holdfast.spring;

import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.core.Authentication;

/** The provider of release 0.4.0. It admits all accounts wherever Spring asks it. */
record PlainProvider(PasswordLogins logins) implements AuthenticationProvider {
  @Override
  public boolean supports(Class<?> request) {
    return UsernamePasswordAuthenticationToken.class.isAssignableFrom(request);
  }

  @Override
  public Authentication authenticate(Authentication request) {
    return logins.authenticate(request);
  }
}
