package dev.holdfast;

import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.AddRestrictionRequest;
import dev.holdfast.v1.AddRestrictionResponse;
import dev.holdfast.v1.CreateAccountRequest;
import dev.holdfast.v1.CreateAccountResponse;
import dev.holdfast.v1.DeleteAccountRequest;
import dev.holdfast.v1.DeleteAccountResponse;
import dev.holdfast.v1.GetAccountRequest;
import dev.holdfast.v1.GetAccountResponse;
import dev.holdfast.v1.IdentifierKind;
import dev.holdfast.v1.IdentifierReference;
import dev.holdfast.v1.ItemServiceGrpc;
import dev.holdfast.v1.LifecycleServiceGrpc;
import dev.holdfast.v1.ListAccountsRequest;
import dev.holdfast.v1.ListAccountsResponse;
import dev.holdfast.v1.LookupAccountRequest;
import dev.holdfast.v1.LookupAccountResponse;
import dev.holdfast.v1.MergeAccountsRequest;
import dev.holdfast.v1.MergeAccountsResponse;
import dev.holdfast.v1.RemoveRestrictionRequest;
import dev.holdfast.v1.RemoveRestrictionResponse;
import dev.holdfast.v1.SecureAccountResponse;
import dev.holdfast.v1.TransactRequest;
import dev.holdfast.v1.TransactResponse;
import dev.holdfast.v1.UndeleteAccountRequest;
import dev.holdfast.v1.UndeleteAccountResponse;
import dev.holdfast.v1.UpdateAccountRequest;
import dev.holdfast.v1.UpdateAccountResponse;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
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

  /**
   * The account that has this email address, user name or phone number, in any spelling. Empty if
   * there is none, or if the text is malformed.
   */
  public Optional<Account> lookup(String identifier) {
    return lookingUp(reference(identifier)).await();
  }

  /** As {@link #lookup}, without blocking. */
  public CompletableFuture<Optional<Account>> lookupAsync(String identifier) {
    return lookingUp(reference(identifier)).handOver();
  }

  /** The account that is linked to this subject of an identity provider. */
  public Optional<Account> lookupExternal(String issuer, String subject) {
    return lookingUp(external(issuer, subject)).await();
  }

  /** As {@link #lookupExternal}, without blocking. */
  public CompletableFuture<Optional<Account>> lookupExternalAsync(String issuer, String subject) {
    return lookingUp(external(issuer, subject)).handOver();
  }

  /**
   * Reads the account, lets {@code edit} change it, and stores the differences. If another caller
   * has changed the account in between, it begins again, so {@code edit} may run several times.
   */
  public Account update(String id, Consumer<Draft> edit) {
    return updating(id, edit).await();
  }

  /** As {@link #update}, without blocking. {@code edit} runs on another thread. */
  public CompletableFuture<Account> updateAsync(String id, Consumer<Draft> edit) {
    return updating(id, edit).handOver();
  }

  /** Deletes an account. It can be restored until it is purged. */
  public Account delete(String id) {
    return deleting(id).await();
  }

  /** As {@link #delete}, without blocking. */
  public CompletableFuture<Account> deleteAsync(String id) {
    return deleting(id).handOver();
  }

  /** Restores a deleted account that has not been purged. */
  public Account undelete(String id) {
    return undeleting(id).await();
  }

  /** As {@link #undelete}, without blocking. */
  public CompletableFuture<Account> undeleteAsync(String id) {
    return undeleting(id).handOver();
  }

  /** Suspends an account for a reason such as {@code fraud}. */
  public Account restrict(String id, String code) {
    return restricting(restriction(id, code)).await();
  }

  /** As {@link #restrict(String, String)}, without blocking. */
  public CompletableFuture<Account> restrictAsync(String id, String code) {
    return restricting(restriction(id, code)).handOver();
  }

  /** Suspends an account for a while. This never shortens a restriction that it has. */
  public Account restrict(String id, String code, Duration length) {
    return restricting(restriction(id, code, length)).await();
  }

  /** As {@link #restrict(String, String, Duration)}, without blocking. */
  public CompletableFuture<Account> restrictAsync(String id, String code, Duration length) {
    return restricting(restriction(id, code, length)).handOver();
  }

  /** As {@link #restrict(String, String, Duration)}, even if that ends the restriction sooner. */
  public Account shorten(String id, String code, Duration length) {
    return restricting(restriction(id, code, length).setShorten(true)).await();
  }

  /** As {@link #shorten}, without blocking. */
  public CompletableFuture<Account> shortenAsync(String id, String code, Duration length) {
    return restricting(restriction(id, code, length).setShorten(true)).handOver();
  }

  /** Ends a restriction. The account is active again if it has no other. */
  public Account unrestrict(String id, String code) {
    return unrestricting(id, code).await();
  }

  /** As {@link #unrestrict}, without blocking. */
  public CompletableFuture<Account> unrestrictAsync(String id, String code) {
    return unrestricting(id, code).handOver();
  }

  /**
   * Takes an account back from an intruder, as one change. It ends sessions and codes, revokes all
   * credentials, and removes the identifiers that were added since the takeover. Remove the
   * restriction {@code takeover} once the owner controls the mailbox.
   */
  public Account secure(String id, Takeover takeover) {
    return securing(id, takeover).await();
  }

  /** As {@link #secure}, without blocking. */
  public CompletableFuture<Account> secureAsync(String id, Takeover takeover) {
    return securing(id, takeover).handOver();
  }

  /**
   * Merges another account into the survivor, and returns the survivor. It fails with
   * MERGE_CONFLICT if both have a value for one attribute or item.
   */
  public Account merge(String survivorId, String otherId) {
    return merging(survivorId, otherId, false).await();
  }

  /** As {@link #merge}, without blocking. */
  public CompletableFuture<Account> mergeAsync(String survivorId, String otherId) {
    return merging(survivorId, otherId, false).handOver();
  }

  /** As {@link #merge}, but the survivor's value stays where both have one. */
  public Account mergeKeepingSurvivorValues(String survivorId, String otherId) {
    return merging(survivorId, otherId, true).await();
  }

  /** As {@link #mergeKeepingSurvivorValues}, without blocking. */
  public CompletableFuture<Account> mergeKeepingSurvivorValuesAsync(
      String survivorId, String otherId) {
    return merging(survivorId, otherId, true).handOver();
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

  static IdentifierReference reference(String typed) {
    return IdentifierReference.newBuilder().setKind(kindOf(typed)).setValue(typed).build();
  }

  /** The ID in the name of an account. Null for an empty name. */
  static String idIn(String name) {
    return name.isEmpty() ? null : name.substring(name.lastIndexOf('/') + 1);
  }

  static IdentifierReference external(String issuer, String subject) {
    return IdentifierReference.newBuilder()
        .setKind(IdentifierKind.IDENTIFIER_KIND_EXTERNAL)
        .setIssuer(issuer)
        .setValue(subject)
        .build();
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

  private Pending<Optional<Account>> lookingUp(IdentifierReference identifier) {
    var request =
        LookupAccountRequest.newBuilder()
            .setParent(holdfast.realmName())
            .setIdentifier(identifier)
            .build();
    return holdfast
        .start(AccountServiceGrpc.getLookupAccountMethod(), request, true)
        .absentIfInvalid("identifier.value")
        .mapFound(LookupAccountResponse::getAccount);
  }

  private Update<Account, Account> updating(String id, Consumer<Draft> edit) {
    var get = GetAccountRequest.newBuilder().setName(holdfast.accountName(id)).build();
    return new Update<>(
        holdfast,
        Set.of("ETAG_MISMATCH"),
        client ->
            client
                .start(AccountServiceGrpc.getGetAccountMethod(), get, false)
                .map(GetAccountResponse::getAccount),
        (client, read) -> {
          Draft draft = new Draft(read);
          edit.accept(draft);
          return storing(client.get(), read, draft.differences());
        });
  }

  private static Pending<Account> storing(Holdfast client, Account read, TransactRequest change) {
    if (change == null) {
      return client.pending(CompletableFuture.completedFuture(read));
    }
    if (change.getIdentifierChangesCount() > 0) {
      return client
          .start(ItemServiceGrpc.getTransactMethod(), change, false)
          .map(TransactResponse::getAccount);
    }
    var request =
        UpdateAccountRequest.newBuilder()
            .setEtag(read.getEtag())
            .setAccount(change.getAccount().toBuilder().setName(read.getName()))
            .setUpdateMask(change.getUpdateMask())
            .putAllSetAttributes(change.getSetAttributesMap())
            .addAllRemoveAttributes(change.getRemoveAttributesList())
            .addAllLiftRestrictions(change.getLiftRestrictionsList())
            .build();
    return client
        .start(AccountServiceGrpc.getUpdateAccountMethod(), request, false)
        .map(UpdateAccountResponse::getAccount);
  }

  private AddRestrictionRequest.Builder restriction(String id, String code) {
    return AddRestrictionRequest.newBuilder().setName(holdfast.accountName(id)).setCode(code);
  }

  private AddRestrictionRequest.Builder restriction(String id, String code, Duration length) {
    return restriction(id, code).setDuration(Values.duration(Objects.requireNonNull(length)));
  }

  private Pending<Account> restricting(AddRestrictionRequest.Builder request) {
    return holdfast
        .start(LifecycleServiceGrpc.getAddRestrictionMethod(), request.build(), false)
        .map(AddRestrictionResponse::getAccount);
  }

  private Pending<Account> securing(String id, Takeover takeover) {
    var request = takeover.request.toBuilder().setName(holdfast.accountName(id));
    return holdfast
        .start(LifecycleServiceGrpc.getSecureAccountMethod(), request.build(), false)
        .map(SecureAccountResponse::getAccount);
  }

  private Pending<Account> merging(String survivorId, String otherId, boolean keepSurvivorValues) {
    var request =
        MergeAccountsRequest.newBuilder()
            .setName(holdfast.accountName(survivorId))
            .setMergedAccount(holdfast.accountName(otherId))
            .setKeepSurvivorValues(keepSurvivorValues);
    return holdfast
        .start(LifecycleServiceGrpc.getMergeAccountsMethod(), request.build(), false)
        .map(MergeAccountsResponse::getAccount);
  }

  private Pending<Account> unrestricting(String id, String code) {
    var request =
        RemoveRestrictionRequest.newBuilder().setName(holdfast.accountName(id)).setCode(code);
    return holdfast
        .start(LifecycleServiceGrpc.getRemoveRestrictionMethod(), request.build(), false)
        .map(RemoveRestrictionResponse::getAccount);
  }

  private Pending<Account> undeleting(String id) {
    var request = UndeleteAccountRequest.newBuilder().setName(holdfast.accountName(id)).build();
    return holdfast
        .start(AccountServiceGrpc.getUndeleteAccountMethod(), request, false)
        .map(UndeleteAccountResponse::getAccount);
  }

  private Pending<Account> deleting(String id) {
    var request = DeleteAccountRequest.newBuilder().setName(holdfast.accountName(id)).build();
    return holdfast
        .start(AccountServiceGrpc.getDeleteAccountMethod(), request, false)
        .map(DeleteAccountResponse::getAccount);
  }
}
