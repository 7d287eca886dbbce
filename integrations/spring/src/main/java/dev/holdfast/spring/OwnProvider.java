package dev.holdfast.spring;

import java.lang.ref.WeakReference;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.authentication.dao.DaoAuthenticationProvider;
import org.springframework.security.core.Authentication;

/** Notes the refusals of an application's provider, because Spring then asks the parent manager. */
record OwnProvider(AuthenticationProvider own) implements AuthenticationProvider {
  private static final ThreadLocal<WeakReference<Authentication>> REFUSED = new ThreadLocal<>();

  /** Spring's plain provider that is still unchecked has users in memory, who are no accounts. */
  static AuthenticationProvider ifNeeded(AuthenticationProvider one) {
    boolean isKnown =
        one instanceof OwnProvider
            || one instanceof OwnUsersFirst
            || one instanceof CheckedDaoProvider
            || one instanceof ManagerBeanFirst
            || one.getClass() == DaoAuthenticationProvider.class;
    return isKnown || !one.supports(UsernamePasswordAuthenticationToken.class)
        ? one
        : new OwnProvider(one);
  }

  static boolean hasRefused(Authentication request) {
    WeakReference<Authentication> latest = REFUSED.get();
    return latest != null && latest.get() == request;
  }

  @Override
  public boolean supports(Class<?> request) {
    return own.supports(request);
  }

  @Override
  public Authentication authenticate(Authentication request) {
    // Spring asks further only after a refusal, which may be an exception or null.
    REFUSED.set(new WeakReference<>(request));
    return own.authenticate(request);
  }
}
