package dev.holdfast;

import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.GetAccountRequest;
import dev.holdfast.v1.GetAccountResponse;
import dev.holdfast.v1.ItemServiceGrpc;
import dev.holdfast.v1.TransactRequest;
import dev.holdfast.v1.TransactResponse;
import dev.holdfast.v1.UpdateAccountRequest;
import dev.holdfast.v1.UpdateAccountResponse;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;

/**
 * Reads an account, and stores an edit of it under its etag. If another caller has changed it in
 * between, the update begins again. All rounds together have one timeout and one trace.
 */
final class Update {
  private final Holdfast holdfast;
  private final long deadlineNs;
  private final GetAccountRequest get;
  private final Consumer<Draft> edit;

  Update(Holdfast holdfast, String id, Consumer<Draft> edit) {
    this.holdfast = holdfast.inThisTrace();
    deadlineNs = holdfast.deadlineNs();
    get = GetAccountRequest.newBuilder().setName(holdfast.accountName(id)).build();
    this.edit = edit;
  }

  /** Runs the edit on this thread. */
  Account await() {
    for (int round = 1; ; round++) {
      Account read = reading().await();
      try {
        return storing(read).await();
      } catch (HoldfastException.Conflict conflict) {
        long waitNs = Call.backoffNs(round);
        if (!mayRepeat(conflict, waitNs)) {
          throw conflict;
        }
        LockSupport.parkNanos(waitNs);
      }
    }
  }

  /** Runs the edit as a callback. */
  CompletableFuture<Account> handOver() {
    return holdfast.pending(round(1, holdfast.callbacks())).handOver();
  }

  private CompletableFuture<Account> round(int round, Executor callbacks) {
    return reading()
        .result()
        .thenComposeAsync(read -> storing(read).result(), callbacks)
        .exceptionallyCompose(
            error -> {
              long waitNs = Call.backoffNs(round);
              if (!mayRepeat(Pending.unwrap(error), waitNs)) {
                return CompletableFuture.failedFuture(error);
              }
              return CompletableFuture.completedFuture(round + 1)
                  .thenComposeAsync(
                      next -> round(next, callbacks),
                      CompletableFuture.delayedExecutor(waitNs, TimeUnit.NANOSECONDS, callbacks));
            });
  }

  private Pending<Account> reading() {
    return withTimeLeft()
        .start(AccountServiceGrpc.getGetAccountMethod(), get, false)
        .map(GetAccountResponse::getAccount);
  }

  private Pending<Account> storing(Account read) {
    Draft draft = new Draft(read);
    edit.accept(draft);
    TransactRequest change = draft.differences();
    if (change == null) {
      return holdfast.pending(CompletableFuture.completedFuture(read));
    }
    if (change.getIdentifierChangesCount() > 0) {
      return withTimeLeft()
          .start(ItemServiceGrpc.getTransactMethod(), change, false)
          .map(TransactResponse::getAccount);
    }
    // Releases without Transact have UpdateAccount.
    var request =
        UpdateAccountRequest.newBuilder()
            .setEtag(read.getEtag())
            .setAccount(change.getAccount().toBuilder().setName(read.getName()))
            .setUpdateMask(change.getUpdateMask())
            .putAllSetAttributes(change.getSetAttributesMap())
            .addAllRemoveAttributes(change.getRemoveAttributesList())
            .build();
    return withTimeLeft()
        .start(AccountServiceGrpc.getUpdateAccountMethod(), request, false)
        .map(UpdateAccountResponse::getAccount);
  }

  private Holdfast withTimeLeft() {
    return holdfast.withTimeout(Duration.ofNanos(Math.max(1, deadlineNs - System.nanoTime())));
  }

  private boolean mayRepeat(Throwable error, long waitNs) {
    return error instanceof HoldfastException.Conflict conflict
        && conflict.reason().equals("ETAG_MISMATCH")
        && deadlineNs - waitNs - System.nanoTime() > 0;
  }
}
