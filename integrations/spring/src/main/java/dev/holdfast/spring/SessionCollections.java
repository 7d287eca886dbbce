package dev.holdfast.spring;

import com.google.protobuf.Timestamp;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Items;
import dev.holdfast.Values;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.BatchGetItemsRequest;
import dev.holdfast.v1.Collection;
import dev.holdfast.v1.CollectionOwner;
import dev.holdfast.v1.Item;
import dev.holdfast.v1.ItemServiceGrpc;
import dev.holdfast.v1.LookupItemRequest;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.Instant;
import java.util.Locale;
import java.util.Optional;
import java.util.UUID;
import java.util.stream.Stream;

/**
 * The collection of sessions, and the realm's collection for guests. A guest is a visitor, or a
 * principal without an account.
 */
record SessionCollections(Holdfast holdfast, HoldfastProperties.Sessions properties) {
  /** The owner of the items without an account. */
  static final String REALM = Items.NO_ACCOUNT;

  /** The {@code --ttl-max} of the realm's collection, as the manual declares it. */
  static final Duration GUEST_TTL_MAX = Duration.ofDays(30);

  private static final System.Logger LOG = System.getLogger(SessionCollections.class.getName());

  /**
   * A stored session.
   *
   * @param slide null unless the store can slide it
   * @param account that of the owner, or null if it was not read
   */
  record Found(String owner, byte[] data, String etag, Instant time, Slide slide, Account account) {
    Found(Item item, Timestamp checkTime, Account account) {
      this(
          idIn(item.getName()),
          item.getData().toByteArray(),
          item.getEtag(),
          Values.instant(item.getUpdateTime()),
          Slide.of(item, checkTime),
          account);
    }
  }

  /** The ID in a name that begins with {@code realms/R/accounts/ID}. */
  static String idIn(String name) {
    return name.split("/")[3];
  }

  static Duration ttl(Duration asked, String owner) {
    return owner.equals(REALM) && asked.compareTo(GUEST_TTL_MAX) > 0 ? GUEST_TTL_MAX : asked;
  }

  Items of(String owner) {
    return holdfast.items(
        owner.equals(REALM) ? properties.guestCollection() : properties.collection());
  }

  /** A hash of the cluster's ID. A configured ID may be spelt differently in each instance. */
  long clusterMark() {
    if (holdfast.clusterId().isEmpty()) {
      // Any answer has the ID.
      find(unusedName());
    }
    String id = holdfast.clusterId().orElseThrow().toLowerCase(Locale.ROOT).replace("-", "");
    return Long.parseUnsignedLong(SessionKeys.hashOf(id), 0, 16, 16);
  }

  /** Reads both collections at one moment, so it also finds a session that a login is moving. */
  Optional<Found> find(String key) {
    var request = BatchGetItemsRequest.newBuilder().setParent(holdfast.realmName());
    Stream.of(properties.collection(), properties.guestCollection())
        .map(name -> holdfast.accountName(REALM) + "/collections/" + name + "/items/" + key)
        .forEach(request::addNames);
    var response = holdfast.call(ItemServiceGrpc.getBatchGetItemsMethod(), request.build());
    return response.getItemsList().stream()
        .findFirst()
        .map(item -> new Found(item, response.getCheckTime(), null));
  }

  /** Reads only the collection for accounts. The same read can return the owner's account. */
  Optional<Found> lookUp(String key, boolean withAccount) {
    var request = LookupItemRequest.newBuilder().setParent(holdfast.realmName());
    request.setCollection(properties.collection()).setKey(key);
    if (withAccount) {
      request.getReadMaskBuilder().addPaths("*");
    }
    return holdfast
        .find(ItemServiceGrpc.getLookupItemMethod(), request.build())
        .map(
            found ->
                new Found(
                    found.getItem(),
                    found.getCheckTime(),
                    found.hasAccount() ? found.getAccount() : null));
  }

  /** Reads again after deleting, because a login may have moved the item in between. */
  void delete(String key) {
    for (var found = find(key); found.isPresent(); found = find(key)) {
      of(found.get().owner()).delete(Items.ANY_ACCOUNT, key);
    }
  }

  /** A wrong declaration or role, or an old server, stops the start. An outage does not. */
  void check(Duration ttl) {
    try {
      holdfast.logins().only().findById(unusedName());
      if (!rules(properties.collection()).getSessions()) {
        throw new IllegalStateException(
            "holdfast.session.collection: %s is no collection of sessions, and cannot become one."
                    .formatted(properties.collection())
                + " If it exists, set the property to a new name."
                + " Run: holdfast collection set NAME --sessions --default-ttl 30m");
      }
      if (!takesGuests(rules(properties.guestCollection()), ttl)) {
        throw new IllegalStateException(
            "visitors can get no sessions. Run: holdfast collection set "
                + properties.guestCollection()
                + " --owner realm --ttl-max 30d");
      }
    } catch (HoldfastException failed) {
      if (!CurrentRequest.isOutage(failed)) {
        throw failed;
      }
      LOG.log(Level.WARNING, "cannot check the collections of sessions: " + failed.getMessage());
    }
  }

  /** The absolute timeout of the sessions of accounts, if they have one. */
  Optional<Duration> absoluteTimeout() {
    return Optional.of(rules(properties.collection()))
        .filter(Collection::hasTtlMax)
        .map(rules -> Slide.duration(rules.getTtlMax()));
  }

  /** A collection that is not declared has the default instance. */
  private Collection rules(String name) {
    try {
      return holdfast.items(name).rules();
    } catch (HoldfastException refused) {
      if (!refused.reason().equals("INVALID_FIELD")) {
        throw refused;
      }
      return Collection.getDefaultInstance();
    }
  }

  private static boolean takesGuests(Collection rules, Duration ttl) {
    boolean isLimited = rules.hasTtlMax() || !rules.getNoPersonalData();
    Duration limit = Slide.duration(rules.hasTtlMax() ? rules.getTtlMax() : rules.getDefaultTtl());
    return rules.getOwner() == CollectionOwner.COLLECTION_OWNER_REALM
        && (!isLimited || ttl(ttl, REALM).compareTo(limit) <= 0);
  }

  private static String unusedName() {
    return "start-check-" + UUID.randomUUID();
  }
}
