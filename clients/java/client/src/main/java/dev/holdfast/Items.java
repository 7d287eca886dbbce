package dev.holdfast;

import com.google.protobuf.ByteString;
import com.google.protobuf.Message;
import dev.holdfast.v1.DeleteCollectionRequest;
import dev.holdfast.v1.DeleteItemRequest;
import dev.holdfast.v1.GetCollectionRequest;
import dev.holdfast.v1.GetItemRequest;
import dev.holdfast.v1.IncrementItemRequest;
import dev.holdfast.v1.IncrementItemResponse;
import dev.holdfast.v1.ItemCondition;
import dev.holdfast.v1.ItemIncrement;
import dev.holdfast.v1.ItemServiceGrpc;
import dev.holdfast.v1.ItemWrite;
import dev.holdfast.v1.LoginSession;
import dev.holdfast.v1.LookupItemRequest;
import dev.holdfast.v1.TakeItemRequest;
import dev.holdfast.v1.TakeItemResponse;
import dev.holdfast.v1.TransactRequest;
import dev.holdfast.v1.TransactResponse;
import dev.holdfast.v1.UpdateItemRequest;
import dev.holdfast.v1.UpdateItemResponse;
import io.grpc.MethodDescriptor;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;

/**
 * The items of one collection. A value is a JSON text, as any JSON library writes it, or bytes.
 * Views of the collection add an expiry or a condition to its writes. A write that cannot check the
 * condition throws an {@link IllegalStateException}.
 */
public final class Items {
  /**
   * Stands for the account that has the key, if the collection has unique keys. A put, {@code
   * clear} and a transaction need the account's ID.
   */
  public static final String ANY_ACCOUNT = "-";

  /** Takes the place of the account in all calls, if the collection belongs to the realm. */
  public static final String NO_ACCOUNT = "-";

  private static final int KEY_BYTES_MAX = 512;

  final Holdfast holdfast;
  final String collection;

  /** Has only the expiry of this view. */
  private final ItemWrite expiry;

  /** Has only what is expected. Null without a condition. */
  private final ItemCondition condition;

  /** Has only the session stamp, its waiver, and whether it is for a login. */
  private final ItemWrite stamp;

  Items(Holdfast holdfast, String collection) {
    this(
        holdfast, collection, ItemWrite.getDefaultInstance(), null, ItemWrite.getDefaultInstance());
  }

  private Items(
      Holdfast holdfast,
      String collection,
      ItemWrite expiry,
      ItemCondition condition,
      ItemWrite stamp) {
    this.holdfast = holdfast;
    this.collection = collection;
    this.expiry = expiry;
    this.condition = condition;
    this.stamp = stamp;
  }

  /** The same collection, in which written values and new counters expire after this time. */
  public Items expiringAfter(Duration time) {
    ItemWrite.Builder after = ItemWrite.newBuilder();
    if (time != null) {
      after.setTtl(Values.duration(time));
    }
    return new Items(holdfast, collection, after.build(), condition, stamp);
  }

  /** The same collection, in which written values and new counters expire at this time. */
  public Items expiringAt(Instant time) {
    ItemWrite at = ItemWrite.newBuilder().setExpireTime(Values.timestamp(time)).build();
    return new Items(holdfast, collection, at, condition, stamp);
  }

  /** The same collection, in which a put fails with ITEM_EXISTS instead of replacing an item. */
  public Items ifAbsent() {
    return new Items(
        holdfast, collection, expiry, ItemCondition.newBuilder().setExists(false).build(), stamp);
  }

  /** The same collection, in which a write needs an item with this etag. */
  public Items ifMatch(String etag) {
    // Some methods would take an empty etag for no condition.
    if (etag.isEmpty()) {
      throw new IllegalArgumentException("an etag must not be empty");
    }
    return new Items(
        holdfast, collection, expiry, ItemCondition.newBuilder().setEtag(etag).build(), stamp);
  }

