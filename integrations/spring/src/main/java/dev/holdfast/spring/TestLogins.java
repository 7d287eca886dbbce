package dev.holdfast.spring;

import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.core.authority.AuthorityUtils;
import org.springframework.security.core.context.SecurityContext;
import org.springframework.security.core.context.SecurityContextImpl;
import org.springframework.security.test.context.support.WithSecurityContextFactory;

/** Makes the login of {@link WithHoldfastUser}. No account has its stamp. */
final class TestLogins implements WithSecurityContextFactory<WithHoldfastUser> {
  @Override
  public SecurityContext createSecurityContext(WithHoldfastUser asked) {
    var authorities = AuthorityUtils.createAuthorityList(asked.authorities());
    var user = new HoldfastUser(asked.value(), asked.displayName(), authorities, "0".repeat(32));
    return new SecurityContextImpl(
        UsernamePasswordAuthenticationToken.authenticated(user, null, authorities));
  }
}
