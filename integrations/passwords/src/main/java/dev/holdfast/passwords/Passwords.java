package dev.holdfast.passwords;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.security.SecureRandom;
import java.util.Base64;
import java.util.Map;
import org.bouncycastle.crypto.DataLengthException;

/** Hashes new passwords, and checks passwords against each form that an import stores. */
public final class Passwords {
  /** Keycloak's own parameters, which are one of OWASP's recommendations. */
  private static final String CURRENT = "$argon2id$v=19$m=7168,t=5,p=1$";

  private static final SecureRandom RANDOM = new SecureRandom();

  private Passwords() {}

  /** An Argon2id hash with a new salt. */
  public static String hash(String password) {
    byte[] salt = new byte[16];
    RANDOM.nextBytes(salt);
    byte[] key =
        Hashing.argon2(
            password.getBytes(UTF_8), salt, "id", 19, Map.of("m", "7168", "t", "5", "p", "1"), 32);
    Base64.Encoder base64 = Base64.getEncoder().withoutPadding();
    return CURRENT + base64.encodeToString(salt) + "$" + base64.encodeToString(key);
  }

  /** Another service may use Argon2id with other parameters, so any such hash is kept. */
  public static boolean isOutdated(String hash) {
    return !hash.startsWith("$argon2id$");
  }

  /** Throws IllegalArgumentException if the hash is damaged, too costly or of an unknown form. */
  public static boolean matches(String password, String stored) {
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
}
