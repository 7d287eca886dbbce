package dev.holdfast;

import dev.holdfast.v1.Credential;
import java.time.Instant;
import java.util.List;
import java.util.Optional;

/**
 * A credential of an account.
 *
 * @param etag changes when the credential is replaced
 * @param lastUseTime null if no login has used it
 * @param <F> its kind
 */
public record StoredCredential<F extends Factor>(
    String id,
    String etag,
    String displayName,
    Instant createTime,
    Instant updateTime,
    Instant lastUseTime,
    F factor) {

  static List<StoredCredential<?>> allOf(List<Credential> messages) {
    return messages.stream().<StoredCredential<?>>map(StoredCredential::of).toList();
  }

  private static StoredCredential<Factor> of(Credential message) {
    return new StoredCredential<>(
        message.getCredentialId(),
        message.getEtag(),
        message.getDisplayName(),
        Values.instant(message.getCreateTime()),
        Values.instant(message.getUpdateTime()),
        Values.instantOrNull(message.getLastUseTime()),
        Factors.read(message));
  }

  /** This credential, if it is of this kind. */
  @SuppressWarnings("unchecked") // The factor is the only part with the type.
  public <K extends Factor> Optional<StoredCredential<K>> as(Class<K> kind) {
    return kind.isInstance(factor) ? Optional.of((StoredCredential<K>) this) : Optional.empty();
  }
}
