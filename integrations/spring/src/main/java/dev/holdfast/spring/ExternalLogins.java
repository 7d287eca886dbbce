package dev.holdfast.spring;

import dev.holdfast.HoldfastException;
import dev.holdfast.LoginRecord;
import java.lang.System.Logger.Level;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.function.BooleanSupplier;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.config.ObjectPostProcessor;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.GrantedAuthority;
import org.springframework.security.oauth2.client.authentication.OAuth2LoginAuthenticationToken;
import org.springframework.security.oauth2.client.registration.ClientRegistration;
import org.springframework.security.oauth2.core.oidc.user.OidcUser;
import org.springframework.security.oauth2.core.user.OAuth2User;

/**
 * Gives a login that Spring's provider for OAuth2 or OIDC has accepted to the subject's account.
 * The application's own user services still run, and can refuse.
 *
 * @param signUp null if only existing accounts log in
 */
record ExternalLogins(
    AuthenticationProvider original,
    Admissions admissions,
    ExternalSignUp signUp,
    BooleanSupplier hasSecondFactorPage)
    implements AuthenticationProvider {
  private static final System.Logger LOG = System.getLogger(ExternalLogins.class.getName());

  static void addTo(
      HttpSecurity http, Admissions admissions, ExternalSignUp signUp, BooleanSupplier hasPage)
      throws Exception {
    var wrapper =
        new ObjectPostProcessor<AuthenticationProvider>() {
          @Override
          @SuppressWarnings("unchecked")
          public <O extends AuthenticationProvider> O postProcess(O provider) {
            return (O) new ExternalLogins(provider, admissions, signUp, hasPage);
          }
        };
    http.oauth2Login(oauth2 -> oauth2.addObjectPostProcessor(wrapper));
  }

  @Override
  public boolean supports(Class<?> request) {
    return original.supports(request);
  }

  @Override
  public Authentication authenticate(Authentication request) {
    if (!(original.authenticate(request) instanceof OAuth2LoginAuthenticationToken login)) {
      return null;
    }
    HoldfastUser user = admissions.checks().decide(() -> logIn(login));
    OAuth2User principal =
        login.getPrincipal() instanceof OidcUser oidc
            ? new HoldfastOidcUser(user, oidc)
            : new HoldfastOAuth2User(user, login.getPrincipal());
    // Spring Security 7 names the factor with an authority. The issuer gives no other.
    List<GrantedAuthority> authorities = new ArrayList<>(user.getAuthorities());
    login.getAuthorities().stream()
        .filter(one -> "FACTOR_AUTHORIZATION_CODE".equals(one.getAuthority()))
        .forEach(authorities::add);
    var result =
        new OAuth2LoginAuthenticationToken(
            login.getClientRegistration(),
            login.getAuthorizationExchange(),
            principal,
            authorities,
            login.getAccessToken(),
            login.getRefreshToken());
    result.setDetails(login.getDetails());
    return result;
  }

  private Optional<HoldfastUser> logIn(OAuth2LoginAuthenticationToken login) {
    ClientRegistration client = login.getClientRegistration();
    // Without issuer-uri, Spring accepts any issuer in a token, also another registration's.
    String issuer =
        Objects.requireNonNullElse(
            client.getProviderDetails().getIssuerUri(), client.getRegistrationId());
    OAuth2User person = login.getPrincipal();
    String subject = person instanceof OidcUser oidc ? oidc.getSubject() : person.getName();
    Optional<LoginRecord> found = admissions.logins().findExternal(issuer, subject);
    if (found.isEmpty() && signUp != null) {
      try {
        signUp.signUp(issuer, subject, person.getAttributes());
      } catch (HoldfastException.AlreadyExists taken) {
        // After a double click, the next read finds the account.
        LOG.log(Level.INFO, "a sign-up from " + issuer + " is refused: " + taken.reason());
      }
      found = admissions.logins().findExternal(issuer, subject);
    }
    return found.flatMap(
        account ->
            admissions.afterFirstFactor(
                account,
                id -> admissions.holdfast().logins().succeeded(id, "oauth2"),
                hasSecondFactorPage.getAsBoolean()));
  }
}
