package dev.holdfast;

import com.fasterxml.jackson.annotation.JsonValue;
import com.google.protobuf.ByteString;
import java.security.MessageDigest;

/** A hash, a code or a key. Neither {@link #toString} nor Jackson shows it. */
public final class Secret {
  final ByteString value;

  Secret(ByteString value) {
    this.value = value;
  }

  /** A secret text. */
  public static Secret of(String text) {
    if (Texts.isBroken(text)) {
      throw new IllegalArgumentException("the secret has half a surrogate pair");
    }
    return new Secret(ByteString.copyFromUtf8(text));
  }

  /** Secret bytes. */
  public static Secret of(byte[] bytes) {
    return new Secret(ByteString.copyFrom(bytes));
  }

  /** The text. Throws {@link IllegalStateException} if the bytes are no UTF-8. */
  public String text() {
    if (!value.isValidUtf8()) {
      throw new IllegalStateException("the secret is no text; use bytes()");
    }
    return value.toStringUtf8();
  }

  /** A copy of the bytes. */
  public byte[] bytes() {
    return value.toByteArray();
  }

  /** Whether the cluster has withheld it, as in {@link Credentials#list}. */
  public boolean isEmpty() {
    return value.isEmpty();
  }

  /** Takes the same time wherever the two differ. */
  @Override
  public boolean equals(Object other) {
    return other instanceof Secret secret && MessageDigest.isEqual(bytes(), secret.bytes());
  }

  @Override
  public int hashCode() {
    return value.hashCode();
  }

  @JsonValue
  @Override
  public String toString() {
    return "<secret>";
  }
}
