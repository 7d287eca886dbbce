package dev.holdfast.keycloak;

import dev.holdfast.MergeCheck;
import dev.holdfast.v1.AccountOrBuilder;
import jakarta.ws.rs.core.Response;
import java.lang.System.Logger.Level;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import java.util.function.Predicate;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.RealmModel;
import org.keycloak.models.UserModel;
import org.keycloak.models.UserSessionModel;
import org.keycloak.models.UserSessionProvider;
import org.keycloak.services.ErrorPageException;
import org.keycloak.services.messages.Messages;
import org.keycloak.sessions.AuthenticationSessionModel;

/**
 * Ends a user's sessions after a merge was undone, because they may be the other person's.
 *
 * <p>A note has the revision up to which the account was checked. Whatever reads the user first
 * checks the later changes, so no session depends on the follower. The follower only keeps the note
 * current, because a change that expires unchecked ends the sessions, too.
 */
record Sessions(Rows rows, AccountOrBuilder account) {
  private static final System.Logger LOG = System.getLogger(Sessions.class.getName());
  private static final String CHECKED = "checked";

  /** Whether the user has a note that a change would outdate. */
  boolean areChecked() {
    return checked() > 0;
  }

  /** Returns whether it has ended a session. */
  boolean endIfUnmerged() {
    if (checked() == account.getRevision()) {
      return false;
    }
    // This reads the account after the note. So a lower revision means a restore, and no race.
    long checked = checked();
    MergeCheck check = MergeCheck.since(rows.provider().holdfast, account.getAccountId(), checked);
    // With a note, no session has begun since the undoing, whatever the clocks say.
    Optional<Instant> until = check.undoneBy().map(time -> checked > 0 ? Instant.MAX : time);
    boolean hasEnded = until.isPresent() && rows.apart(own -> end(own, until.get()));
    // Sessions may be in another store than the note, so it follows once they are gone.
    rows.apart(
        own -> {
          own.setNote(userId(), CHECKED, List.of(Long.toString(check.revision())));
          return null;
        });
    return hasEnded;
  }

  /** A login has no session before its last page. So it keeps the revision that it began with. */
  void guardLogin() {
    KeycloakSession session = rows.provider().session;
    AuthenticationSessionModel login = session.getContext().getAuthenticationSession();
    if (login == null) {
      return;
    }
    String name = "holdfast:" + userId();
    String began = login.getAuthNote(name);
    if (began == null) {
      login.setAuthNote(name, Long.toString(account.getRevision()));
    } else if (Long.parseLong(began) != account.getRevision()
        && MergeCheck.since(rows.provider().holdfast, account.getAccountId(), Long.parseLong(began))
            .undoneBy()
            .isPresent()) {
      // The error page would read the login's user again.
      session.getContext().setAuthenticationSession(null);
      throw new ErrorPageException(session, Response.Status.BAD_REQUEST, Messages.EXPIRED_CODE);
    }
  }

  private boolean end(Rows own, Instant until) {
    RealmModel realm = own.realm();
    UserModel user = own.provider().session.users().getUserById(realm, userId());
    if (user == null) {
      // The account was deleted meanwhile, and may come back.
      throw new IllegalStateException("cannot end the sessions of " + account.getName());
    }
    UserSessionProvider store = own.provider().session.sessions();
    Predicate<UserSessionModel> isOlder = one -> one.getStarted() <= until.getEpochSecond();
    var online = store.getUserSessionsStream(realm, user).filter(isOlder).toList();
    var offline = store.getOfflineUserSessionsStream(realm, user).filter(isOlder).toList();
    online.forEach(one -> store.removeUserSession(realm, one));
    offline.forEach(one -> store.removeOfflineUserSession(realm, one));
    if (online.isEmpty() && offline.isEmpty()) {
      return false;
    }
    LOG.log(
        Level.INFO,
        account.getName() + " is logged out: a merge was undone, or its history has a gap");
    return true;
  }

  /** Requests at the same time may each have left a value. */
  private long checked() {
    return rows.note(userId(), CHECKED).stream().mapToLong(Long::parseLong).max().orElse(0);
  }

  private String userId() {
    return rows.provider().userId(account.getAccountId());
  }
}
