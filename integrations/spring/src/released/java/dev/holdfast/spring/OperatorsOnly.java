package dev.holdfast.spring;

import java.lang.ref.WeakReference;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.core.Authentication;

/**
 * Ends the providers of a manager with users in memory. Spring then asks the manager that all
 * filter chains share, which must not admit an account to a chain for operators.
 */
record OperatorsOnly() implements AuthenticationProvider {
  private static final ThreadLocal<WeakReference<Authentication>> LATEST = new ThreadLocal<>();

  static boolean hasSeen(Authentication request) {
    return LATEST.get() != null && LATEST.get().refersTo(request);
  }

  @Override
  public boolean supports(Class<?> request) {
    return UsernamePasswordAuthenticationToken.class.isAssignableFrom(request);
  }

  @Override
  public Authentication authenticate(Authentication request) {
    LATEST.set(new WeakReference<>(request));
    return null;
  }
}
