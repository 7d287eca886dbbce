package dev.holdfast.spring;

import java.util.Optional;
import org.springframework.security.core.Authentication;
import org.springframework.security.oauth2.client.authentication.OAuth2AuthenticationToken;
import org.springframework.security.oauth2.client.authentication.OAuth2LoginAuthenticationToken;
import org.springframework.security.oauth2.core.oidc.user.OidcUser;
import org.springframework.util.ClassUtils;

/**
 * The issuer and subject of a login by OAuth2. Without OIDC, the issuer is the registration's ID.
 */
record ExternalName(String issuer, String subject) {
  private static final boolean HAS_OAUTH2 =
      ClassUtils.isPresent(
          "org.springframework.security.oauth2.client.authentication.OAuth2AuthenticationToken",
          ExternalName.class.getClassLoader());

  static Optional<ExternalName> of(Authentication login) {
    return HAS_OAUTH2 ? Optional.ofNullable(WithOauth2.of(login)) : Optional.empty();
  }

  private static final class WithOauth2 {
    static ExternalName of(Authentication login) {
      if (login.getPrincipal() instanceof OidcUser user) {
        String issuer = user.getClaimAsString("iss");
        return issuer == null ? null : new ExternalName(issuer, user.getSubject());
      }
      if (login instanceof OAuth2LoginAuthenticationToken token) {
        return new ExternalName(token.getClientRegistration().getRegistrationId(), token.getName());
      }
      return login instanceof OAuth2AuthenticationToken token
          ? new ExternalName(token.getAuthorizedClientRegistrationId(), token.getName())
          : null;
    }
  }
}
