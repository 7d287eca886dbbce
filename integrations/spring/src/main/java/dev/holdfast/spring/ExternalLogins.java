package dev.holdfast.spring;

import dev.holdfast.HoldfastException;
import dev.holdfast.LoginRecord;
import java.lang.System.Logger.Level;
import java.time.Instant;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.function.BooleanSupplier;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.config.ObjectPostProcessor;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.Authentication;
import org.springframework.security.oauth2.client.OAuth2AuthorizedClient;
import org.springframework.security.oauth2.client.authentication.OAuth2AuthenticationToken;
import org.springframework.security.oauth2.client.authentication.OAuth2LoginAuthenticationToken;
import org.springframework.security.oauth2.client.registration.ClientRegistration;
import org.springframework.security.oauth2.client.registration.ClientRegistrationRepository;
import org.springframework.security.oauth2.client.web.OAuth2AuthorizedClientRepository;
import org.springframework.security.oauth2.core.OAuth2AccessToken;
import org.springframework.security.oauth2.core.OAuth2RefreshToken;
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
  private static final String METHOD = "oauth2";

  /** Saves the issuer's tokens after the second factor, as Spring's filter does after a login. */
  static ChainFilter.Tokens tokensOf(HttpSecurity http) {
    var registrations = http.getSharedObject(ClientRegistrationRepository.class);
    var clients = http.getSharedObject(OAuth2AuthorizedClientRepository.class);
    return (tokens, login, request, response) -> {
      String id = ((OAuth2AuthenticationToken) login).getAuthorizedClientRegistrationId();
      var client =
          new OAuth2AuthorizedClient(
              registrations.findByRegistrationId(id),
              login.getName(),
              (OAuth2AccessToken) tokens.get(0),
              tokens.size() > 1 ? (OAuth2RefreshToken) tokens.get(1) : null);
      clients.saveAuthorizedClient(client, login, request, response);
    };
  }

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
    HoldfastUser user;
    try {
      user = admissions.checks().decide(() -> logIn(login));
    } catch (PendingLogin.Needed needed) {
      throw postponed(login, needed);
    }
    // The issuer gives no authority.
    var authorities = new LoginFactors().add(METHOD, Instant.now()).beside(user);
    var result =
        new OAuth2LoginAuthenticationToken(
            login.getClientRegistration(),
            login.getAuthorizationExchange(),
            principal(user, login),
            authorities,
            login.getAccessToken(),
            login.getRefreshToken());
    result.setDetails(login.getDetails());
    return result;
  }

  private static OAuth2User principal(HoldfastUser user, OAuth2LoginAuthenticationToken login) {
    return login.getPrincipal() instanceof OidcUser oidc
        ? new HoldfastOidcUser(user, oidc)
        : new HoldfastOAuth2User(user, login.getPrincipal());
  }

  private static PendingLogin.Needed postponed(
      OAuth2LoginAuthenticationToken login, PendingLogin.Needed needed) {
    // No session admits a principal without a stamp.
    var standIn = new HoldfastUser(needed.accountId, "", List.of(), null);
    var external =
        new OAuth2AuthenticationToken(
            principal(standIn, login),
            List.of(),
            login.getClientRegistration().getRegistrationId());
    external.setDetails(login.getDetails());
    return needed.after(
        external,
        login.getRefreshToken() == null
            ? List.of(login.getAccessToken())
            : List.of(login.getAccessToken(), login.getRefreshToken()));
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
                METHOD,
                id -> admissions.holdfast().logins().succeeded(id, METHOD),
                hasSecondFactorPage.getAsBoolean()));
  }
}
