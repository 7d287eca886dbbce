package dev.holdfast.keycloak;

import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.keycloak.authentication.actiontoken.execactions.ExecuteActionsActionToken;
import org.keycloak.authentication.actiontoken.idpverifyemail.IdpVerifyAccountLinkActionToken;
import org.keycloak.authentication.actiontoken.idpverifyemail.IdpVerifyAccountLinkActionTokenHandler;
import org.keycloak.authentication.actiontoken.resetcred.ResetCredentialsActionToken;
import org.keycloak.authentication.actiontoken.updateemail.UpdateEmailActionToken;
import org.keycloak.authentication.authenticators.broker.AbstractIdpAuthenticator;
import org.keycloak.authentication.authenticators.broker.util.SerializedBrokeredIdentityContext;
import org.keycloak.common.util.Time;
import org.keycloak.jose.jws.JWSInput;
import org.keycloak.jose.jws.JWSInputException;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.UserModel;
import org.keycloak.representations.JsonWebToken;
import org.keycloak.sessions.AuthenticationSessionModel;

/**
 * Ends the links that Keycloak has mailed to a user. Like Holdfast's codes, they end with the
 * account's sessions, unless they only verify an address. An undone merge or a takeover ends all.
 *
 * <p>A link is a signed action token that nothing stores. So notes say which ones have ended.
 */
record MailedLinks(Rows rows, String userId) {
  /** The last second whose action tokens are refused. */
  private static final String ENDED = "links-ended";

  /** The session stamp at the time of the last mail. */
  private static final String MAILED = "links-stamp";

  /** The kinds of link that depend on the stamp. {@link Activity} reports each such mail. */
  private static final Set<String> STAMPED =
      Set.of(
          ResetCredentialsActionToken.TOKEN_TYPE,
          ExecuteActionsActionToken.TOKEN_TYPE,
          UpdateEmailActionToken.TOKEN_TYPE,
          IdpVerifyAccountLinkActionToken.TOKEN_TYPE);

  /** Ends the links that were issued up to this second. */
  void endThrough(long lastS) {
    rows.setNote(userId, ENDED, List.of(Long.toString(Math.max(lastS, endedS()))));
  }

  /** Keycloak would offer to send a new link to an address that waits for its proof. */
  void forgetPendingAddress() {
    rows.tables().removeAttribute(rows.realm(), userId, UserModel.EMAIL_PENDING);
  }

  /** A request that read this stamp at {@code readMs} has mailed a link. */
  void noteMail(String stamp, long readMs) {
    if (stamp.isEmpty() || rows.note(userId, MAILED).contains(stamp)) {
      return;
    }
    if (isOutdated(stamp)) {
      endThrough(readMs / 1_000 - 1);
    }
    rows.setNote(userId, MAILED, List.of(stamp));
  }

  /** Keycloak checks the signature itself. */
  boolean isEnded(String key, SessionStamp stamp) {
    try {
      JsonWebToken token = new JWSInput(key).readJsonContent(JsonWebToken.class);
      return userId.equals(token.getSubject())
          && (Objects.requireNonNullElse(token.getIat(), 1L) <= endedS()
              || STAMPED.contains(Objects.toString(token.getType())) && isOutdated(stamp.value()));
    } catch (JWSInputException noToken) {
      return false;
    }
  }

  /** Keycloak remembers for some minutes that a mail has confirmed a link to a social login. */
  void dropOldConfirmation(AuthenticationSessionModel login, HoldfastUser user) {
    var social =
        SerializedBrokeredIdentityContext.readFromAuthenticationSession(
            login, AbstractIdpAuthenticator.BROKERED_CONTEXT_NOTE);
    long oldestS =
        Time.currentTimeMillis() / 1_000 - rows.realm().getActionTokenGeneratedByUserLifespan();
    if (social != null && (endedS() >= oldestS || isOutdated(user.stamp.value()))) {
      KeycloakSession session = rows.provider().session;
      var broker = session.identityProviders().getByAlias(social.getIdentityProviderId());
      // Asking for the confirmation uses it up.
      IdpVerifyAccountLinkActionTokenHandler.runIfUserVerified(
          session, user, broker, social.getBrokerUserId(), () -> {});
    }
  }

  /** Tokens count whole seconds, so a new link must wait if the old ones have only just ended. */
  void awaitValid(long readMs) {
    if (endedS() >= readMs / 1_000) {
      long nextMs = (Time.currentTimeMillis() / 1_000 + 1) * 1_000;
      while (Time.currentTimeMillis() < nextMs) {
        LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(nextMs - Time.currentTimeMillis()));
      }
    }
  }

  /** Without a note, the links are those of an earlier release. */
  private boolean isOutdated(String stamp) {
    List<String> noted = rows.note(userId, MAILED);
    return !stamp.isEmpty() && !noted.isEmpty() && !noted.contains(stamp);
  }

  private long endedS() {
    return rows.highestNote(userId, ENDED);
  }
}
