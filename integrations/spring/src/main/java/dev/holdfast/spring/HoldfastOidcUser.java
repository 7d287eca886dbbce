package dev.holdfast.spring;

import java.util.Map;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.security.oauth2.client.oidc.authentication.OidcAuthorizedClientRefreshedEventListener;
import org.springframework.security.oauth2.client.oidc.authentication.event.OidcUserRefreshedEvent;
import org.springframework.security.oauth2.core.oidc.OidcIdToken;
import org.springframework.security.oauth2.core.oidc.OidcUserInfo;
import org.springframework.security.oauth2.core.oidc.user.OidcUser;

/** An account that has logged in by OIDC. Spring needs its ID token for a logout at the issuer. */
final class HoldfastOidcUser extends HoldfastOAuth2User implements OidcUser {
  private static final long serialVersionUID = 1;

  /** Keeps Spring from replacing this principal with a plain one when it refreshes the tokens. */
  record Keeper(ApplicationEventPublisher events) implements BeanPostProcessor {
    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
      if (bean instanceof OidcAuthorizedClientRefreshedEventListener listener) {
        listener.setApplicationEventPublisher(this::publish);
      }
      return bean;
    }

    private void publish(Object event) {
      if (!(event instanceof OidcUserRefreshedEvent refreshed
          && refreshed.getOldOidcUser() instanceof HoldfastUser)) {
        events.publishEvent(event);
      }
    }
  }

  private final OidcIdToken idToken;
  private final OidcUserInfo userInfo;

  HoldfastOidcUser(HoldfastUser user, OidcUser external) {
    super(user, external);
    idToken = external.getIdToken();
    userInfo = external.getUserInfo();
  }

  @Override
  HoldfastUser withClaimsFor(HoldfastUser user) {
    return new HoldfastOidcUser(user, this);
  }

  @Override
  public Map<String, Object> getClaims() {
    return getAttributes();
  }

  @Override
  public OidcUserInfo getUserInfo() {
    return userInfo;
  }

  @Override
  public OidcIdToken getIdToken() {
    return idToken;
  }
}
