package dev.holdfast;

import com.google.protobuf.ByteString;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.ItemCondition;
import dev.holdfast.v1.ItemIncrement;
import dev.holdfast.v1.ItemServiceGrpc;
import dev.holdfast.v1.ItemUpdate;
import dev.holdfast.v1.ItemWrite;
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

  private final Holdfast holdfast;

  /** What each account would get alone, by its ID. */
  private final Map<String, TransactRequest.Builder> parts = new LinkedHashMap<>();

  /** The account of each increment. */
  private final List<String> counted = new ArrayList<>();

  private final Set<String> updated = new HashSet<>();
  private boolean committed;

  Transaction(Holdfast holdfast) {
    this.holdfast = holdfast;
  }

  /** Stores a JSON text. */
  public Transaction put(Items items, String accountId, String key, String json) {
    return write(items, accountId, items.value(key).setJson(json));
  }

  /** Stores bytes. */
  public Transaction put(Items items, String accountId, String key, byte[] data) {
    return write(items, accountId, items.value(key).setData(ByteString.copyFrom(data)));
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

  /** Checks all conditions, and then makes all changes. */
  public Result commit() {
    return committing().await();
  }

  /** As {@link #commit}, without blocking. */
  public CompletableFuture<Result> commitAsync() {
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

  private Pending<Result> committing() {
    refuseIfCommitted();
    if (parts.isEmpty()) {
      throw new IllegalStateException("the transaction is empty");
    }
    var request =
        parts.size() == 1
            ? parts.values().iterator().next()
            : TransactRequest.newBuilder()
                .setParent(holdfast.realmName())
                .addAllParts(parts.values().stream().map(Transaction::asPart).toList());
    committed = true;
    return holdfast
        .start(ItemServiceGrpc.getTransactMethod(), request.build(), false)
        .map(this::result);
  }

  private static TransactionPart asPart(TransactRequest.Builder alone) {
    if (alone.getIdentifierChangesCount() > 0) {
      throw new IllegalArgumentException(
          "a transaction with several accounts cannot change identifiers");
    }
    var part =
        TransactionPart.newBuilder()
            .setName(alone.getName())
            .addAllConditions(alone.getConditionsList())
            .addAllWrites(alone.getWritesList())
            .setAccountEtag(alone.getAccountEtag())
            .putAllSetAttributes(alone.getSetAttributesMap())
            .addAllRemoveAttributes(alone.getRemoveAttributesList());
    if (alone.hasUpdateMask()) {
      part.setAccount(alone.getAccount()).setUpdateMask(alone.getUpdateMask());
    }
    return part.build();
  }

  private Result result(TransactResponse response) {
    Map<String, String> etags = new HashMap<>();
    Long[] counters = new Long[counted.size()];
    // The response has the sums account by account.
    var sums = response.getCountersList().iterator();
    var results = response.getPartsList().iterator();
    parts.forEach(
        (id, part) -> {
          String etag = parts.size() == 1 ? response.getItemEtag() : results.next().getItemEtag();
          if (part.getWritesCount() > 0) {
            etags.put(id, etag);
          }
          for (int at = 0; at < counters.length; at++) {
            if (counted.get(at).equals(id)) {
              counters[at] = sums.next();
            }
          }
        });
    return new Result(Map.copyOf(etags), List.of(counters));
  }
}
