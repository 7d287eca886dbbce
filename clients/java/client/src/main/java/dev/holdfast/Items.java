package dev.holdfast;

import com.google.protobuf.ByteString;
import dev.holdfast.v1.GetItemRequest;
import dev.holdfast.v1.IncrementItemRequest;
import dev.holdfast.v1.IncrementItemResponse;
import dev.holdfast.v1.ItemServiceGrpc;
import dev.holdfast.v1.ItemWrite;
import dev.holdfast.v1.ListItemsRequest;
import dev.holdfast.v1.ListItemsResponse;
import dev.holdfast.v1.TakeItemRequest;
import dev.holdfast.v1.TransactRequest;
import dev.holdfast.v1.TransactResponse;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;

/**
 * The items of one collection. A value is a JSON text, as any JSON library writes it, or bytes.
 * Conditions and transactions need {@link Holdfast#call} with {@code Transact}.
 */
public final class Items {
  private final Holdfast holdfast;
  private final String collection;
  private final Duration ttl;

  Items(Holdfast holdfast, String collection) {
    this(holdfast, collection, null);
  }

  private Items(Holdfast holdfast, String collection, Duration ttl) {
    this.holdfast = holdfast;
    this.collection = collection;
    this.ttl = ttl;
  }

  /** The same collection, in which puts and new counters expire after this time. */
  public Items expiringAfter(Duration time) {
    return new Items(holdfast, collection, time);
  }

  /** The item. Empty if it or its account does not exist. */
  public Optional<Item> get(String accountId, String key) {
    return getting(accountId, key).await();
  }

  /** As {@link #get}, without blocking. */
  public CompletableFuture<Optional<Item>> getAsync(String accountId, String key) {
    return getting(accountId, key).handOver();
  }

  /** Stores a JSON text, and returns the item's etag. */
  public String put(String accountId, String key, String json) {
    return writing(accountId, value(key).setJson(json)).await();
  }

  /** Stores bytes, and returns the item's etag. */
  public String put(String accountId, String key, byte[] data) {
    return writing(accountId, value(key).setData(ByteString.copyFrom(data))).await();
  }

  /** As {@link #put(String, String, String)}, without blocking. */
  public CompletableFuture<String> putAsync(String accountId, String key, String json) {
    return writing(accountId, value(key).setJson(json)).handOver();
  }

  /** As {@link #put(String, String, byte[])}, without blocking. */
  public CompletableFuture<String> putAsync(String accountId, String key, byte[] data) {
    return writing(accountId, value(key).setData(ByteString.copyFrom(data))).handOver();
  }

  /** Deletes the item, if it exists. */
  public void delete(String accountId, String key) {
    deleting(accountId, key).await();
  }

  /** As {@link #delete}, without blocking. */
  public CompletableFuture<Void> deleteAsync(String accountId, String key) {
    return deleting(accountId, key).handOver();
  }

  /** Returns the item and deletes it, so that only one caller gets it. */
  public Optional<Item> take(String accountId, String key) {
    return taking(accountId, key).await();
  }

  /** As {@link #take}, without blocking. */
  public CompletableFuture<Optional<Item>> takeAsync(String accountId, String key) {
    return taking(accountId, key).handOver();
  }

  /** Adds to a counter, and returns its new value. An absent item counts as 0. */
  public long increment(String accountId, String key, long delta) {
    return incrementing(accountId, key, delta).await();
  }

  /** As {@link #increment}, without blocking. */
  public CompletableFuture<Long> incrementAsync(String accountId, String key, long delta) {
    return incrementing(accountId, key, delta).handOver();
  }

  /** The items of an account whose keys have this prefix, sorted by key. */
  public Stream<Item> list(String accountId, String prefix) {
    var request =
        ListItemsRequest.newBuilder()
            .setParent(parent(accountId))
            .setPrefix(prefix)
            .setPageSize(1_000)
            .build();
    return holdfast
        .list(ItemServiceGrpc.getListItemsMethod(), request, ListItemsResponse::getItemsList)
        .map(Item::new);
  }

  private Pending<Optional<Item>> getting(String accountId, String key) {
    var request = GetItemRequest.newBuilder().setName(name(accountId, key)).build();
    return holdfast
        .start(ItemServiceGrpc.getGetItemMethod(), request, true)
        .mapFound(found -> new Item(found.getItem()));
  }

  private Pending<Optional<Item>> taking(String accountId, String key) {
    var request = TakeItemRequest.newBuilder().setName(name(accountId, key)).build();
    return holdfast
        .start(ItemServiceGrpc.getTakeItemMethod(), request, true)
        .mapFound(found -> new Item(found.getItem()));
  }

  private Pending<Long> incrementing(String accountId, String key, long delta) {
    var request = IncrementItemRequest.newBuilder().setName(name(accountId, key)).setDelta(delta);
    if (ttl != null) {
      request.setTtl(Values.duration(ttl));
    }
    return holdfast
        .start(ItemServiceGrpc.getIncrementItemMethod(), request.build(), false)
        .map(IncrementItemResponse::getValue);
  }

  private Pending<Void> deleting(String accountId, String key) {
    return writing(accountId, ItemWrite.newBuilder().setKey(key).setDelete(true))
        .map(etag -> null);
  }

  /** Writes are transactions, because only those can be gathered into batches. */
  private Pending<String> writing(String accountId, ItemWrite.Builder write) {
    var request =
        TransactRequest.newBuilder()
            .setName(holdfast.accountName(accountId))
            .addWrites(write.setCollection(collection));
    return holdfast
        .start(ItemServiceGrpc.getTransactMethod(), request.build(), false)
        .map(TransactResponse::getItemEtag);
  }

  private ItemWrite.Builder value(String key) {
    ItemWrite.Builder write = ItemWrite.newBuilder().setKey(key);
    return ttl == null ? write : write.setTtl(Values.duration(ttl));
  }

  private String parent(String accountId) {
    return holdfast.accountName(accountId) + "/collections/" + collection;
  }

  private String name(String accountId, String key) {
    return parent(accountId) + "/items/" + key;
  }
}