  /**
   * The same collection, whose puts and logins pass a {@link LoginRecord#sessionStamp}. A new
   * session needs it.
   */
  public Items withSessionStamp(String sessionStamp) {
    var stamped = stamp.toBuilder().setSessionStamp(sessionStamp).build();
    return new Items(holdfast, collection, expiry, condition, stamped);
  }

  /**
   * The same collection, whose puts with a stamp count as logins. Only those evict a session, or
   * are evicted.
   */
  public Items asLogin() {
    var login = stamp.toBuilder().setIsLogin(true).build();
    return new Items(holdfast, collection, expiry, condition, login);
  }

  /**
   * The same collection, whose puts with a stamp need no second factor, for a reason like {@code
   * trusted_device}. Without one, they fail if the account requires a second factor.
   */
  public Items waivingSecondFactor(String why) {
    var waived = stamp.toBuilder().setSecondFactorWaiver(why).build();
    return new Items(holdfast, collection, expiry, condition, waived);
  }

  /** The rules of the collection. */
  public dev.holdfast.v1.Collection rules() {
    var request =
        GetCollectionRequest.newBuilder().setParent(holdfast.realmName()).setCollection(collection);
    return holdfast.call(ItemServiceGrpc.getGetCollectionMethod(), request.build()).getCollection();
  }

  /** The item. Empty if it or its account does not exist. */
  public Optional<Item> get(String accountId, String key) {
    return getting(accountId, key).await();
  }

  /** As {@link #get}, without blocking. */
  public CompletableFuture<Optional<Item>> getAsync(String accountId, String key) {
    return getting(accountId, key).handOver();
  }

  /** Finds an item by its unique key alone. Empty if its account is banned or deleted. */
  public Optional<OwnedItem> lookup(String key) {
    return lookingUp(key, false).await();
  }

  /** As {@link #lookup}, without blocking. */
  public CompletableFuture<Optional<OwnedItem>> lookupAsync(String key) {
    return lookingUp(key, false).handOver();
  }

  /** As {@link #lookup}, but also finds the item of a banned or deleted account. */
  public Optional<OwnedItem> lookupIncludingInactive(String key) {
    return lookingUp(key, true).await();
  }

  /** As {@link #lookupIncludingInactive}, without blocking. */
  public CompletableFuture<Optional<OwnedItem>> lookupIncludingInactiveAsync(String key) {
    return lookingUp(key, true).handOver();
  }

  /** Stores a JSON text, and returns the item's etag. */
  public String put(String accountId, String key, String json) {
    return writing(accountId, newValue(key).setJson(json)).await();
  }

  /** Stores bytes, and returns the item's etag. */
  public String put(String accountId, String key, byte[] data) {
    return writing(accountId, newValue(key).setData(ByteString.copyFrom(data))).await();
  }

  /** As {@link #put(String, String, String)}, without blocking. */
  public CompletableFuture<String> putAsync(String accountId, String key, String json) {
    return writing(accountId, newValue(key).setJson(json)).handOver();
  }

  /** As {@link #put(String, String, byte[])}, without blocking. */
  public CompletableFuture<String> putAsync(String accountId, String key, byte[] data) {
    return writing(accountId, newValue(key).setData(ByteString.copyFrom(data))).handOver();
  }

  /**
   * Changes the JSON text of an item, and keeps its expiry unless this view has one. Returns the
   * new etag, or nothing if the item is gone. So a late save does not bring back a session.
   */
  public Optional<String> replace(String accountId, String key, String json) {
    return replacing(change(accountId, key).setJson(json)).await();
  }

  /** As {@link #replace(String, String, String)}, without blocking. */
  public CompletableFuture<Optional<String>> replaceAsync(
      String accountId, String key, String json) {
    return replacing(change(accountId, key).setJson(json)).handOver();
  }

  /** As {@link #replace(String, String, String)}, with bytes. */
  public Optional<String> replace(String accountId, String key, byte[] data) {
    return replacing(change(accountId, key).setData(ByteString.copyFrom(data))).await();
  }

