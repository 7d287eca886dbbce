package dev.holdfast.keycloak;

import static dev.holdfast.keycloak.CredentialForms.APP;
import static dev.holdfast.keycloak.CredentialForms.KEY;
import static dev.holdfast.keycloak.CredentialForms.RECOVERY;

import jakarta.ws.rs.core.Response;
import java.lang.System.Logger.Level;
import java.util.Set;
import java.util.stream.Stream;
import org.keycloak.OAuthErrorException;
import org.keycloak.authentication.AuthenticatorUtil;
import org.keycloak.authentication.authenticators.broker.util.PostBrokerLoginConstants;
import org.keycloak.events.Details;
import org.keycloak.models.Constants;
import org.keycloak.models.DefaultActionTokenKey;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.UserModel;
import org.keycloak.services.ErrorPageException;
import org.keycloak.services.ErrorResponseException;
import org.keycloak.services.managers.AuthenticationManager;
import org.keycloak.sessions.AuthenticationSessionModel;
import org.keycloak.sessions.CommonClientSessionModel.Action;

/**
 * Refuses a login whose flow has ended without the second factor that its account requires.
 *
 * <p>Keycloak stores its sessions itself, so Holdfast cannot refuse them. Instead, each login asks
 * for the user's required actions when its flow ends, and the check is made there. At the session
 * it would be too late, because a required action can add a second factor.
 */
final class SecondFactor {
  private static final System.Logger LOG = System.getLogger(SecondFactor.class.getName());
  private static final Set<String> NEVER_FIRST = Set.of(APP, KEY, RECOVERY);
  private static final String NEW_PASSWORD = UserModel.RequiredAction.UPDATE_PASSWORD.name();
  private static final String REFUSAL =
      "This account requires a second factor, and this way to sign in does not ask for it."
          + " Sign in another way, or ask an administrator to add that step.";

  /** The note with the ID of the user for whom a login needs no further factor. */
  private static final String SATISFIED = "holdfast.second-factor";

  private final HoldfastUser user;
  private final KeycloakSession session;
  private AuthenticationSessionModel login;

  SecondFactor(HoldfastUser user) {
    this.user = user;
    session = user.rows.provider().session;
  }

  /** Holdfast's rule, but Keycloak also counts HOTP and each key that it cannot use alone. */
  boolean isRequired() {
    return user.credentials().types().anyMatch(type -> type.equals(APP) || type.equals(KEY));
  }

  /** Remembers the request's login. Ending other sessions replaces it in Keycloak's context. */
  void findLogin() {
    AuthenticationSessionModel current = session.getContext().getAuthenticationSession();
    if (current != null && !Action.LOGGING_OUT.name().equals(current.getAction())) {
      login = current;
    }
  }

  /** Whether the login has passed a first factor, which is not of this type of credential. */
  boolean followsFirstFactor(String type) {
    if (!isOwnLogin()) {
      return false;
    }
    // Keycloak also checks the first code of a new app.
    return isSatisfied()
        || AuthenticatorUtil.getAuthnCredentials(login).stream()
            .anyMatch(one -> !one.equals(type) && !NEVER_FIRST.contains(one))
        || login.getAuthNote(PostBrokerLoginConstants.PBL_BROKERED_IDENTITY_CONTEXT) != null
        || user.getId().equals(login.getAuthNote(DefaultActionTokenKey.ACTION_TOKEN_USER_ID))
        // A password grant ends at a wrong certificate, and does not list a right one.
        || isGrant() && login.getAuthNote(Details.X509_CERTIFICATE_SERIAL_NUMBER) != null
        || !isGrant() && hasSession();
  }

  /** The login needs no further factor. A passkey finds its user only after this. */
  void noteSatisfied() {
    findLogin();
    if (login != null) {
      login.setAuthNote(SATISFIED, user.getId());
    }
  }

  /** Returns the required actions that the current login may perform, or refuses that login. */
  Stream<String> guard(Stream<String> actions) {
    findLogin();
    if (login == null || isSatisfied() || !isOwnLogin()) {
      return actions;
    }
    if (AuthenticatorUtil.isSSOAuthentication(login) && hasSession() || !isRequired()) {
      // The login stays valid if one of its actions adds the first second factor.
      noteSatisfied();
      return actions;
    }
    // A mailed link gives no session. It may do what it was sent for, and set a password.
    String wanted = login.getClientNote(Constants.KC_ACTION);
    if (login.getAuthNote(AuthenticationManager.END_AFTER_REQUIRED_ACTIONS) != null
        && (wanted == null || wanted.equals(NEW_PASSWORD))) {
      return actions.filter(NEW_PASSWORD::equals);
    }
    LOG.log(
        Level.WARNING,
        user.account().getName()
            + " cannot log in: it requires a second factor. Add a step for it to this flow, or to"
            + " the identity provider's post login flow");
    throw isGrant()
        ? new ErrorResponseException(
            OAuthErrorException.INVALID_GRANT, REFUSAL, Response.Status.BAD_REQUEST)
        : new ErrorPageException(session, Response.Status.FORBIDDEN, REFUSAL);
  }

  private boolean isSatisfied() {
    return user.getId().equals(login.getAuthNote(SATISFIED));
  }

  private boolean isOwnLogin() {
    findLogin();
    return login != null && isUser(login.getAuthenticatedUser());
  }

  private boolean hasSession() {
    var cookie = AuthenticationManager.authenticateIdentityCookie(session, user.rows.realm(), true);
    return cookie != null && isUser(cookie.user());
  }

  private boolean isUser(UserModel other) {
    return other != null && other.getId().equals(user.getId());
  }

  private boolean isGrant() {
    return session.getContext().getUri().getPath().endsWith("/token");
  }
}
