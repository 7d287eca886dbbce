package dev.holdfast;

import com.fasterxml.jackson.annotation.JsonValue;
import java.time.Instant;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Optional;

/**
 * An item that was read. Its key or value may be a token, so {@link #toString} shows neither. The
 * generated message would print both.
 */
public final class Item {
  /** A name is {@code realms/R/accounts/A/collections/C/items/KEY}, and a key may have slashes. */
  private static final int PARTS_OF_NAME = 8;

  final dev.holdfast.v1.Item message;

  Item(dev.holdfast.v1.Item message) {
    this.message = message;
  }

  /** The ID of its account, or {@link Items#NO_ACCOUNT}. */
  public String accountId() {
    return message.getName().split("/", PARTS_OF_NAME)[3];
  }

  /** The name of its collection. */
  public String collection() {
    return message.getName().split("/", PARTS_OF_NAME)[5];
  }

  /** Its key within the collection. */
  public String key() {
    return message.getName().split("/", PARTS_OF_NAME)[PARTS_OF_NAME - 1];
  }

  /** Whether its value is a JSON text, and not bytes. */
  public boolean isJson() {
    return message.hasJson();
  }

  /** Its JSON text. Throws {@link IllegalStateException} if it has bytes. */
  public String json() {
    if (!isJson()) {
      throw new IllegalStateException("the item has bytes, not JSON; use data()");
    }
    return message.getJson();
  }

  /** Its bytes, or its JSON text in UTF-8. */
  public byte[] data() {
    return (isJson() ? message.getJsonBytes() : message.getData()).toByteArray();
  }

  /** The etag, which changes with each write. */
  public String etag() {
    return message.getEtag();
  }

  /** When it was last written. */
  public Instant updateTime() {
    return Values.instant(message.getUpdateTime());
  }

  /** When it expires. Empty if it does not. */
  public Optional<Instant> expireTime() {
    return message.hasExpireTime()
        ? Optional.of(Values.instant(message.getExpireTime()))
        : Optional.empty();
  }

  /** All its fields, with the key and the value. Jackson writes an item in this form. */
  @JsonValue
  public Map<String, Object> toMap() {
    Map<String, Object> fields = new LinkedHashMap<>();
    fields.put("key", key());
    fields.put(isJson() ? "json" : "data", isJson() ? json() : data());
    fields.put("etag", etag());
    fields.put("updateTime", updateTime().toString());
    expireTime().ifPresent(time -> fields.put("expireTime", time.toString()));
    return fields;
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof Item item && message.equals(item.message);
  }

  @Override
  public int hashCode() {
    return message.hashCode();
  }

  @Override
  public String toString() {
    return "Item[etag=" + etag() + "]";
  }
}
