package dev.holdfast.testing;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.google.protobuf.Timestamp;
import dev.holdfast.MergeCheck;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.ChangeKind;
import dev.holdfast.v1.ChangeServiceGrpc;
import dev.holdfast.v1.GetAccountResponse;
import dev.holdfast.v1.ListAccountChangesResponse;
import java.time.Instant;
import java.util.Optional;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** A real node keeps changes for an hour at least. Here, revision N is from second N. */
class MergeCheckTest extends Scripted {
  private static final long NEWEST = 9;

  private volatile long oldestKept = 1;
  private volatile long undone;

  @BeforeEach
  void script() {
    var account = Account.newBuilder().setRevision(NEWEST).setUpdateTime(second(NEWEST));
    on(
        AccountServiceGrpc.getGetAccountMethod(),
        (request, out) -> answer(out, GetAccountResponse.newBuilder().setAccount(account).build()));
    on(
        ChangeServiceGrpc.getListAccountChangesMethod(),
        (request, out) -> {
          var page = ListAccountChangesResponse.newBuilder();
          for (long revision = NEWEST; revision >= oldestKept; revision--) {
            page.addChangesBuilder()
                .setRevision(revision)
                .setChangeTime(second(revision))
                .setKind(
                    revision == undone
                        ? ChangeKind.CHANGE_KIND_MERGE_UNDONE
                        : ChangeKind.CHANGE_KIND_UPDATED);
          }
          answer(out, page.setEarlierChangesExpired(oldestKept > 1).build());
        });
  }

  @Test
  void anUnchangedAccountTakesOneRead() {
    assertEquals(new MergeCheck(NEWEST, Optional.empty()), check(NEWEST));
    assertEquals(1, received.size());
  }

  @Test
  void onlyAnUndoingAfterTheLastCheckCounts() {
    assertEquals(Optional.empty(), check(0).undoneBy());
    undone = 5;
    assertEquals(Optional.of(Instant.ofEpochSecond(5)), check(4).undoneBy());
    assertEquals(Optional.empty(), check(5).undoneBy());
  }

  @Test
  void whatCannotBeSeenCountsAsAnUndoing() {
    oldestKept = 7;
    assertEquals(Optional.empty(), check(6).undoneBy());
    assertEquals(Optional.of(Instant.ofEpochSecond(7)), check(5).undoneBy());
    oldestKept = NEWEST + 1;
    assertEquals(Optional.of(Instant.ofEpochSecond(NEWEST)), check(NEWEST - 1).undoneBy());
    assertEquals(Optional.of(Instant.MAX), check(NEWEST + 1).undoneBy());
  }

  private MergeCheck check(long checked) {
    return MergeCheck.since(holdfast, "ada", checked);
  }

  private static Timestamp second(long seconds) {
    return Timestamp.newBuilder().setSeconds(seconds).build();
  }
}
