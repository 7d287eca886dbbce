package dev.holdfast.keycloak;

import dev.holdfast.MergeCheck;
import dev.holdfast.v1.AccountOrBuilder;
import jakarta.ws.rs.core.Response;
import java.lang.System.Logger.Level;
import java.time.Instant;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Stream;
import org.keycloak.authentication.actiontoken.idpverifyemail.IdpVerifyAccountLinkActionTokenHandler;
import org.keycloak.authentication.authenticators.broker.AbstractIdpAuthenticator;
import org.keycloak.authentication.authenticators.broker.util.SerializedBrokeredIdentityContext;
import org.keycloak.common.util.Time;
import org.keycloak.jose.jws.JWSInput;
import org.keycloak.jose.jws.JWSInputException;
import org.keycloak.models.Constants;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.RealmModel;
import org.keycloak.models.UserModel;
import org.keycloak.models.UserSessionModel;
import org.keycloak.models.UserSessionProvider;
import org.keycloak.representations.JsonWebToken;
import org.keycloak.services.ErrorPageException;
import org.keycloak.services.messages.Messages;
import org.keycloak.sessions.AuthenticationSessionModel;

/**
 * Ends a user's sessions and mailed links after an undone merge. They may be the other person's.
 * {@link Logouts} tells the clients.
 *
 * <p>A note has the revision up to which the account was checked. Whatever reads the user first
 * checks the later changes, so no session depends on the follower. The follower only keeps the note
 * current, because a change that expires unchecked ends the sessions, too.
 */
record Sessions(Rows rows, AccountOrBuilder account) {
  private static final System.Logger LOG = System.getLogger(Sessions.class.getName());
  private static final String CHECKED = "checked";

  /** The last second whose action tokens are refused. Each mailed link has such a token. */
  private static final String LINKS_ENDED = "links-ended";

  private static final long CLOCK_SKEW_S_MAX = 60;

  boolean areCurrent() {
    return checked() == account.getRevision();
  }

  /** Whether the user has a note that a change would outdate. */
  boolean areChecked() {
    return checked() > 0;
  }

  /** Returns whether it has ended a session. */
  boolean endIfUnmerged() {
    if (areCurrent()) {
      return false;
    }
    // This reads the account after the note. So a lower revision means a restore, and no race.
    long checked = checked();
    MergeCheck check = MergeCheck.since(rows.provider().holdfast, account.getAccountId(), checked);
    // With a note, no session has begun since the undoing, whatever the clocks say.
    Optional<Instant> until = check.undoneBy().map(time -> checked > 0 ? Instant.MAX : time);
    boolean hasEnded = until.isPresent() && rows.apart(own -> end(own, until.get()));
    // MergeNotes has looked for undos only up to the revision of this request's account.
    long seen = Math.min(check.revision(), Math.max(checked, account.getRevision()));
    // Sessions may be in another store than the note, so it follows once they are gone.
    rows.apart(
        own -> {
          if (until.isPresent()) {
            new Sessions(own, account).endLinks(checked, check);
          }
          own.setNote(userId(), CHECKED, List.of(Long.toString(seen)));
          return null;
        });
    return hasEnded;
  }

  /** A login has no session before its last page. So it keeps the revision that it began with. */
  void guardLogin(UserModel user) {
    KeycloakSession session = rows.provider().session;
    AuthenticationSessionModel login = session.getContext().getAuthenticationSession();
    if (login == null) {
      return;
    }
    String name = "holdfast:" + userId();
    String began = login.getAuthNote(name);
    if (began == null) {
      login.setAuthNote(name, Long.toString(account.getRevision()));
      new Logouts(session).noteAddress(login);
    }
    List<String> keys =
        session.getContext().getUri().getQueryParameters().getOrDefault(Constants.KEY, List.of());
    if (keys.stream().anyMatch(this::isEndedLink)
        || began != null && isUnmergedSince(Long.parseLong(began))) {
      // The error page would read the login's user again.
      session.getContext().setAuthenticationSession(null);
      throw new ErrorPageException(session, Response.Status.BAD_REQUEST, Messages.EXPIRED_CODE);
    }
    dropOldConfirmation(login, user);
  }

