package dev.holdfast.keycloak;

import dev.holdfast.HoldfastException;
import dev.holdfast.Values;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountChange;
import dev.holdfast.v1.AccountOrBuilder;
import dev.holdfast.v1.AccountState;
import jakarta.persistence.PersistenceException;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.keycloak.models.GroupModel;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.ModelException;
import org.keycloak.models.RealmModel;
import org.keycloak.models.RoleModel;
import org.keycloak.models.UserManager;
import org.keycloak.models.UserModel;
import org.keycloak.models.utils.KeycloakModelUtils;
import org.keycloak.storage.StorageId;
import org.keycloak.storage.UserStorageManager;
import org.keycloak.storage.UserStorageUtil;
import org.keycloak.storage.federated.UserFederatedStorageProvider;

/**
 * What Keycloak's tables have about accounts: roles, groups, links and the provider's own notes.
 *
 * <p>A deletion keeps the rows, and a merge moves none. A survivor also uses the rows of the
 * accounts that were merged into it, so an undo has to repair only what {@link MergeNotes} lists.
 */
record Rows(HoldfastProvider provider, RealmModel realm) {
  /** Notes are attributes that Keycloak's forms and API neither show nor change. */
  private static final String NOTE = "holdfast:";

  /** The users that were ever merged into this one. The account's history expires. */
  private static final String MERGED = "merged";

  /** Marks the session of {@link #apart}. */
  private static final String APART = "holdfast.apart";

  private static final long CONFLICT_NS_MAX = TimeUnit.SECONDS.toNanos(5);

  /** The first attempt may spend all the time waiting for the other transaction's lock. */
  private static final int RETRIES_MIN = 2;

  static boolean isNote(String attribute) {
    return attribute.regionMatches(true, 0, NOTE, 0, NOTE.length());
  }

  UserFederatedStorageProvider tables() {
    return UserStorageUtil.userFederatedStorage(provider.session);
  }

  List<String> note(String userId, String name) {
    return tables().getAttributes(realm, userId).getOrDefault(NOTE + name, List.of());
  }

  /** The number in a note, or 0. Requests at the same time may each have left a value. */
  long highestNote(String userId, String name) {
    return note(userId, name).stream().mapToLong(Long::parseLong).max().orElse(0);
  }

  /** The values of all notes whose name has this prefix. */
  Stream<String> notes(String userId, String prefix) {
    return tables().getAttributes(realm, userId).entrySet().stream()
        .filter(one -> one.getKey().startsWith(NOTE + prefix))
        .flatMap(one -> one.getValue().stream());
  }

  void setNote(String userId, String name, List<String> values) {
    tables().setAttribute(realm, userId, NOTE + name, values);
  }

  void addNote(String userId, String name, String value) {
    List<String> values = note(userId, name);
    if (!values.contains(value)) {
      setNote(userId, name, Stream.concat(values.stream(), Stream.of(value)).toList());
    }
  }

  /** The ID under which the provider keeps notes about itself. No account can have it. */
  String ownId() {
    return StorageId.keycloakId(provider.model, "(change feed)");
  }

  /**
   * Does work that can be repeated in a transaction of its own. That keeps a conflict away from the
   * request, and the work lasts even if the request fails. It needs a second connection, which
   * {@link Pool} checks.
   */
  <T> T apart(Function<Rows, T> work) {
    Supplier<T> attempt =
        () ->
            KeycloakModelUtils.runJobInTransactionWithResult(
                provider.session.getKeycloakSessionFactory(),
                session -> {
                  RealmModel same = session.realms().getRealm(realm.getId());
                  session.getContext().setRealm(same);
                  session.setAttribute(APART, true);
                  var own =
                      new HoldfastProvider(
                          session, provider.model, provider.holdfast, provider.followedUntil);
                  return work.apply(new Rows(own, same));
                });
    return despiteConflicts(attempt);
  }

