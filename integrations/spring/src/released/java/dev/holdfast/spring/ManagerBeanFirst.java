package dev.holdfast.spring;

import java.util.function.Supplier;
import org.springframework.security.authentication.AuthenticationManager;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.ProviderNotFoundException;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.core.Authentication;

/**
 * Leaves a password to the application's manager bean, as Spring does without any provider bean.
 *
 * @param bean gives null if there is none, or if it is the manager that has this provider
 */
record ManagerBeanFirst(Supplier<AuthenticationManager> bean, AuthenticationProvider otherwise)
    implements AuthenticationProvider {
  /** The bean may lead back here, through its parent. */
  private static final ThreadLocal<Boolean> IS_ASKING = ThreadLocal.withInitial(() -> false);

  @Override
  public boolean supports(Class<?> request) {
    return request == UsernamePasswordAuthenticationToken.class || otherwise.supports(request);
  }

  @Override
  public Authentication authenticate(Authentication request) {
    boolean isPassword = request.getClass() == UsernamePasswordAuthenticationToken.class;
    // A provider bean for another kind of token keeps that kind.
    boolean isForBean = isPassword || otherwise.supports(UsernamePasswordAuthenticationToken.class);
    AuthenticationManager own = IS_ASKING.get() || !isForBean ? null : bean.get();
    if (own == null) {
      return withoutBean(request);
    }
    IS_ASKING.set(true);
    try {
      return own.authenticate(request);
    } catch (ProviderNotFoundException notForPasswords) {
      return withoutBean(request);
    } finally {
      IS_ASKING.remove();
    }
  }

  private Authentication withoutBean(Authentication request) {
    return otherwise.supports(request.getClass()) ? otherwise.authenticate(request) : null;
  }
}