  /** Keycloak remembers for some minutes that a mail has confirmed a link to a social login. */
  private void dropOldConfirmation(AuthenticationSessionModel login, UserModel user) {
    var social =
        SerializedBrokeredIdentityContext.readFromAuthenticationSession(
            login, AbstractIdpAuthenticator.BROKERED_CONTEXT_NOTE);
    long oldestS =
        Time.currentTimeMillis() / 1_000 - rows.realm().getActionTokenGeneratedByUserLifespan();
    if (social != null && linksEndedS() >= oldestS) {
      KeycloakSession session = rows.provider().session;
      var broker = session.identityProviders().getByAlias(social.getIdentityProviderId());
      // Asking for the confirmation uses it up.
      IdpVerifyAccountLinkActionTokenHandler.runIfUserVerified(
          session, user, broker, social.getBrokerUserId(), () -> {});
    }
  }

  /** Tokens count whole seconds, so a new link must wait if the old ones have only just ended. */
  void awaitValidLinks(long readMs) {
    if (linksEndedS() >= readMs / 1_000) {
      long nextMs = (Time.currentTimeMillis() / 1_000 + 1) * 1_000;
      while (Time.currentTimeMillis() < nextMs) {
        LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(nextMs - Time.currentTimeMillis()));
      }
    }
  }

  private boolean isUnmergedSince(long revision) {
    return revision != account.getRevision()
        && MergeCheck.since(rows.provider().holdfast, account.getAccountId(), revision)
            .undoneBy()
            .isPresent();
  }

  /** Keycloak checks the signature itself. */
  private boolean isEndedLink(String key) {
    try {
      JsonWebToken token = new JWSInput(key).readJsonContent(JsonWebToken.class);
      return userId().equals(token.getSubject())
          && Objects.requireNonNullElse(token.getIat(), 1L) <= linksEndedS();
    } catch (JWSInputException noToken) {
      return false;
    }
  }

  private void endLinks(long checked, MergeCheck check) {
    long nowS = Time.currentTimeMillis() / 1_000;
    // Another request has been faster, and may have issued a new link since.
    if (checked() != checked && checked() >= check.revision()) {
      return;
    }
    long untilS = check.undoneBy().orElseThrow().getEpochSecond();
    // With a note, no link has been issued since the undoing.
    if (checked > 0) {
      untilS += CLOCK_SKEW_S_MAX;
      // Keycloak would offer to send a new link to this address.
      rows.tables().removeAttribute(rows.realm(), userId(), UserModel.EMAIL_PENDING);
    }
    rows.setNote(userId(), LINKS_ENDED, List.of(Long.toString(Math.min(nowS, untilS))));
  }

  private boolean end(Rows own, Instant until) {
    RealmModel realm = own.realm();
    UserModel user = own.provider().session.users().getUserById(realm, userId());
    if (user == null) {
      // The account was deleted meanwhile, and may come back.
      throw new IllegalStateException("cannot end the sessions of " + account.getName());
    }
    UserSessionProvider store = own.provider().session.sessions();
    List<UserSessionModel> older =
        Stream.concat(
                store.getUserSessionsStream(realm, user),
                store.getOfflineUserSessionsStream(realm, user))
            .filter(one -> one.getStarted() <= until.getEpochSecond())
            .toList();
    if (older.isEmpty()) {
      return false;
    }
    new Logouts(own.provider().session).end(older);
    LOG.log(
        Level.INFO,
        account.getName() + " is logged out: a merge was undone, or its history has a gap");
    return true;
  }

  /** The revision up to which the user's changes were checked, or 0. */
  static long checked(Rows rows, String userId) {
    return highest(rows.note(userId, CHECKED));
  }

  private long checked() {
    return checked(rows, userId());
  }

  private long linksEndedS() {
    return highest(rows.note(userId(), LINKS_ENDED));
  }

  /** Requests at the same time may each have left a value. */
  private static long highest(List<String> values) {
    return values.stream().mapToLong(Long::parseLong).max().orElse(0);
  }

  private String userId() {
    return rows.provider().userId(account.getAccountId());
  }
}
