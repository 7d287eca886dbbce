package dev.holdfast;

import static dev.holdfast.Holdfast.await;
import static dev.holdfast.Holdfast.handOver;

import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.CreateAccountRequest;
import dev.holdfast.v1.CreateAccountResponse;
import dev.holdfast.v1.DeleteAccountRequest;
import dev.holdfast.v1.DeleteAccountResponse;
import dev.holdfast.v1.GetAccountRequest;
import dev.holdfast.v1.GetAccountResponse;
import dev.holdfast.v1.IdentifierKind;
import dev.holdfast.v1.IdentifierReference;
import dev.holdfast.v1.ItemServiceGrpc;
import dev.holdfast.v1.ListAccountsRequest;
import dev.holdfast.v1.ListAccountsResponse;
import dev.holdfast.v1.LookupAccountRequest;
import dev.holdfast.v1.LookupAccountResponse;
import dev.holdfast.v1.TransactRequest;
import dev.holdfast.v1.TransactResponse;
import dev.holdfast.v1.UpdateAccountRequest;
import dev.holdfast.v1.UpdateAccountResponse;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import java.util.stream.Stream;

/** The accounts of one realm. Reads also return suspended and deleted ones, so check the state. */
public final class Accounts {
  private final Holdfast holdfast;

  Accounts(Holdfast holdfast) {
    this.holdfast = holdfast;
  }

  /** The kind of what a person has typed: an email address, a user name or a phone number. */
  public static IdentifierKind kindOf(String typed) {
    if (typed.contains("@") || typed.contains("＠")) {
      return IdentifierKind.IDENTIFIER_KIND_EMAIL;
    }
    return typed.codePoints().anyMatch(Character::isLetter)
        ? IdentifierKind.IDENTIFIER_KIND_USERNAME
        : IdentifierKind.IDENTIFIER_KIND_PHONE;
  }

  /** Creates an account with a new ID. */
  public Account create(Consumer<Draft> fields) {
    return create("", fields);
  }

  /** Creates an account with this ID. */
  public Account create(String id, Consumer<Draft> fields) {
    return await(creating(id, fields));
  }

  /** As {@link #create(Consumer)}, without blocking. */
  public CompletableFuture<Account> createAsync(Consumer<Draft> fields) {
    return createAsync("", fields);
  }

  /** As {@link #create(String, Consumer)}, without blocking. */
  public CompletableFuture<Account> createAsync(String id, Consumer<Draft> fields) {
    return handOver(creating(id, fields));
  }

  /** The account with this ID. Empty if there is none, or if it was purged. */
  public Optional<Account> get(String id) {
    return await(getting(id));
  }

  /** As {@link #get}, without blocking. */
  public CompletableFuture<Optional<Account>> getAsync(String id) {
    return handOver(getting(id));
  }

  /** The account that has this email address, user name or phone number, in any spelling. */
  public Optional<Account> lookup(String identifier) {
    return await(lookingUp(identifier));
  }

  /** As {@link #lookup}, without blocking. */
  public CompletableFuture<Optional<Account>> lookupAsync(String identifier) {
    return handOver(lookingUp(identifier));
  }

  /**
   * Reads the account, lets {@code edit} change it, and stores the differences. If another caller
   * has changed the account in between, it begins again, so {@code edit} may run several times.
   */
  public Account update(String id, Consumer<Draft> edit) {
    long deadlineNs = holdfast.deadlineNs();
    for (int round = 1; ; round++) {
      Account read = await(reading(id, deadlineNs));
      try {
        return await(storing(read, edit, deadlineNs));
      } catch (HoldfastException.Conflict conflict) {
        long waitNs = Call.backoffNs(round);
        if (!mayRepeat(conflict, deadlineNs - waitNs)) {
          throw conflict;
        }
        LockSupport.parkNanos(waitNs);
      }
    }
  }

  /** As {@link #update}, without blocking. {@code edit} runs on another thread. */
  public CompletableFuture<Account> updateAsync(String id, Consumer<Draft> edit) {
    return handOver(updating(id, edit, holdfast.deadlineNs(), 1));
  }

  /** Deletes an account. It can be restored until it is purged. */
  public Account delete(String id) {
    return await(deleting(id));
  }

  /** As {@link #delete}, without blocking. */
  public CompletableFuture<Account> deleteAsync(String id) {
    return handOver(deleting(id));
  }

  /** All accounts that have not been purged. */
  public Stream<Account> list() {
    return list(1_000);
  }