  /**
   * Repeats a transaction while the follower or another request stores the same rows. An immediate
   * retry is not enough, because a database may refuse a duplicate before queries show the row.
   */
  static <T> T despiteConflicts(Supplier<T> transaction) {
    long endNs = System.nanoTime() + CONFLICT_NS_MAX;
    for (int retries = 0; ; retries++) {
      try {
        return transaction.get();
      } catch (ModelException | PersistenceException raced) {
        // Keycloak does not convert the conflict if a query writes the pending rows first.
        if (retries >= RETRIES_MIN && System.nanoTime() - endNs > 0) {
          throw raced;
        }
        LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(10L << Math.min(retries, 5)));
      }
    }
  }

  boolean isApart() {
    return isApart(provider.session);
  }

  static boolean isApart(KeycloakSession session) {
    return session.getAttribute(APART) != null;
  }

  /** Adds a role or a group, unless the user has its row. */
  void grant(String userId, Object right) {
    if (has(userId, right)) {
      return;
    }
    if (right instanceof RoleModel role) {
      tables().grantRole(realm, userId, role);
    } else {
      tables().joinGroup(realm, userId, (GroupModel) right);
    }
  }

  boolean has(String userId, Object right) {
    return right instanceof RoleModel
        ? tables().getRoleMappingsStream(realm, userId).anyMatch(right::equals)
        : tables().getGroupsStream(realm, userId).anyMatch(right::equals);
  }

  /** The user IDs of an account and of all that are merged into it now, its own first. */
  List<String> userIds(AccountOrBuilder account) {
    String own = provider.userId(account.getAccountId());
    List<String> ids = new ArrayList<>(List.of(own));
    Stream.concat(note(own, MERGED).stream(), recentMerges(account))
        .distinct()
        .flatMap(id -> provider.read(StorageId.externalId(id)).stream())
        .filter(other -> other.getMergedInto().equals(account.getName()))
        .forEach(other -> ids.addAll(userIds(other)));
    return ids;
  }

  /** Brings the rows in line with the account. It can be repeated. */
  void reconcile(Account account) {
    List<Account> chain = provider.chain(account);
    if (chain.get(chain.size() - 1).getState() == AccountState.ACCOUNT_STATE_DELETED) {
      erase(account.getAccountId());
    } else if (HoldfastProvider.isUser(account)) {
      provider.user(realm, Optional.of(account)).credentials().moveToHoldfast();
    } else {
      for (int at = 1; at < chain.size(); at++) {
        addNote(
            provider.userId(chain.get(at).getAccountId()),
            MERGED,
            provider.userId(chain.get(at - 1).getAccountId()));
      }
    }
  }

  private void erase(String accountId) {
    List<String> merged = note(provider.userId(accountId), MERGED);
    UserModel gone =
        new HoldfastUser(provider, realm, Account.newBuilder().setAccountId(accountId).build());
    // Keycloak's own way deletes the rows, and notifies the stores of sessions and permissions.
    new UserManager(provider.session)
        .removeUser(realm, gone, new UserStorageManager(provider.session));
    try {
      merged.forEach(
          id ->
              provider
                  .read(StorageId.externalId(id))
                  .filter(other -> !HoldfastProvider.isUser(other))
                  .ifPresent(this::reconcile));
    } catch (HoldfastException error) {
      // A deleted realm answers no reads. Its purge has a change for each merged account, too.
      if (!error.reason().startsWith("REALM_")) {
        throw error;
      }
    }
  }

  /** A login must not depend on how far the follower has come. */
  private Stream<String> recentMerges(AccountOrBuilder account) {
    Instant known = provider.followedUntil;
    if (account.getRevision() <= 1 || Values.instant(account.getUpdateTime()).isBefore(known)) {
      return Stream.empty();
    }
    return provider
        .history(account.getAccountId())
        .takeWhile(change -> !Values.instant(change.getChangeTime()).isBefore(known))
        .map(AccountChange::getOtherAccount)
        .filter(name -> !name.isEmpty())
        .map(provider::userId);
  }
}
