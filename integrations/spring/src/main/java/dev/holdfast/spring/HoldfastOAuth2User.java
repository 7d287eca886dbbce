package dev.holdfast.spring;

import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.Map;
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
  public String getName() {
    return getUsername();
  }

  @Override
  public Map<String, Object> getAttributes() {
    return Collections.unmodifiableMap(attributes);
  }
}
