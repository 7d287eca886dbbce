package dev.holdfast.keycloak;

import dev.holdfast.Values;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountOrBuilder;
import java.lang.System.Logger.Level;
import java.time.Instant;
import java.util.List;
import java.util.function.Supplier;
import org.keycloak.common.util.Time;
import org.keycloak.models.RealmModel;
import org.keycloak.storage.StorageId;

/**
 * Removes Keycloak's own ways into an account after Holdfast has secured it against an intruder.
 * The first proof of an address does the same to a stranger who has signed up with it.
 *
 * <p>A note has the last {@code secure_time} that was handled. Whatever reads the user compares the
 * two first, so nothing depends on the follower or the history. For the same reason, all that the
 * owner sets up later comes after the removal, and stays.
 */
record Takeovers(Rows rows) {
  private static final System.Logger LOG = System.getLogger(Takeovers.class.getName());
  private static final String HANDLED = "secured";

  /** When the account was last secured, or 0. */
  static long securedMs(AccountOrBuilder account) {
    return Values.instant(account.getSecureTime()).toEpochMilli();
  }

  /** Returns whether it has ended a session. */
  boolean settle(Account account, Supplier<List<String>> userIds) {
    boolean hasEnded = isDue(account) && handle(account, account, userIds.get());
    // A new revision may be a merge that has brought the rows of another secured account.
    if (!new Sessions(rows, account).areCurrent()) {
      for (String id : userIds.get().stream().skip(1).toList()) {
        Account merged = rows.provider().read(StorageId.externalId(id)).orElseThrow();
        hasEnded |= isDue(merged) && handle(merged, account, rows.userIds(merged));
      }
    }
    return hasEnded;
  }

  private boolean isDue(Account account) {
    return account.hasSecureTime()
        && securedMs(account) > rows.highestNote(userId(account), HANDLED);
  }

  /** {@code user} is the secured account, or its survivor. */
  private boolean handle(Account secured, Account user, List<String> userIds) {
    // Sessions may be in another store than the note, so it follows once they are gone.
    boolean hasEnded =
        rows.apart(
            own ->
                new Takeovers(own).isDue(secured)
                    && new Sessions(own, user).end(Instant.MAX, "it was taken over"));
    rows.apart(
        own -> {
          new Takeovers(own).removeIfDue(secured, userIds);
          return null;
        });
    return hasEnded;
  }

  private void removeIfDue(Account secured, List<String> userIds) {
    // Another request may have been faster.
    if (!isDue(secured)) {
      return;
    }
    userIds.forEach(this::removeWaysIn);
    rows.setNote(userId(secured), HANDLED, List.of(Long.toString(securedMs(secured))));
    Users.evict(rows.provider().session, rows.realm());
    LOG.log(Level.INFO, secured.getName() + " was secured, and loses its ways in through Keycloak");
  }

  private void removeWaysIn(String id) {
    RealmModel realm = rows.realm();
    var tables = rows.tables();
    new Links(rows.provider(), realm).removeRows(id);
    for (var credential : tables.getStoredCredentialsStream(realm, id).toList()) {
      tables.removeStoredCredential(realm, id, credential.getId());
    }
    for (var consent : tables.getConsentsStream(realm, id).toList()) {
      tables.revokeConsentForClient(realm, id, consent.getClient().getId());
    }
    // Keycloak has issued nothing since the takeover was handled, whatever the clocks say.
    long nowS = Time.currentTimeMillis() / 1_000;
    MailedLinks links = new MailedLinks(rows, id);
    links.endThrough(nowS);
    links.forgetPendingAddress();
    // Some tokens have no session.
    tables.setNotBeforeForUser(realm, id, Math.toIntExact(nowS));
  }

  private String userId(Account account) {
    return rows.provider().userId(account.getAccountId());
  }
}
