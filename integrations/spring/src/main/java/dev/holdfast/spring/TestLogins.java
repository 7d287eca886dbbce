package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.BeanFactoryAware;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.core.authority.AuthorityUtils;
import org.springframework.security.core.context.SecurityContext;
import org.springframework.security.core.context.SecurityContextImpl;
import org.springframework.security.test.context.support.WithSecurityContextFactory;

/** Makes the login of {@link WithHoldfastUser}. */
final class TestLogins implements WithSecurityContextFactory<WithHoldfastUser>, BeanFactoryAware {
  /** No account has this stamp. */
  private static final String MADE_UP = "0".repeat(32);

  private BeanFactory beans;

  @Override
  public void setBeanFactory(BeanFactory factory) {
    beans = factory;
  }

  @Override
  public SecurityContext createSecurityContext(WithHoldfastUser asked) {
    var authorities = AuthorityUtils.createAuthorityList(asked.authorities());
    String stamp = asked.createAccount() ? stampOfAccount(asked) : MADE_UP;
    var user = new HoldfastUser(asked.value(), asked.displayName(), authorities, stamp);
    user.waiver = "test_login";
    return new SecurityContextImpl(
        UsernamePasswordAuthenticationToken.authenticated(user, null, authorities));
  }

  private String stampOfAccount(WithHoldfastUser asked) {
    Holdfast client = beans.getBean(HoldfastLogins.class).client();
    if (client.accounts().get(asked.value()).isEmpty()) {
      client.accounts().create(asked.value(), draft -> draft.displayName(asked.displayName()));
    }
    return client.logins().only().findById(asked.value()).orElseThrow().sessionStamp();
  }
}