  /** As {@link #replace(String, String, byte[])}, without blocking. */
  public CompletableFuture<Optional<String>> replaceAsync(
      String accountId, String key, byte[] data) {
    return replacing(change(accountId, key).setData(ByteString.copyFrom(data))).handOver();
  }

  /** Lets an item expire this long from now. Returns its new etag, or nothing if it is gone. */
  public Optional<String> touch(String accountId, String key, Duration ttl) {
    return replacing(expiringAfter(ttl).change(accountId, key)).await();
  }

  /** As {@link #touch}, without blocking. */
  public CompletableFuture<Optional<String>> touchAsync(
      String accountId, String key, Duration ttl) {
    return replacing(expiringAfter(ttl).change(accountId, key)).handOver();
  }

  /** Keeps an item from expiring. Returns its new etag, or nothing if it is gone. */
  public Optional<String> removeExpiry(String accountId, String key) {
    return replacing(expiringAfter(null).change(accountId, key).setRemoveExpiry(true)).await();
  }

  /** As {@link #removeExpiry}, without blocking. */
  public CompletableFuture<Optional<String>> removeExpiryAsync(String accountId, String key) {
    return replacing(expiringAfter(null).change(accountId, key).setRemoveExpiry(true)).handOver();
  }

  /**
   * Reads a JSON text, and replaces it with what {@code edit} returns. After a conflict it begins
   * again, so {@code edit} may run several times. Returns the stored text, or nothing if the item
   * is gone.
   */
  public Optional<String> update(String accountId, String key, UnaryOperator<String> edit) {
    return updating(accountId, key, edit).await();
  }

  /** As {@link #update}, without blocking. */
  public CompletableFuture<Optional<String>> updateAsync(
      String accountId, String key, UnaryOperator<String> edit) {
    return updating(accountId, key, edit).handOver();
  }

  /** Deletes at once all items that an account, or the realm, has in this collection. */
  public void clear(String accountId) {
    clearing(accountId).await();
  }

  /** As {@link #clear}, without blocking. */
  public CompletableFuture<Void> clearAsync(String accountId) {
    return clearing(accountId).handOver();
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
    return taking(accountId, key).mapFound(taken -> new Item(taken.getItem())).await();
  }

  /** As {@link #take(String, String)}, without blocking. */
  public CompletableFuture<Optional<Item>> takeAsync(String accountId, String key) {
    return taking(accountId, key).mapFound(taken -> new Item(taken.getItem())).handOver();
  }

  /** Takes an item by its unique key alone, such as a refresh token. */
  public Optional<OwnedItem> take(String key) {
    return taking(ANY_ACCOUNT, key).mapFound(Items::owned).await();
  }

  /** As {@link #take(String)}, without blocking. */
  public CompletableFuture<Optional<OwnedItem>> takeAsync(String key) {
    return taking(ANY_ACCOUNT, key).mapFound(Items::owned).handOver();
  }

  /** Adds to a counter, and returns its new value. An absent item counts as 0. */
  public long increment(String accountId, String key, long delta) {
    return increment(accountId, key, delta, Long.MIN_VALUE, Long.MAX_VALUE);
  }

  /** Adds to a counter. A sum beyond these bounds fails with COUNTER_OUT_OF_BOUNDS. */
  public long increment(String accountId, String key, long delta, long minimum, long maximum) {
    return incrementing(accountId, key, delta, minimum, maximum).await();
  }

  /** As {@link #increment(String, String, long)}, without blocking. */
  public CompletableFuture<Long> incrementAsync(String accountId, String key, long delta) {
    return incrementAsync(accountId, key, delta, Long.MIN_VALUE, Long.MAX_VALUE);
  }

  /** As {@link #increment(String, String, long, long, long)}, without blocking. */
  public CompletableFuture<Long> incrementAsync(
      String accountId, String key, long delta, long minimum, long maximum) {
    return incrementing(accountId, key, delta, minimum, maximum).handOver();
  }

