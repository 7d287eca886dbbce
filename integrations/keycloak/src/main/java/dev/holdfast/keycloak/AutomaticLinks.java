package dev.holdfast.keycloak;

import java.lang.System.Logger.Level;
import java.util.Objects;
import org.keycloak.authentication.AuthenticationFlowContext;
import org.keycloak.authentication.Authenticator;
import org.keycloak.authentication.authenticators.broker.AbstractIdpAuthenticator;
import org.keycloak.authentication.authenticators.broker.IdpAutoLinkAuthenticator;
import org.keycloak.authentication.authenticators.broker.IdpAutoLinkAuthenticatorFactory;
import org.keycloak.authentication.authenticators.broker.util.SerializedBrokeredIdentityContext;
import org.keycloak.broker.provider.BrokeredIdentityContext;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.RealmModel;
import org.keycloak.models.UserModel;
import org.keycloak.sessions.AuthenticationSessionModel;

/**
 * Replaces the step "Automatically set existing user", which links a social login without a proof.
 *
 * <p>Holdfast finds an account by each of its identifiers, in each spelling. At the identity
 * provider, these may belong to other people. So this step accepts only the name and the address
 * that Keycloak shows. Otherwise it leaves the login to the flow's alternatives.
 */
public final class AutomaticLinks extends IdpAutoLinkAuthenticatorFactory {
  private static final System.Logger LOG = System.getLogger(AutomaticLinks.class.getName());
  private static final String SENT_PROFILE = "holdfast.sent-profile";

  /**
   * Keeps a profile that only Holdfast refuses. The person may now edit it, on a page that plain
   * Keycloak would skip, and must not choose there which user gets the link.
   */
  static void keepSentProfile(AuthenticationSessionModel login) {
    if (login != null && login.getAuthNote(SENT_PROFILE) == null) {
      login.setAuthNote(
          SENT_PROFILE, login.getAuthNote(AbstractIdpAuthenticator.BROKERED_CONTEXT_NOTE));
    }
  }

  @Override
  public Authenticator create(KeycloakSession session) {
    return new IdpAutoLinkAuthenticator() {
      @Override
      protected void authenticateImpl(
          AuthenticationFlowContext context,
          SerializedBrokeredIdentityContext profile,
          BrokeredIdentityContext identity) {
        if (needsProof(context, profile)) {
          context.attempted();
        } else {
          super.authenticateImpl(context, profile, identity);
        }
      }
    };
  }

  @Override
  public int order() {
    return super.order() + 1;
  }

  private static boolean needsProof(
      AuthenticationFlowContext context, SerializedBrokeredIdentityContext profile) {
    RealmModel realm = context.getRealm();
    AuthenticationSessionModel login = context.getAuthenticationSession();
    if (!Users.hasProvider(realm)
        || login.getAuthNote(AbstractIdpAuthenticator.EXISTING_USER_INFO) == null) {
      return false;
    }
    UserModel user = AbstractIdpAuthenticator.getExistingUser(context.getSession(), realm, login);
    SerializedBrokeredIdentityContext sent =
        Objects.requireNonNullElse(
            SerializedBrokeredIdentityContext.readFromAuthenticationSession(login, SENT_PROFILE),
            profile);
    String name = realm.isRegistrationEmailAsUsername() ? sent.getEmail() : sent.getModelUsername();
    if (Emails.isSame(name, user.getUsername())
        || !realm.isDuplicateEmailsAllowed() && Emails.isSame(sent.getEmail(), user.getEmail())) {
      return false;
    }
    LOG.log(
        Level.WARNING,
        user.getId() + " gets no automatic link: the social login has another name and address");
    return true;
  }
}
