package dev.holdfast.keycloak;

import dev.holdfast.v1.Account;
import jakarta.ws.rs.core.Response;
import java.util.Map;
import java.util.function.LongSupplier;
import java.util.stream.Stream;
import org.keycloak.component.ComponentModel;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.UserModel;
import org.keycloak.models.UserSessionModel;
import org.keycloak.models.UserSessionProvider;
import org.keycloak.services.ErrorPageException;
import org.keycloak.services.messages.Messages;
import org.keycloak.sessions.AuthenticationSessionModel;

/**
 * The session stamp of a user, for one request. It changes whenever Holdfast ends the account's
 * sessions.
 *
 * <p>The stamp comes in the same read as the account, and so before any credential is checked. A
 * login notes it, the session inherits the note, and {@link StampedSessions} compares the two.
 *
 * <p>Keycloak's own changes of credentials change the stamp, too. Keycloak lets the person choose
 * whether those end other sessions, so the sessions that were valid get the new stamp.
 */
final class SessionStamp implements Vault.Writer {
  static final String SETTING = "end_sessions";
  static final String NOTE = "holdfast.stamp";

  /**
   * The stamp that Keycloak's own change has given a session. It is a separate note, because each
   * login writes {@link #NOTE} again, and may commit after a change that it has not seen.
   */
  private static final String RENEWED_NOTE = "holdfast.stamp.renewed";

  /** How long the mark of a change lasts if its server dies. */
  static final long CHANGE_S_MAX = 30;

  private record Reading(long revision, String stamp) {}

  private final HoldfastUser user;
  private final HoldfastProvider provider;
  private final KeycloakSession session;

  /** Null until it is needed, if the account came from a search or from the change feed. */
  private Reading seen;

  /** The request's login. Ending other sessions puts another one into Keycloak's context. */
  private AuthenticationSessionModel firstLogin;

  private boolean isCreated;
  private boolean isGuarding;

  SessionStamp(HoldfastUser user, Account account) {
    this.user = user;
    provider = user.rows.provider();
    session = provider.session;
    isCreated = user.exists();
    provider.stampOf(account).ifPresent(stamp -> seen = new Reading(account.getRevision(), stamp));
  }

  /** Only the exact word turns it off, so that a mistake in an imported realm does not. */
  static boolean isObeyed(ComponentModel model) {
    return !"false".equals(model.get(SETTING));
  }

  static void validate(ComponentModel model) {
    if (!model.get(SETTING, "").matches("true|false|")) {
      throw new IllegalArgumentException(SETTING + " must be true or false");
    }
  }

  /** Whether the session began with this stamp, or was renewed to it. */
  static boolean isOn(UserSessionModel one, String stamp) {
    return stamp.equals(one.getNote(NOTE)) || stamp.equals(one.getNote(RENEWED_NOTE));
  }

  /** Empty if the setting is off, or the account is not stored yet or purged. */
  String value() {
    if (!isCreated || !isObeyed(provider.model)) {
      return "";
    }
    if (seen == null) {
      seen = read();
    }
    return seen.stamp();
  }

  /** This request has stored the account and its first credentials. A sign-up is a login, too. */
  void noteCreation() {
    isCreated = true;
    AuthenticationSessionModel login = session.getContext().getAuthenticationSession();
    if (login != null && !value().isEmpty()) {
      login.setUserSessionNote(NOTE, value());
    }
  }

  /** Notes the stamp in the current login, or refuses a login whose note is outdated. */
  void guardLogin() {
    AuthenticationSessionModel login = session.getContext().getAuthenticationSession();
    if (login == null || isGuarding || value().isEmpty()) {
      return;
    }
    if (firstLogin == null) {
      firstLogin = login;
    }
    String began = login.getUserSessionNotes().get(NOTE);
    if (value().equals(began)) {
      return;
    }
    UserModel known = userOf(login);
    boolean isOwn = known != null && known.getId().equals(user.getId());
    if (isOwn && began != null) {
      // The error page would read the login's user again.
      session.getContext().setAuthenticationSession(null);
      throw new ErrorPageException(session, Response.Status.BAD_REQUEST, Messages.EXPIRED_CODE);
    }
    // A login without a user has proved nothing. So a form that was open during a reset works.
    if (known == null || isOwn) {
      login.setUserSessionNote(NOTE, value());
    }
  }

  @Override
  public void write(boolean mayEndSessions, LongSupplier change) {
    if (value().isEmpty()) {
      change.getAsLong();
    } else if (mayEndSessions) {
      keepSessions(change);
    } else if (change.getAsLong() == seen.revision() + 1) {
      seen = new Reading(seen.revision() + 1, seen.stamp());
    }
  }

  /** Whether this request's own transaction may have new stamps that others cannot see yet. */
  boolean isChangingHere() {
    return session.getAttribute(mark(user.getId())) != null;
  }

  /** Whether a request on any server is between a change and the commit of the new stamps. */
  static boolean isChanging(KeycloakSession session, String userId) {
    return session.singleUseObjects().contains(mark(userId));
  }

  private void keepSessions(LongSupplier change) {
    Reading before = seen.revision() >= user.account().getRevision() ? seen : read();
    markUntilCommit();
    long revision = change.getAsLong();
    Reading after = read();
    // Any other change in between may have been meant to end the sessions.
    if (revision != before.revision() + 1 || after.revision() != revision) {
      return;
    }
    if (!after.stamp().equals(before.stamp())) {
      restamp(before.stamp(), after.stamp());
    }
    if (seen.stamp().equals(before.stamp())) {
      seen = after;
    }
  }

  /** Other unfinished logins keep the old stamp, because they may rest on the old credential. */
  private void restamp(String before, String after) {
    if (firstLogin != null && before.equals(firstLogin.getUserSessionNotes().get(NOTE))) {
      firstLogin.setUserSessionNote(NOTE, after);
    }
    UserSessionProvider store = session.getProvider(UserSessionProvider.class);
    Stream.concat(
            store.getUserSessionsStream(user.rows.realm(), user),
            store.getOfflineUserSessionsStream(user.rows.realm(), user))
        .filter(one -> isOn(one, before))
        .toList()
        .forEach(one -> one.setNote(RENEWED_NOTE, after));
  }

  private void markUntilCommit() {
    if (isChangingHere()) {
      return;
    }
    String mark = mark(user.getId());
    session.setAttribute(mark, true);
    user.rows.apart(
        own -> {
          own.provider().session.singleUseObjects().put(mark, CHANGE_S_MAX, Map.of());
          return null;
        });
    session.enlistForClose(
        () -> user.rows.apart(own -> own.provider().session.singleUseObjects().remove(mark)));
  }

  /** This loads a user, which comes back to {@link #guardLogin}. */
  private UserModel userOf(AuthenticationSessionModel login) {
    isGuarding = true;
    try {
      return login.getAuthenticatedUser();
    } finally {
      isGuarding = false;
    }
  }

  private Reading read() {
    Account now = provider.read(user.accountId()).orElseThrow();
    // A purged account has no stamp, and no user whose sessions Keycloak would load.
    return new Reading(now.getRevision(), provider.stampOf(now).orElse(""));
  }

  private static String mark(String userId) {
    return "holdfast.changing." + userId;
  }
}