  /** The items of an account whose keys have this prefix, sorted by key. */
  public Stream<Item> list(String accountId, String prefix) {
    return list(accountId, Listing.all().prefix(prefix));
  }

  /** The items of an account, in the range and the order of the listing. */
  public Stream<Item> list(String accountId, Listing listing) {
    return holdfast.list(
        ItemServiceGrpc.getListItemsMethod(),
        listing.request(parent(accountId)),
        page -> page.getItemsList().stream().map(Item::new).toList());
  }

  /** A write with the expiry of this view. */
  ItemWrite.Builder value(String key) {
    return expiry.toBuilder().setCollection(collection).setKey(key);
  }

  /** Only a put may have the stamp. */
  ItemWrite.Builder newValue(String key) {
    return value(key).mergeFrom(stamp);
  }

  /** Empty if the second factor is not waived. */
  String waiver() {
    return stamp.getSecondFactorWaiver();
  }

  /** A login's session with the expiry of this view. */
  LoginSession.Builder session(String key) {
    if (condition != null) {
      throw new IllegalStateException("the session of a login takes no condition");
    }
    var session = LoginSession.newBuilder().setCollection(collection).setKey(key);
    session.setSessionStamp(stamp.getSessionStamp());
    if (expiry.hasTtl()) {
      session.setTtl(expiry.getTtl());
    } else if (expiry.hasExpireTime()) {
      session.setExpireTime(expiry.getExpireTime());
    }
    return session;
  }

  ItemWrite.Builder deletion(String key) {
    return ItemWrite.newBuilder().setCollection(collection).setKey(key).setDelete(true);
  }

  /** The condition of this view, or none. */
  List<ItemCondition> conditions(String key) {
    return condition == null
        ? List.of()
        : List.of(condition.toBuilder().setCollection(collection).setKey(key).build());
  }

  /** A key without an account may come from a link, so an empty or overlong one finds nothing. */
  private <Q extends Message, R extends Message> Pending<R> finding(
      MethodDescriptor<Q, R> method, Q request, String name) {
    Pending<R> found = holdfast.start(method, request, true);
    String beforeKey = name(ANY_ACCOUNT, "");
    if (!name.startsWith(beforeKey)) {
      return found;
    }
    int bytes = ByteString.copyFromUtf8(name.substring(beforeKey.length())).size();
    return bytes == 0 || bytes > KEY_BYTES_MAX ? found.absentIfInvalid("name") : found;
  }

  private Pending<Optional<Item>> getting(String accountId, String key) {
    var request = GetItemRequest.newBuilder().setName(name(accountId, key)).build();
    return finding(ItemServiceGrpc.getGetItemMethod(), request, request.getName())
        .mapFound(found -> new Item(found.getItem()));
  }

  private Pending<Optional<OwnedItem>> lookingUp(String key, boolean includeInactive) {
    var request =
        LookupItemRequest.newBuilder()
            .setParent(holdfast.realmName())
            .setCollection(collection)
            .setKey(key)
            .setIncludeInactive(includeInactive);
    return holdfast
        .start(ItemServiceGrpc.getLookupItemMethod(), request.build(), true)
        .absentIfInvalid("key")
        .mapFound(
            found ->
                new OwnedItem(
                    found.getAccountId(), found.getAccountState(), new Item(found.getItem())));
  }

  private Pending<TakeItemResponse> taking(String accountId, String key) {
    refuseCondition("take");
    var request = TakeItemRequest.newBuilder().setName(name(accountId, key)).build();
    return finding(ItemServiceGrpc.getTakeItemMethod(), request, request.getName());
  }

  private static OwnedItem owned(TakeItemResponse taken) {
    return new OwnedItem(taken.getAccountId(), taken.getAccountState(), new Item(taken.getItem()));
  }

