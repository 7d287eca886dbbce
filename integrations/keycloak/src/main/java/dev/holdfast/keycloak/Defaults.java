package dev.holdfast.keycloak;

import dev.holdfast.Values;
import dev.holdfast.v1.AccountChange;
import dev.holdfast.v1.AccountOrBuilder;
import dev.holdfast.v1.ChangeServiceGrpc;
import dev.holdfast.v1.ListAccountChangesRequest;
import dev.holdfast.v1.ListAccountChangesResponse;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.keycloak.models.GroupModel;
import org.keycloak.models.RequiredActionProviderModel;

/**
 * Grants the default role, groups and required actions once, as of the account's creation.
 *
 * <p>Other programs create accounts, too, and Keycloak may first see one years later. So the
 * provider notes from when to when each group was a default. Its first note has no beginning:
 * accounts that are older than that get the groups of that moment. They get no actions, because
 * they may have finished them already.
 */
record Defaults(Rows rows) {
  /** Present once a user has got the defaults, or an import has said which of them it has. */
  private static final String GRANTED = "no-defaults";

  private static final String GROUPS = "default-groups";
  private static final String ACTIONS = "default-actions";

  /** Shows that the notes have begun, even if the realm has no default group. */
  private static final Period BEGUN = new Period("-", 0, 0);

  private record Period(String id, long fromMs, long untilMs) {
    static Period of(String text) {
      String[] parts = text.split(" ", 3);
      return new Period(parts[2], Long.parseLong(parts[0]), Long.parseLong(parts[1]));
    }

    String text() {
      return fromMs + " " + untilMs + " " + id;
    }

    boolean isOpen() {
      return untilMs == Long.MAX_VALUE;
    }
  }

  /** Notes which groups and actions have begun or ceased to be defaults since the last call. */
  void observe() {
    long nowMs = System.currentTimeMillis();
    observe(GROUPS, rows.realm().getDefaultGroupsStream().map(GroupModel::getId), 0, nowMs);
    observe(ACTIONS, currentActions(), nowMs, nowMs);
  }

  private void observe(String note, Stream<String> ids, long firstFromMs, long nowMs) {
    List<Period> old = periods(note);
    Set<String> current = ids.collect(Collectors.toSet());
    List<Period> periods = new ArrayList<>(old.isEmpty() ? List.of(BEGUN) : old);
    periods.replaceAll(
        one ->
            one.isOpen() && !current.contains(one.id())
                ? new Period(one.id(), one.fromMs(), nowMs)
                : one);
    for (String id : current) {
      if (old.stream().noneMatch(one -> one.isOpen() && one.id().equals(id))) {
        periods.add(new Period(id, old.isEmpty() ? firstFromMs : nowMs, Long.MAX_VALUE));
      }
    }
    if (!periods.equals(old)) {
      rows.setNote(rows.ownId(), note, periods.stream().map(Period::text).toList());
    }
  }

  boolean areDue(String userId) {
    return rows.note(userId, GRANTED).isEmpty();
  }

  void end(String userId) {
    rows.addNote(userId, GRANTED, "true");
  }

  /** Gives the defaults rows, unless the account has got them before. */
  void grant(AccountOrBuilder account) {
    String userId = rows.provider().userId(account.getAccountId());
    if (areDue(userId)) {
      rows.grant(userId, rows.realm().getDefaultRole());
      groups(account).toList().forEach(group -> rows.grant(userId, group));
      for (String action : actions(account).toList()) {
        rows.tables().addRequiredAction(rows.realm(), userId, action);
      }
      end(userId);
    }
  }

  /** The groups that were defaults when the account was created. */
  Stream<GroupModel> groups(AccountOrBuilder account) {
    // Keycloak is creating this one.
    if (account.getName().isEmpty()) {
      return rows.realm().getDefaultGroupsStream();
    }
    return atCreation(GROUPS, account).map(rows.realm()::getGroupById).filter(Objects::nonNull);
  }

  private Stream<String> actions(AccountOrBuilder account) {
    if (account.getName().isEmpty()) {
      return currentActions();
    }
    return new ImportedRoles(rows, account).isFromKeycloak()
        ? Stream.empty()
        : atCreation(ACTIONS, account);
  }

  private Stream<String> currentActions() {
    return rows.realm()
        .getRequiredActionProvidersStream()
        .filter(action -> action.isEnabled() && action.isDefaultAction())
        .map(RequiredActionProviderModel::getAlias);
  }

  private Stream<String> atCreation(String note, AccountOrBuilder account) {
    List<Period> periods = periods(note).stream().filter(one -> !one.equals(BEGUN)).toList();
    if (periods.isEmpty()) {
      return Stream.empty();
    }
    long createdMs = createdMs(account);
    return periods.stream()
        .filter(one -> one.fromMs() <= createdMs && createdMs < one.untilMs())
        .map(Period::id);
  }

  /** An import may bring an earlier time of creation, so the history counts while it lasts. */
  private long createdMs(AccountOrBuilder account) {
    var time =
        account.getRevision() == 1
            ? account.getUpdateTime()
            : rows.provider()
                .holdfast
                .list(
                    ChangeServiceGrpc.getListAccountChangesMethod(),
                    ListAccountChangesRequest.newBuilder().setName(account.getName()).build(),
                    ListAccountChangesResponse::getChangesList)
                .filter(change -> change.getRevision() == 1)
                .findFirst()
                .map(AccountChange::getChangeTime)
                .orElse(account.getCreateTime());
    return Values.instant(time).toEpochMilli();
  }

  private List<Period> periods(String note) {
    return rows.note(rows.ownId(), note).stream().distinct().map(Period::of).toList();
  }
}
