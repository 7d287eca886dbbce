package dev.holdfast.keycloak;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.protobuf.ByteString;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Responses;
import dev.holdfast.Values;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountChange;
import dev.holdfast.v1.AcknowledgeChangesRequest;
import dev.holdfast.v1.ChangeKind;
import dev.holdfast.v1.IdentifierKind;
import dev.holdfast.v1.PrivacyServiceGrpc;
import dev.holdfast.v1.SnapshotStart;
import dev.holdfast.v1.WatchAccountsRequest;
import dev.holdfast.v1.WatchAccountsResponse;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Base64;
import java.util.Collection;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import org.keycloak.component.ComponentModel;
import org.keycloak.models.KeycloakSessionFactory;
import org.keycloak.models.RealmModel;
import org.keycloak.models.utils.KeycloakModelUtils;
import org.keycloak.storage.StorageId;

/**
 * Keeps Keycloak's tables in step with purges, merges and imports, as a registered consumer.
 *
 * <p>It first visits all users that have rows, and then follows the change feed. The cursor is in
 * Keycloak's database, so both go back together in a restore. Each server has a follower, and all
 * steps can be repeated. Without the role for the feed, it visits the users once an hour.
 *
 * <p>It also checks the sessions of the users that it sees. So clients get their logout without a
 * request, and a session of an earlier release gets its stamp even if it is idle.
 */
final class Follower {
  private static final System.Logger LOG = System.getLogger(Follower.class.getName());
  private static final Duration RETRY = Duration.ofSeconds(5);
  private static final Duration SAVE_INTERVAL = Duration.ofSeconds(30);
  private static final Duration VISIT_INTERVAL = Duration.ofHours(1);

  /** The note with the cursor and the {@link #visitMark}. Releases up to 0.6.0 stored no mark. */
  private static final String CURSOR = "cursor";

  private static final Set<ChangeKind> LIFECYCLE =
      Set.of(
          ChangeKind.CHANGE_KIND_PURGED,
          ChangeKind.CHANGE_KIND_MERGED,
          ChangeKind.CHANGE_KIND_MERGE_UNDONE,
          ChangeKind.CHANGE_KIND_UNDELETED);

  /** The component was removed, disabled or changed, perhaps on another server. */
  private static final class Outdated extends RuntimeException {
    private static final long serialVersionUID = 1;
  }

  private final KeycloakSessionFactory sessions;
  private final ComponentModel model;
  private final Holdfast holdfast;
  private final String consumer;

  /** What a stored cursor begins with. Other settings need a new snapshot. */
  private final String scope;

  /** An interrupt would close the files of an embedded database. */
  private final CountDownLatch stopped = new CountDownLatch(1);

  private volatile Instant followedUntil = Instant.EPOCH;
  private Instant visitDue = Instant.EPOCH;
  private boolean mayLackStamps;
  private Thread thread;

  Follower(KeycloakSessionFactory sessions, ComponentModel model, Holdfast holdfast) {
    this.sessions = sessions;
    this.model = model;
    this.holdfast = holdfast;
    consumer =
        "keycloak-"
            + UUID.nameUUIDFromBytes((model.getParentId() + "/" + model.getId()).getBytes(UTF_8))
                .toString()
                .substring(0, 8);
    scope = holdfast.realmName() + " " + model.get(ImportedRoles.SETTING, "") + " ";
  }

  /** All changes before this time have reached Keycloak's tables. */
  Instant followedUntil() {
    return followedUntil;
  }

  /** Starts the thread unless it runs. */
  synchronized void start() {
    if (thread == null || !thread.isAlive()) {
      thread = new Thread(this::run, "holdfast-" + consumer);
      thread.setDaemon(true);
      thread.start();
    }
  }

  void stop() {
    stopped.countDown();
  }