  private Pending<Long> incrementing(
      String accountId, String key, long delta, long minimum, long maximum) {
    refuseCondition("increment");
    var request = IncrementItemRequest.newBuilder().setName(name(accountId, key));
    request.setIncrement(
        ItemIncrement.newBuilder().setDelta(delta).setMinimum(minimum).setMaximum(maximum));
    if (expiry.hasTtl()) {
      request.setTtl(expiry.getTtl());
    } else if (expiry.hasExpireTime()) {
      request.setExpireTime(expiry.getExpireTime());
    }
    return holdfast
        .start(ItemServiceGrpc.getIncrementItemMethod(), request.build(), false)
        .map(IncrementItemResponse::getValue);
  }

  UpdateItemRequest.Builder change(String accountId, String key) {
    var request = UpdateItemRequest.newBuilder().setName(name(accountId, key)).setEtag(etag());
    if (expiry.hasTtl()) {
      request.setTtl(expiry.getTtl());
    } else if (expiry.hasExpireTime()) {
      request.setExpireTime(expiry.getExpireTime());
    }
    return request;
  }

  Pending<Optional<String>> replacing(UpdateItemRequest.Builder request) {
    return finding(ItemServiceGrpc.getUpdateItemMethod(), request.build(), request.getName())
        .mapFound(UpdateItemResponse::getEtag);
  }

  private Update<Optional<Item>, Optional<String>> updating(
      String accountId, String key, UnaryOperator<String> edit) {
    refuseCondition("update");
    return new Update<>(
        holdfast,
        Set.of("ETAG_MISMATCH"),
        client -> client.items(collection).getting(accountId, key),
        (client, read) -> {
          if (read.isEmpty()) {
            return holdfast.pending(CompletableFuture.completedFuture(Optional.empty()));
          }
          Item item = read.get();
          String json = edit.apply(item.json());
          // A unique key may have moved to another account, and have the same etag there.
          var request = change(item.accountId(), key).setEtag(item.etag()).setJson(json);
          return client
              .get()
              .items(collection)
              .replacing(request)
              .map(etag -> etag.map(stored -> json));
        });
  }

  private Pending<Void> clearing(String accountId) {
    refuseCondition("clear");
    var request = DeleteCollectionRequest.newBuilder().setName(parent(accountId)).build();
    return holdfast.start(ItemServiceGrpc.getDeleteCollectionMethod(), request, false).done();
  }

  Pending<Void> deleting(String accountId, String key) {
    if (!accountId.equals(ANY_ACCOUNT)) {
      return writing(accountId, deletion(key)).done();
    }
    var request = DeleteItemRequest.newBuilder().setName(name(accountId, key)).setEtag(etag());
    var method = ItemServiceGrpc.getDeleteItemMethod();
    return condition == null
        ? finding(method, request.build(), request.getName()).done()
        : holdfast.start(method, request.build(), false).done();
  }

  private Pending<String> writing(String accountId, ItemWrite.Builder write) {
    var request =
        TransactRequest.newBuilder()
            .setName(holdfast.accountName(accountId))
            .addAllConditions(conditions(write.getKey()))
            .addWrites(write);
    return holdfast
        .start(ItemServiceGrpc.getTransactMethod(), request.build(), false)
        .map(TransactResponse::getItemEtag);
  }

  /** The etag that an existing item must have, or empty. */
  private String etag() {
    if (condition != null && !condition.hasEtag()) {
      throw new IllegalStateException("ifAbsent does not go with a change of an existing item");
    }
    return condition == null ? "" : condition.getEtag();
  }

  private void refuseCondition(String method) {
    if (condition != null) {
      throw new IllegalStateException(method + " takes no condition; use a transaction");
    }
  }

  String parent(String accountId) {
    return holdfast.accountName(accountId) + "/collections/" + collection;
  }

  String name(String accountId, String key) {
    return parent(accountId) + "/items/" + Objects.requireNonNull(key, "a key must not be null");
  }
}
