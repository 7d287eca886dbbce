package dev.holdfast;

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
import dev.holdfast.v1.ListAccountsRequest;
import dev.holdfast.v1.ListAccountsResponse;
import dev.holdfast.v1.LookupAccountRequest;
import dev.holdfast.v1.LookupAccountResponse;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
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
    return creating(id, fields).await();
  }

  /** As {@link #create(Consumer)}, without blocking. */
  public CompletableFuture<Account> createAsync(Consumer<Draft> fields) {
    return createAsync("", fields);
  }

  /** As {@link #create(String, Consumer)}, without blocking. */
  public CompletableFuture<Account> createAsync(String id, Consumer<Draft> fields) {
    return creating(id, fields).handOver();
  }

  /** The account with this ID. Empty if there is none, or if it was purged. */
  public Optional<Account> get(String id) {
    return getting(id).await();
  }

  /** As {@link #get}, without blocking. */
  public CompletableFuture<Optional<Account>> getAsync(String id) {
    return getting(id).handOver();
  }

  /** The account that has this email address, user name or phone number, in any spelling. */
  public Optional<Account> lookup(String identifier) {
    return lookingUp(identifier).await();
  }

  /** As {@link #lookup}, without blocking. */
  public CompletableFuture<Optional<Account>> lookupAsync(String identifier) {
    return lookingUp(identifier).handOver();
  }

  /**
   * Reads the account, lets {@code edit} change it, and stores the differences. If another caller
   * has changed the account in between, it begins again, so {@code edit} may run several times.
   */
  public Account update(String id, Consumer<Draft> edit) {
    return new Update(holdfast, id, edit).await();
  }

  /** As {@link #update}, without blocking. {@code edit} runs on another thread. */
  public CompletableFuture<Account> updateAsync(String id, Consumer<Draft> edit) {
    return new Update(holdfast, id, edit).handOver();
  }

  /** Deletes an account. It can be restored until it is purged. */
  public Account delete(String id) {
    return deleting(id).await();
  }

  /** As {@link #delete}, without blocking. */
  public CompletableFuture<Account> deleteAsync(String id) {
    return deleting(id).handOver();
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

  private Pending<Account> creating(String id, Consumer<Draft> fields) {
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
        .map(CreateAccountResponse::getAccount);
  }

  private Pending<Optional<Account>> getting(String id) {
    var request = GetAccountRequest.newBuilder().setName(holdfast.accountName(id)).build();
    return holdfast
        .start(AccountServiceGrpc.getGetAccountMethod(), request, true)
        .mapFound(GetAccountResponse::getAccount);
  }

  private Pending<Optional<Account>> lookingUp(String identifier) {
    var request =
        LookupAccountRequest.newBuilder()
            .setParent(holdfast.realmName())
            .setIdentifier(
                IdentifierReference.newBuilder().setKind(kindOf(identifier)).setValue(identifier))
            .build();
    return holdfast
        .start(AccountServiceGrpc.getLookupAccountMethod(), request, true)
        .mapFound(LookupAccountResponse::getAccount);
  }

  private Pending<Account> deleting(String id) {
    var request = DeleteAccountRequest.newBuilder().setName(holdfast.accountName(id)).build();
    return holdfast
        .start(AccountServiceGrpc.getDeleteAccountMethod(), request, false)
        .map(DeleteAccountResponse::getAccount);
  }
}