  private void run() {
    try {
      Duration pause = Duration.ZERO;
      while (!stopped.await(pause.toMillis(), TimeUnit.MILLISECONDS)) {
        pause = RETRY;
        try {
          follow();
        } catch (Outdated outdated) {
          return;
        } catch (RuntimeException error) {
          if (error instanceof HoldfastException refusal && !refusal.isRetryable()) {
            pause = Duration.ofMinutes(1);
          }
          if (stopped.getCount() > 0) {
            LOG.log(Level.WARNING, consumer + " cannot follow purges, and tries again: " + error);
          }
        }
      }
    } catch (InterruptedException ending) {
      Thread.currentThread().interrupt();
    }
  }

  private void follow() throws InterruptedException {
    var request =
        WatchAccountsRequest.newBuilder()
            .setConsumer(consumer)
            .setIncludeAccounts(true)
            .setSnapshot(SnapshotStart.getDefaultInstance());
    inTransaction(
        rows ->
            rows.note(rows.ownId(), CURSOR).stream()
                .filter(text -> text.startsWith(scope))
                .findFirst()
                .ifPresent(
                    text ->
                        request.setCursor(
                            ByteString.copyFrom(
                                Base64.getDecoder().decode(text.substring(scope.length()))))));
    inTransaction(rows -> mayLackStamps = !rows.note(rows.ownId(), CURSOR).contains(visitMark()));
    try {
      acknowledge(ByteString.EMPTY);
    } catch (HoldfastException error) {
      if (!error.isRetryable()) {
        visitIfDue();
      }
      throw error;
    }
    if (!request.hasCursor() || mayLackStamps) {
      visitIfDue();
    }
    // After an outage, the follower has to check its component and its registration again.
    try (Responses<WatchAccountsResponse> feed =
        holdfast.watch(request.build()).failAfterTimeout()) {
      Instant saveDue = Instant.EPOCH;
      for (var next = feed.next(); next.isPresent(); next = feed.next()) {
        WatchAccountsResponse message = next.get();
        if (apply(message) || Instant.now().isAfter(saveDue)) {
          save(
              List.of(
                  scope + Base64.getEncoder().encodeToString(message.getCursor().toByteArray())));
          acknowledge(message.getCursor());
          saveDue = Instant.now().plus(SAVE_INTERVAL);
        }
        if (mayLackStamps) {
          visitIfDue();
        }
      }
    } catch (HoldfastException error) {
      // A cursor is invalid in a restored cluster.
      if (error instanceof HoldfastException.Invalid || error.reason().equals("CURSOR_EXPIRED")) {
        followedUntil = Instant.EPOCH;
        save(List.of());
        if (request.hasCursor()) {
          LOG.log(Level.WARNING, consumer + " has lost its cursor, and starts over: " + error);
          return;
        }
      }
      throw error;
    }
  }

  /** Returns whether a receipt may be waiting for this message. */
  private boolean apply(WatchAccountsResponse message) {
    List<AccountChange> changes = message.getChangesList();
    changes.stream()
        .filter(Follower::concernsRows)
        .map(AccountChange::getAccount)
        .distinct()
        .forEach(account -> inTransaction(rows -> rows.reconcile(account)));
    checkSessions(changes);
    if (changes.stream().anyMatch(Follower::concernsLinks)) {
      inTransaction(rows -> Users.evict(rows.provider().session, rows.realm()));
    }
    if (message.hasCompleteTime()) {
      followedUntil = Values.instant(message.getCompleteTime());
    }
    return changes.stream().anyMatch(change -> change.getKind() == ChangeKind.CHANGE_KIND_PURGED);
  }

  /** Reading a user checks its changes, which must happen before they leave the history. */
  private void checkSessions(List<AccountChange> changes) {
    List<Account> changed =
        changes.stream()
            .filter(change -> change.getRevision() > 1)
            .map(AccountChange::getAccount)
            .distinct()
            .toList();
    if (!changed.isEmpty()) {
      inTransaction(
          rows ->
              changed.stream()
                  .filter(account -> new Sessions(rows, account).areChecked())
                  .forEach(account -> checkSessions(rows, account)));
    }
  }