  /** As {@link #list()}, with up to this many accounts in each call. */
  public Stream<Account> list(int pageSize) {
    var request =
        ListAccountsRequest.newBuilder().setParent(holdfast.realmName()).setPageSize(pageSize);
    return holdfast.list(
        AccountServiceGrpc.getListAccountsMethod(),
        request.build(),
        ListAccountsResponse::getAccountsList);
  }

  private CompletableFuture<Account> creating(String id, Consumer<Draft> fields) {
    Draft draft = new Draft(Account.getDefaultInstance());
    fields.accept(draft);
    var request =
        CreateAccountRequest.newBuilder()
            .setParent(holdfast.realmName())
            .setAccountId(id)
            .setAccount(Differences.creatable(draft.account().build()))
            .build();
    return holdfast
        .start(AccountServiceGrpc.getCreateAccountMethod(), request, false)
        .thenApply(CreateAccountResponse::getAccount);
  }

  private CompletableFuture<Optional<Account>> getting(String id) {
    var request = GetAccountRequest.newBuilder().setName(holdfast.accountName(id)).build();
    return holdfast
        .start(AccountServiceGrpc.getGetAccountMethod(), request, true)
        .thenApply(found -> Optional.ofNullable(found).map(GetAccountResponse::getAccount));
  }

  private CompletableFuture<Optional<Account>> lookingUp(String identifier) {
    var request =
        LookupAccountRequest.newBuilder()
            .setParent(holdfast.realmName())
            .setIdentifier(
                IdentifierReference.newBuilder().setKind(kindOf(identifier)).setValue(identifier))
            .build();
    return holdfast
        .start(AccountServiceGrpc.getLookupAccountMethod(), request, true)
        .thenApply(found -> Optional.ofNullable(found).map(LookupAccountResponse::getAccount));
  }

  private CompletableFuture<Account> deleting(String id) {
    var request = DeleteAccountRequest.newBuilder().setName(holdfast.accountName(id)).build();
    return holdfast
        .start(AccountServiceGrpc.getDeleteAccountMethod(), request, false)
        .thenApply(DeleteAccountResponse::getAccount);
  }

  private CompletableFuture<Account> updating(
      String id, Consumer<Draft> edit, long deadlineNs, int round) {
    return reading(id, deadlineNs)
        .thenComposeAsync(read -> storing(read, edit, deadlineNs), Holdfast.CALLBACKS)
        .exceptionallyCompose(
            error -> {
              long waitNs = Call.backoffNs(round);
              if (!mayRepeat(Holdfast.unwrap(error), deadlineNs - waitNs)) {
                return CompletableFuture.failedFuture(error);
              }
              return CompletableFuture.completedFuture(id)
                  .thenComposeAsync(
                      same -> updating(same, edit, deadlineNs, round + 1),
                      CompletableFuture.delayedExecutor(
                          waitNs, TimeUnit.NANOSECONDS, Holdfast.CALLBACKS));
            });
  }

  private CompletableFuture<Account> reading(String id, long deadlineNs) {
    var request = GetAccountRequest.newBuilder().setName(holdfast.accountName(id)).build();
    return until(deadlineNs)
        .start(AccountServiceGrpc.getGetAccountMethod(), request, false)
        .thenApply(GetAccountResponse::getAccount);
  }

  private CompletableFuture<Account> storing(Account read, Consumer<Draft> edit, long deadlineNs) {
    Draft draft = new Draft(read);
    edit.accept(draft);
    TransactRequest change = draft.differences();
    if (change == null) {
      return CompletableFuture.completedFuture(read);
    }
    if (change.getIdentifierChangesCount() > 0) {
      return until(deadlineNs)
          .start(ItemServiceGrpc.getTransactMethod(), change, false)
          .thenApply(TransactResponse::getAccount);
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
    return until(deadlineNs)
        .start(AccountServiceGrpc.getUpdateAccountMethod(), request, false)
        .thenApply(UpdateAccountResponse::getAccount);
  }

  private Holdfast until(long deadlineNs) {
    return holdfast.withTimeout(Duration.ofNanos(Math.max(1, deadlineNs - System.nanoTime())));
  }

  private static boolean mayRepeat(Throwable error, long untilNs) {
    return error instanceof HoldfastException.Conflict conflict
        && conflict.reason().equals("ETAG_MISMATCH")
        && untilNs - System.nanoTime() > 0;
  }
}
