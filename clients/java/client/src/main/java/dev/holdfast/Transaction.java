package dev.holdfast;

import com.google.protobuf.ByteString;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.ItemCondition;
import dev.holdfast.v1.ItemIncrement;
import dev.holdfast.v1.ItemServiceGrpc;
import dev.holdfast.v1.ItemUpdate;
import dev.holdfast.v1.ItemWrite;
import dev.holdfast.v1.NewAccount;
import dev.holdfast.v1.TransactRequest;
import dev.holdfast.v1.TransactResponse;
import dev.holdfast.v1.TransactionPart;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/**
 * Conditions and changes in up to 25 accounts, which take effect together or not at all. A write
 * has the expiry and the condition of its {@link Items}. One thread builds it, and commits it once.
 */
public final class Transaction {
  /**
   * What a transaction has done.
   *
   * @param itemEtags the etag of the written items, by the ID of their account
   * @param counters the sums, in the order of the calls of {@code increment}
   */
  public record Result(Map<String, String> itemEtags, List<Long> counters) {}

  /**
   * All that a {@link Result} has, and what the transaction has taken and created.
   *
   * @param taken the items in the order of the calls of {@code take}, without etag and expiry
   * @param created the account of {@code createAccount}
   */
  public record Returned(
      Map<String, String> itemEtags,
      List<Long> counters,
      List<Item> taken,
      Optional<Account> created) {
    private Result result() {
      return new Result(itemEtags, counters);
    }
  }

  /** Stands for the account that the transaction creates, if the cluster chooses its ID. */
  public static final String NEW_ACCOUNT = "#new";

  private final Holdfast holdfast;

  /** What each account would get alone, by its ID. */
  private final Map<String, TransactRequest.Builder> parts = new LinkedHashMap<>();

  /** The account of each increment. */
  private final List<String> counted = new ArrayList<>();

  /** The account of each take. */
  private final List<String> takenFrom = new ArrayList<>();

  /** The account to create, if any, by the ID that the steps use for it. */
  private final Map<String, NewAccount> created = new HashMap<>();

  private final Set<String> updated = new HashSet<>();
  private boolean committed;

  Transaction(Holdfast holdfast) {
    this.holdfast = holdfast;
  }

  /** Stores a JSON text. */
  public Transaction put(Items items, String accountId, String key, String json) {
    return write(items, accountId, items.newValue(key).setJson(json));
  }

  /** Stores bytes. */
  public Transaction put(Items items, String accountId, String key, byte[] data) {
    return write(items, accountId, items.newValue(key).setData(ByteString.copyFrom(data)));
  }

  /**
   * Changes the JSON text of an item that must exist. It keeps its expiry, unless the view has one.
   */
  public Transaction replace(Items items, String accountId, String key, String json) {
    return write(
        items, accountId, items.value(key).setUpdate(ItemUpdate.newBuilder().setJson(json)));
  }

  /** As {@link #replace(Items, String, String, String)}, with bytes. */
  public Transaction replace(Items items, String accountId, String key, byte[] data) {
    var update = ItemUpdate.newBuilder().setData(ByteString.copyFrom(data));
    return write(items, accountId, items.value(key).setUpdate(update));
  }

  /** Lets an item that must exist expire this long from now. */
  public Transaction touch(Items items, String accountId, String key, Duration ttl) {
    return write(
        items, accountId, items.expiringAfter(ttl).value(key).setUpdate(ItemUpdate.newBuilder()));
  }

  /** Deletes an item, if it exists. */
  public Transaction delete(Items items, String accountId, String key) {
    return write(items, accountId, items.deletion(key));
  }

  /** Deletes an item that must exist. {@link #commitReturning} returns it. */
  public Transaction take(Items items, String accountId, String key) {
    write(items, accountId, items.expiringAfter(null).value(key).setTake(true));
    takenFrom.add(accountId);
    return this;
  }

  /** Adds to a counter. An absent item counts as 0. */
  public Transaction increment(Items items, String accountId, String key, long delta) {
    return increment(items, accountId, key, delta, Long.MIN_VALUE, Long.MAX_VALUE);
  }

