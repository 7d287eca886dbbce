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

/**
 * Grants the realm's default role and groups once, as they were when the account was created.
 *
 * <p>Other programs create accounts, too, and Keycloak may first see one years later. So the
 * provider notes from when to when each group was a default. Its first note has no beginning:
 * accounts that are older than that get the groups of that moment.
 */
record Defaults(Rows rows) {
  /** Present once a user has got the defaults, or an import has said which of them it has. */
  private static final String GRANTED = "no-defaults";

  private static final String PERIODS = "default-groups";

  /** Shows that the notes have begun, even if the realm has no default group. */
  private static final Period BEGUN = new Period("-", 0, 0);

  private record Period(String groupId, long fromMs, long untilMs) {
    static Period of(String text) {
      String[] parts = text.split(" ", 3);
      return new Period(parts[2], Long.parseLong(parts[0]), Long.parseLong(parts[1]));
    }

    String text() {
      return fromMs + " " + untilMs + " " + groupId;
    }

    boolean isOpen() {
      return untilMs == Long.MAX_VALUE;
    }
  }

  /** Notes which groups have begun or ceased to be defaults since the last call. */
  void observe() {
    List<Period> old = periods();
    long nowMs = System.currentTimeMillis();
    Set<String> current =
        rows.realm().getDefaultGroupsStream().map(GroupModel::getId).collect(Collectors.toSet());
    List<Period> periods = new ArrayList<>(old.isEmpty() ? List.of(BEGUN) : old);
    periods.replaceAll(
        one ->
            one.isOpen() && !current.contains(one.groupId())
                ? new Period(one.groupId(), one.fromMs(), nowMs)
                : one);
    for (String id : current) {
      if (old.stream().noneMatch(one -> one.isOpen() && one.groupId().equals(id))) {
        periods.add(new Period(id, old.isEmpty() ? 0 : nowMs, Long.MAX_VALUE));
      }
    }
    if (!periods.equals(old)) {
      rows.setNote(rows.ownId(), PERIODS, periods.stream().map(Period::text).toList());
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
      end(userId);
    }
  }

  /** The groups that were defaults when the account was created. */
  Stream<GroupModel> groups(AccountOrBuilder account) {
    // Keycloak is creating this one.
    if (account.getName().isEmpty()) {
      return rows.realm().getDefaultGroupsStream();
    }
    List<Period> periods = periods().stream().filter(one -> !one.equals(BEGUN)).toList();
    if (periods.isEmpty()) {
      return Stream.empty();
    }
    long createdMs = createdMs(account);
    return periods.stream()
        .filter(one -> one.fromMs() <= createdMs && createdMs < one.untilMs())
        .map(one -> rows.realm().getGroupById(one.groupId()))
        .filter(Objects::nonNull);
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

  private List<Period> periods() {
    return rows.note(rows.ownId(), PERIODS).stream().distinct().map(Period::of).toList();
  }
}