  private void checkSessions(Rows rows, Account account) {
    HoldfastUser user = rows.provider().user(rows.realm(), Optional.of(account));
    if (user != null && SessionStamp.isObeyed(model)) {
      StampedSessions.checkAll(rows.provider().session, rows.realm(), user);
    }
  }

  private static boolean concernsRows(AccountChange change) {
    Account account = change.getAccount();
    Collection<String> written =
        change.getKind() == ChangeKind.CHANGE_KIND_SNAPSHOT
                || change.getKind() == ChangeKind.CHANGE_KIND_CREATED
            ? account.getAttributesMap().keySet()
            : change.getFieldsList();
    return LIFECYCLE.contains(change.getKind())
        || !HoldfastProvider.isUser(account)
        || written.stream()
            .anyMatch(field -> ImportedRoles.isAttribute(field.replace("attributes.", "")));
  }

  private static boolean concernsLinks(AccountChange change) {
    return LIFECYCLE.contains(change.getKind())
        || change.getRevision() > 1
            && change.getIdentifierKindsList().contains(IdentifierKind.IDENTIFIER_KIND_EXTERNAL);
  }

  private void visitIfDue() {
    if (Instant.now().isBefore(visitDue)) {
      return;
    }
    // Keycloak's pages have no order, and erasing a user shifts them. So all IDs are read at once.
    List<String> ids = new ArrayList<>();
    inTransaction(
        rows ->
            rows.tables()
                .getStoredUsersStream(rows.realm(), null, null)
                .filter(id -> model.getId().equals(StorageId.providerId(id)))
                .filter(id -> !id.equals(rows.ownId()))
                .map(StorageId::externalId)
                .forEach(ids::add));
    // An unknown account keeps its rows, because the settings may name the wrong cluster.
    ids.forEach(
        id -> inTransaction(rows -> rows.provider().read(id).ifPresent(one -> visit(rows, one))));
    inTransaction(rows -> rows.addNote(rows.ownId(), CURSOR, visitMark()));
    mayLackStamps = false;
    visitDue = Instant.now().plus(VISIT_INTERVAL);
    LOG.log(
        Level.INFO,
        consumer + " has visited the rows of " + ids.size() + " users of " + holdfast.realmName());
  }

  private void visit(Rows rows, Account account) {
    rows.reconcile(account);
    checkSessions(rows, account);
  }

  /** Says that all users were visited with the current setting. */
  private String visitMark() {
    return "stamped=" + SessionStamp.isObeyed(model);
  }

  private void save(List<String> cursor) {
    inTransaction(
        rows -> {
          List<String> note = new ArrayList<>(cursor);
          if (rows.note(rows.ownId(), CURSOR).contains(visitMark())) {
            note.add(visitMark());
          } else if (!mayLackStamps) {
            mayLackStamps = true;
            visitDue = Instant.EPOCH;
          }
          rows.setNote(rows.ownId(), CURSOR, note);
        });
  }

  private void acknowledge(ByteString cursor) {
    String gap =
        holdfast
            .call(
                PrivacyServiceGrpc.getAcknowledgeChangesMethod(),
                AcknowledgeChangesRequest.newBuilder()
                    .setParent(holdfast.realmName())
                    .setConsumer(consumer)
                    .setCursor(cursor)
                    .build())
            .getGap();
    if (!gap.isEmpty()) {
      LOG.log(Level.WARNING, consumer + " stays pending in erasure receipts: " + gap);
    }
  }

  private void inTransaction(Consumer<Rows> work) {
    KeycloakModelUtils.runJobInTransaction(
        sessions,
        session -> {
          RealmModel realm = session.realms().getRealm(model.getParentId());
          ComponentModel current = realm == null ? null : realm.getComponent(model.getId());
          if (current == null
              || !current.get("enabled", true)
              || !HoldfastProviderFactory.variables(current)
                  .equals(HoldfastProviderFactory.variables(model))) {
            throw new Outdated();
          }
          session.getContext().setRealm(realm);
          work.accept(
              new Rows(new HoldfastProvider(session, model, holdfast, followedUntil), realm));
        });
  }
}
