package dev.holdfast;

import com.google.protobuf.FieldMask;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountChange;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.ChangeKind;
import dev.holdfast.v1.ChangeServiceGrpc;
import dev.holdfast.v1.GetAccountRequest;
import dev.holdfast.v1.GetAccountResponse;
import dev.holdfast.v1.ListAccountChangesRequest;
import dev.holdfast.v1.ListAccountChangesResponse;
import java.time.Instant;
import java.util.Iterator;
import java.util.Optional;

/**
 * Whether a merge of an account was undone since an earlier check. Its sessions must then end,
 * because they may belong to the owner of the other account.
 *
 * @param revision the account's revision, to be given to the next check
 * @param undoneBy the latest time at which a merge may have been undone. A change that has left the
 *     history counts as one, and so does an account that is gone or was restored to an earlier
 *     revision. Empty if none was undone
 */
public record MergeCheck(long revision, Optional<Instant> undoneBy) {
  private static final FieldMask FIELDS =
      FieldMask.newBuilder().addPaths("revision").addPaths("update_time").build();

  /** Checks the changes after this revision. It reads the history only if there are any. */
  public static MergeCheck since(Holdfast holdfast, String accountId, long checked) {
    String name = holdfast.accountName(accountId);
    Account account =
        holdfast
            .find(
                AccountServiceGrpc.getGetAccountMethod(),
                GetAccountRequest.newBuilder().setName(name).setReadMask(FIELDS).build())
            .map(GetAccountResponse::getAccount)
            .orElse(Account.getDefaultInstance());
    long revision = account.getRevision();
    if (revision == 0 || revision < checked) {
      return new MergeCheck(revision, Optional.of(Instant.MAX));
    }
    // The first revision is the creation.
    long known = Math.max(checked, 1);
    return new MergeCheck(
        revision, revision == known ? Optional.empty() : search(holdfast, name, account, known));
  }

  private static Optional<Instant> search(
      Holdfast holdfast, String name, Account account, long known) {
    Iterator<AccountChange> newestFirst =
        holdfast
            .list(
                ChangeServiceGrpc.getListAccountChangesMethod(),
                ListAccountChangesRequest.newBuilder().setName(name).build(),
                ListAccountChangesResponse::getChangesList)
            .iterator();
    Instant time = Values.instant(account.getUpdateTime());
    while (newestFirst.hasNext()) {
      AccountChange change = newestFirst.next();
      time = Values.instant(change.getChangeTime());
      if (change.getKind() == ChangeKind.CHANGE_KIND_MERGE_UNDONE) {
        break;
      }
      if (change.getRevision() <= known + 1) {
        return Optional.empty();
      }
    }
    return Optional.of(time);
  }
}
