package dev.holdfast.keycloak;

import dev.holdfast.MergeCheck;
import dev.holdfast.v1.AccountOrBuilder;
import jakarta.ws.rs.core.Response;
import java.lang.System.Logger.Level;
import java.time.Instant;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Stream;
import org.keycloak.common.util.Time;
import org.keycloak.models.Constants;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.RealmModel;
import org.keycloak.models.UserModel;
import org.keycloak.models.UserSessionModel;
import org.keycloak.models.UserSessionProvider;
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
  private static final long CLOCK_SKEW_S_MAX = 60;

  /** Ends the name of a login's note with the {@code secure_time} that it began with. */
  private static final String SECURED = ":secured";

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
    String why = "a merge was undone, or its history has a gap";
    boolean hasEnded =
        until.isPresent() && rows.apart(own -> new Sessions(own, account).end(until.get(), why));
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
  void guardLogin(HoldfastUser user) {
    KeycloakSession session = rows.provider().session;
    AuthenticationSessionModel login = session.getContext().getAuthenticationSession();
    if (login == null) {
      return;
    }
    String name = "holdfast:" + userId();
    String began = login.getAuthNote(name);
    String secured = account.hasSecureTime() ? Long.toString(Takeovers.securedMs(account)) : null;
    if (began == null) {
      login.setAuthNote(name, Long.toString(account.getRevision()));
      login.setAuthNote(name + SECURED, secured);
      new Logouts(session).noteAddress(login);
    }
    MailedLinks links = new MailedLinks(rows, userId());
    List<String> keys =
        session.getContext().getUri().getQueryParameters().getOrDefault(Constants.KEY, List.of());
    if (keys.stream().anyMatch(key -> links.isEnded(key, user.stamp))
        || !Objects.equals(secured, login.getAuthNote(name + SECURED))
        || began != null && isUnmergedSince(Long.parseLong(began))) {
      // The error page would read the login's user again.
      session.getContext().setAuthenticationSession(null);
      throw new ErrorPageException(session, Response.Status.BAD_REQUEST, Messages.EXPIRED_CODE);
    }
    links.dropOldConfirmation(login, user);
  }

  private boolean isUnmergedSince(long revision) {
    return revision != account.getRevision()
        && MergeCheck.since(rows.provider().holdfast, account.getAccountId(), revision)
            .undoneBy()
            .isPresent();
  }

  private void endLinks(long checked, MergeCheck check) {
    long nowS = Time.currentTimeMillis() / 1_000;
    // Another request has been faster, and may have issued a new link since.
    if (checked() != checked && checked() >= check.revision()) {
      return;
    }
    long untilS = check.undoneBy().orElseThrow().getEpochSecond();
    MailedLinks links = new MailedLinks(rows, userId());
    // With a note, no link has been issued since the undoing.
    if (checked > 0) {
      untilS += CLOCK_SKEW_S_MAX;
      links.forgetPendingAddress();
    }
    links.endThrough(Math.min(nowS, untilS));
  }

  /** Returns whether a session had begun by then. The rows must be {@link Rows#apart}. */
  boolean end(Instant until, String why) {
    RealmModel realm = rows.realm();
    UserModel user = rows.provider().session.users().getUserById(realm, userId());
    if (user == null) {
      // The account was deleted meanwhile, and may come back.
      throw new IllegalStateException("cannot end the sessions of " + account.getName());
    }
    UserSessionProvider store = rows.provider().session.sessions();
    List<UserSessionModel> older =
        Stream.concat(
                store.getUserSessionsStream(realm, user),
                store.getOfflineUserSessionsStream(realm, user))
            .filter(one -> one.getStarted() <= until.getEpochSecond())
            .toList();
    if (older.isEmpty()) {
      return false;
    }
    new Logouts(rows.provider().session).end(older);
    LOG.log(Level.INFO, account.getName() + " is logged out: " + why);
    return true;
  }

  /** The revision up to which the user's changes were checked, or 0. */
  static long checked(Rows rows, String userId) {
    return rows.highestNote(userId, CHECKED);
  }

  private long checked() {
    return checked(rows, userId());
  }

  private String userId() {
    return rows.provider().userId(account.getAccountId());
  }
}
