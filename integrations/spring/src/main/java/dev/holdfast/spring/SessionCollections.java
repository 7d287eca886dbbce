package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Items;
import dev.holdfast.v1.BatchGetItemsRequest;
import dev.holdfast.v1.ItemServiceGrpc;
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

  /** The {@code --ttl-max} of the realm's collection. Only the admin port could tell it. */
  static final Duration GUEST_TTL_MAX = Duration.ofDays(30);

  private static final System.Logger LOG = System.getLogger(SessionCollections.class.getName());

  record Found(String owner, byte[] data, String etag, Instant time) {}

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
        .map(
            item ->
                new Found(
                    idIn(item.getName()),
                    item.getData().toByteArray(),
                    item.getEtag(),
                    Instant.ofEpochSecond(
                        item.getUpdateTime().getSeconds(), item.getUpdateTime().getNanos())));
  }

  /** Reads again after deleting, because a login may have moved the item in between. */
  void delete(String key) {
    for (var found = find(key); found.isPresent(); found = find(key)) {
      of(found.get().owner()).delete(Items.ANY_ACCOUNT, key);
    }
  }

  /** A wrong declaration or role stops the application's start. An outage does not. */
  void check(Duration ttl) {
    try {
      holdfast.logins().only().findById(unusedName());
      if (!isOfSessions()) {
        throw new IllegalStateException(
            "holdfast.session.collection: %s is no collection of sessions, and cannot become one."
                    .formatted(properties.collection())
                + " If it exists, set the property to a new name. Once the upgrade to 0.6.0 is"
                + " final, run: holdfast collection set NAME --sessions --default-ttl 30m");
      }
      if (!accepts(of(REALM).ifMatch("1").expiringAfter(ttl(ttl, REALM)), REALM)) {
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

  /** Only a collection of sessions takes a stamp. A node before 0.6.0 ignores even a wrong one. */
  boolean isOfSessions() {
    Items items = holdfast.items(properties.collection());
    return accepts(items.withSessionStamp("0".repeat(32)), unusedName())
        && !accepts(items.withSessionStamp("wrong"), unusedName());
  }

  /** Only the admin port shows a collection's rules, so this tries a put that cannot succeed. */
  private static boolean accepts(Items items, String owner) {
    try {
      items.put(owner, unusedName(), new byte[0]);
      throw new IllegalStateException("the cluster has stored an item that it had to refuse");
    } catch (HoldfastException refused) {
      return switch (refused.reason()) {
        case "ACCOUNT_NOT_FOUND", "ITEM_NOT_FOUND", "ETAG_MISMATCH" -> true;
        case "INVALID_FIELD", "UPGRADE_UNFINISHED" -> false;
        default -> throw refused;
      };
    }
  }

  private static String unusedName() {
    return "start-check-" + UUID.randomUUID();
  }
}
