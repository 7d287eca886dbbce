package dev.holdfast.keycloak;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.holdfast.passwords.Hashing;
import dev.holdfast.v1.Totp;
import java.nio.ByteBuffer;
import java.security.MessageDigest;
import java.time.Instant;
import java.util.Locale;
import java.util.OptionalLong;

/** Compares the codes of authenticator apps with what Holdfast stores. */
final class TimeCodes {
  private TimeCodes() {}

  /** The time step of this code (RFC 6238), if it is at most {@code window} steps from now. */
  static OptionalLong stepOf(String code, Totp totp, Instant now, int window) {
    long current = now.getEpochSecond() / (totp.hasPeriod() ? totp.getPeriod().getSeconds() : 30);
    int digits = totp.getDigits() == 0 ? 6 : totp.getDigits();
    for (long step = current - window; step <= current + window; step++) {
      byte[] mac =
          Hashing.hmac(
              digestOf(totp),
              totp.getSecret().toByteArray(),
              ByteBuffer.allocate(8).putLong(step).array());
      int number = ByteBuffer.wrap(mac).getInt(mac[mac.length - 1] & 15) & Integer.MAX_VALUE;
      String expected = String.format(Locale.ROOT, "%010d", number).substring(10 - digits);
      if (MessageDigest.isEqual(expected.getBytes(UTF_8), code.getBytes(UTF_8))) {
        return OptionalLong.of(step);
      }
    }
    return OptionalLong.empty();
  }

  /** The name of an app's hash function, such as SHA1. */
  static String digestOf(Totp totp) {
    return totp.getAlgorithmValue() == 0
        ? "SHA1"
        : totp.getAlgorithm().name().replace("TOTP_ALGORITHM_", "");
  }
}
