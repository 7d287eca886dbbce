package dev.holdfast.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.springframework.security.test.context.support.WithSecurityContext;

/**
 * Runs a test as a {@link HoldfastUser}, whose account need not exist. A chain for accounts takes
 * the principal of {@code WithMockUser} for a visitor. This needs {@code spring-security-test}.
 */
@Target({ElementType.METHOD, ElementType.TYPE})
@Retention(RetentionPolicy.RUNTIME)
@Inherited
@Documented
@WithSecurityContext(factory = TestLogins.class)
public @interface WithHoldfastUser {
  /** The account's ID. */
  String value() default "user";

  /** The account's display name. */
  String displayName() default "";

  /** The authorities, such as {@code ROLE_USER}. */
  String[] authorities() default "ROLE_USER";

  /**
   * Whether to create the account before the test, unless it exists. A page that reads the account
   * or stores something in the session needs that. It needs a {@link HoldfastLogins} bean.
   */
  boolean createAccount() default false;
}
