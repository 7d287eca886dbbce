package dev.holdfast.keycloak;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.holdfast.v1.Totp;
import java.nio.ByteBuffer;
import java.security.MessageDigest;
import java.security.SecureRandom;
import java.time.Instant;
import java.util.Base64;
import java.util.Locale;
import java.util.Map;
import java.util.OptionalLong;
import org.bouncycastle.crypto.DataLengthException;

/**
 * Compares passwords and one-time codes with what Holdfast stores, using Keycloak's own library.
 */
final class Secrets {
  /** Keycloak's own parameters, which are one of OWASP's recommendations. */
  private static final String CURRENT = "$argon2id$v=19$m=7168,t=5,p=1$";

  private static final SecureRandom RANDOM = new SecureRandom();

  private Secrets() {}

  static String hash(String password) {
    byte[] salt = new byte[16];
    RANDOM.nextBytes(salt);
    byte[] key =
        Hashing.argon2(
            password.getBytes(UTF_8), salt, "id", 19, Map.of("m", "7168", "t", "5", "p", "1"), 32);
    Base64.Encoder base64 = Base64.getEncoder().withoutPadding();
    return CURRENT + base64.encodeToString(salt) + "$" + base64.encodeToString(key);
  }

  /** Another service may use Argon2id with other parameters, so any such hash is kept. */
  static boolean isOutdated(String hash) {
    return !hash.startsWith("$argon2id$");
  }

  /** Throws IllegalArgumentException if the hash has an unknown form. */
  static boolean matches(String password, String stored) {
    try {
      return HashForms.matches(password.getBytes(UTF_8), stored);
    } catch (IllegalArgumentException
        | IllegalStateException
        | IndexOutOfBoundsException
        | DataLengthException damaged) {
      // The cause's message may quote the hash.
      throw new IllegalArgumentException("the hash is damaged, too costly or of an unknown form");
    }
  }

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