  /** Adds to a counter. A sum beyond these bounds fails the commit with COUNTER_OUT_OF_BOUNDS. */
  public Transaction increment(
      Items items, String accountId, String key, long delta, long minimum, long maximum) {
    var increment =
        ItemIncrement.newBuilder().setDelta(delta).setMinimum(minimum).setMaximum(maximum);
    write(items, accountId, items.value(key).setIncrement(increment));
    counted.add(accountId);
    return this;
  }

  /** Requires that an item exists. */
  public Transaction requireExists(Items items, String accountId, String key) {
    condition(items, accountId, key).setExists(true);
    return this;
  }

  /** Requires that an item does not exist. */
  public Transaction requireAbsent(Items items, String accountId, String key) {
    condition(items, accountId, key).setExists(false);
    return this;
  }

  /** Requires that an item exists with this etag. */
  public Transaction requireEtag(Items items, String accountId, String key, String etag) {
    condition(items, accountId, key).setEtag(etag);
    return this;
  }

  /** Requires that an item has this JSON text, byte for byte. */
  public Transaction requireValue(Items items, String accountId, String key, String json) {
    condition(items, accountId, key).setJson(json);
    return this;
  }

  /** Requires that an item has these bytes. */
  public Transaction requireValue(Items items, String accountId, String key, byte[] data) {
    condition(items, accountId, key).setData(ByteString.copyFrom(data));
    return this;
  }

  /** Requires that an account is active. */
  public Transaction requireActive(String accountId) {
    part(accountId).addConditionsBuilder().setAccountActive(true);
    return this;
  }

  /** Requires that an account is still as it was read. Its items and logins may have changed. */
  public Transaction requireUnchanged(Account read) {
    if (read.getEtag().isEmpty()
        || !read.getName().equals(holdfast.accountName(read.getAccountId()))) {
      throw new IllegalArgumentException(
          "the account must have been read with its etag from " + holdfast.realmName());
    }
    TransactRequest.Builder part = part(read.getAccountId());
    if (!part.getAccountEtag().isEmpty() && !part.getAccountEtag().equals(read.getEtag())) {
      throw new IllegalArgumentException("the transaction has another revision of this account");
    }
    part.setAccountEtag(read.getEtag());
    return this;
  }

  /**
   * Changes an account that is still as it was read. Its identifiers can change only if the
   * transaction has no other account.
   */
  public Transaction update(Account read, Consumer<Draft> edit) {
    requireUnchanged(read);
    if (!updated.add(read.getAccountId())) {
      throw new IllegalArgumentException("a transaction updates an account only once");
    }
    Draft draft = new Draft(read);
    edit.accept(draft);
    Optional.ofNullable(draft.differences()).ifPresent(part(read.getAccountId())::mergeFrom);
    return this;
  }

  /** Creates an account with a new ID. Other steps name it {@link #NEW_ACCOUNT}. */
  public Transaction createAccount(Consumer<Draft> fields) {
    return createAccount("", fields);
  }

  /** Creates an account with this ID. Its items can be written with no condition except absence. */
  public Transaction createAccount(String id, Consumer<Draft> fields) {
    if (!created.isEmpty()) {
      throw new IllegalArgumentException("a transaction creates only one account");
    }
    Draft draft = new Draft(Account.getDefaultInstance());
    fields.accept(draft);
    var account = Differences.creatable(draft.account().build());
    String named = id.isEmpty() ? NEW_ACCOUNT : id;
    part(named).clearName();
    created.put(named, NewAccount.newBuilder().setAccountId(id).setAccount(account).build());
    return this;
  }

  /** Checks all conditions, and then makes all changes. */
  public Result commit() {
    return committing().map(Returned::result).await();
  }

  /** As {@link #commit}, without blocking. */
  public CompletableFuture<Result> commitAsync() {
    return committing().map(Returned::result).handOver();
  }

  /** As {@link #commit}, and also returns the taken items and the new account. */
  public Returned commitReturning() {
    return committing().await();
  }

  /** As {@link #commitReturning}, without blocking. */
  public CompletableFuture<Returned> commitReturningAsync() {
    return committing().handOver();
  }

