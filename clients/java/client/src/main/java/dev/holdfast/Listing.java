package dev.holdfast;

import dev.holdfast.v1.ListItemsRequest;

/** Which items a list has, and in which order. Keys are compared as UTF-8. It is immutable. */
public final class Listing {
  private final ListItemsRequest request;

  private Listing(ListItemsRequest.Builder request) {
    this.request = request.build();
  }

  /** All items, beginning with the least key. */
  public static Listing all() {
    return new Listing(ListItemsRequest.newBuilder().setPageSize(1_000));
  }

  /** Only keys that begin with this text. */
  public Listing prefix(String prefix) {
    return new Listing(request.toBuilder().setPrefix(prefix));
  }

  /** Only this key and greater ones, in either order. */
  public Listing startKey(String key) {
    return new Listing(request.toBuilder().setStartKey(key));
  }

  /** Only keys that are less than this one, in either order. An empty key is no bound. */
  public Listing endKey(String key) {
    return new Listing(request.toBuilder().setEndKey(key));
  }

  /** Begins with the greatest key. The list must be about one account, or the realm's items. */
  public Listing descending() {
    return new Listing(request.toBuilder().setDescending(true));
  }

  /** Adds the realm's items to a list with {@code -} as both its account and its collection. */
  public Listing includeRealmItems() {
    return new Listing(request.toBuilder().setIncludeRealmItems(true));
  }

  ListItemsRequest request(String parent) {
    return request.toBuilder().setParent(parent).build();
  }
}
