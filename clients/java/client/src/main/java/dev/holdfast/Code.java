package dev.holdfast;

import java.time.Instant;

/**
 * A code to send to a person.
 *
 * @param expireTime null if a late retry finds the code gone
 * @param recipient where to send it, in the stored spelling. Empty if a late retry finds that the
 *     account has lost the identifier
 */
public record Code(Secret value, Instant expireTime, String recipient) {
  /** Leaves out the recipient, which is personal data. */
  @Override
  public String toString() {
    return "Code[expireTime=%s]".formatted(expireTime);
  }
}
