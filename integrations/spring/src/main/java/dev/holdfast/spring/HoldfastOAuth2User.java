package dev.holdfast.spring;

import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.Map;
import org.springframework.security.authentication.AbstractAuthenticationToken;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.GrantedAuthority;
import org.springframework.security.oauth2.client.authentication.OAuth2AuthenticationToken;
import org.springframework.security.oauth2.core.user.OAuth2User;

/** An account that has logged in by OAuth2, with what the issuer has said. */
class HoldfastOAuth2User extends HoldfastUser implements OAuth2User {
  private static final long serialVersionUID = 1;

  private final LinkedHashMap<String, Object> attributes;

  HoldfastOAuth2User(HoldfastUser user, OAuth2User external) {
    super(user, user.getAuthorities());
    attributes = new LinkedHashMap<>(external.getAttributes());
  }

  @Override
  HoldfastUser withClaimsFor(HoldfastUser user) {
    return new HoldfastOAuth2User(user, this);
  }

  @Override
  AbstractAuthenticationToken tokenLike(
      Authentication other, Collection<GrantedAuthority> authorities) {
    if (other.getClass() != OAuth2AuthenticationToken.class) {
      return super.tokenLike(other, authorities);
    }
    String registration = ((OAuth2AuthenticationToken) other).getAuthorizedClientRegistrationId();
    return new OAuth2AuthenticationToken(this, authorities, registration);
  }

  @Override
  public String getName() {
    return getUsername();
  }

  @Override
  public Map<String, Object> getAttributes() {
    return Collections.unmodifiableMap(attributes);
  }
}