  private Transaction write(Items items, String accountId, ItemWrite.Builder write) {
    part(items, accountId).addAllConditions(items.conditions(write.getKey())).addWrites(write);
    return this;
  }

  private ItemCondition.Builder condition(Items items, String accountId, String key) {
    return part(items, accountId)
        .addConditionsBuilder()
        .setCollection(items.collection)
        .setKey(key);
  }

  private TransactRequest.Builder part(Items items, String accountId) {
    if (!items.holdfast.realmName().equals(holdfast.realmName())) {
      throw new IllegalArgumentException("the items must belong to " + holdfast.realmName());
    }
    return part(accountId);
  }

  private TransactRequest.Builder part(String accountId) {
    refuseIfCommitted();
    return parts.computeIfAbsent(
        accountId, id -> TransactRequest.newBuilder().setName(holdfast.accountName(id)));
  }

  /** A second commit would get a new request ID, and could take effect twice. */
  private void refuseIfCommitted() {
    if (committed) {
      throw new IllegalStateException(
          "the transaction was sent already; after an unknown outcome, call repeat on the"
              + " exception");
    }
  }

  private Pending<Returned> committing() {
    refuseIfCommitted();
    if (parts.isEmpty()) {
      throw new IllegalStateException("the transaction is empty");
    }
    var request =
        parts.size() == 1 && created.isEmpty()
            ? parts.values().iterator().next()
            : TransactRequest.newBuilder()
                .setParent(holdfast.realmName())
                .addAllParts(parts.keySet().stream().map(this::asPart).toList());
    committed = true;
    return holdfast
        .start(ItemServiceGrpc.getTransactMethod(), request.build(), false)
        .map(this::returned);
  }

  private TransactionPart asPart(String id) {
    TransactRequest.Builder alone = parts.get(id);
    if (alone.getIdentifierChangesCount() > 0) {
      throw new IllegalArgumentException(
          "a transaction with several accounts or the realm's items cannot change identifiers");
    }
    var conditions = new ArrayList<>(alone.getConditionsList());
    if (created.containsKey(id)) {
      // A new account has no items, and a node refuses conditions for it.
      conditions.removeIf(condition -> condition.hasExists() && !condition.getExists());
    }
    var part =
        TransactionPart.newBuilder()
            .setName(alone.getName())
            .addAllConditions(conditions)
            .addAllWrites(alone.getWritesList())
            .setAccountEtag(alone.getAccountEtag())
            .putAllSetAttributes(alone.getSetAttributesMap())
            .addAllRemoveAttributes(alone.getRemoveAttributesList())
            .addAllLiftRestrictions(alone.getLiftRestrictionsList());
    if (alone.hasUpdateMask()) {
      part.setAccount(alone.getAccount()).setUpdateMask(alone.getUpdateMask());
    }
    Optional.ofNullable(created.get(id)).ifPresent(part::setNewAccount);
    return part.build();
  }

  private Returned returned(TransactResponse response) {
    Map<String, String> etags = new HashMap<>();
    var results = response.getPartsList().iterator();
    parts.forEach(
        (id, part) -> {
          String etag = results.hasNext() ? results.next().getItemEtag() : response.getItemEtag();
          if (part.getWritesCount() > 0) {
            etags.put(id.equals(NEW_ACCOUNT) ? response.getAccount().getAccountId() : id, etag);
          }
        });
    return new Returned(
        Map.copyOf(etags),
        inOrderOf(counted, response.getCountersList()),
        inOrderOf(takenFrom, response.getTakenList().stream().map(Item::new).toList()),
        created.isEmpty() ? Optional.empty() : Optional.of(response.getAccount()));
  }

  /** A response has its results account by account. {@code steps} has the account of each step. */
  private <T> List<T> inOrderOf(List<String> steps, List<T> results) {
    List<T> ordered = new ArrayList<>(results);
    var remaining = results.iterator();
    for (String id : parts.keySet()) {
      for (int at = 0; at < steps.size(); at++) {
        if (steps.get(at).equals(id)) {
          ordered.set(at, remaining.next());
        }
      }
    }
    return List.copyOf(ordered);
  }
}
