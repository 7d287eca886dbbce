package dev.holdfast.keycloak;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.holdfast.passwords.Hashing;
import java.util.Calendar;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;
import org.keycloak.models.utils.TimeBasedOTP;

/** Users and credentials as Keycloak exports them. */
final class People {
  static final String PASSWORD = "first-password";
  static final String SECRET = "12345678901234567890";

  private People() {}

  /** An ordinary user with a password, changed by these pairs of field and value. */
  static Map<String, Object> user(String name, Object... pairs) {
    Map<String, Object> user =
        new HashMap<>(
            Map.of(
                "id",
                name,
                "username",
                name,
                "email",
                name + "@example.com",
                "emailVerified",
                true,
                "firstName",
                "A",
                "lastName",
                "B",
                "enabled",
                true,
                "credentials",
                List.of(hash(PASSWORD))));
    for (int at = 0; at < pairs.length; at += 2) {
      user.put((String) pairs[at], pairs[at + 1]);
    }
    return user;
  }

  static Map<String, Object> hash(String password) {
    return hash(password, 10);
  }

  static Map<String, Object> hash(String password, int iterations) {
    byte[] salt = "sixteen byte slt".getBytes(UTF_8);
    return credential(
        "password",
        Map.of(
            "salt",
            salt,
            "value",
            Hashing.pbkdf2(password.getBytes(UTF_8), salt, "sha256", iterations, 32)),
        Map.of("algorithm", "pbkdf2-sha256", "hashIterations", iterations));
  }

  /** An authenticator app of the kind "totp" or "hotp". */
  static Map<String, Object> app(String kind) {
    return credential(
        "otp",
        Map.of("value", SECRET),
        Map.of("subType", kind, "digits", 6, "period", 30, "algorithm", "HmacSHA1"));
  }

  static Map<String, Object> recoveryCodes(String... codes) {
    var hashes =
        IntStream.range(0, codes.length)
            .mapToObj(
                at ->
                    Map.of(
                        "number",
                        13 - codes.length + at,
                        "encodedHashedValue",
                        Hashing.digest("sha512", codes[at].getBytes(UTF_8))))
            .toList();
    return credential(
        "recovery-authn-codes",
        Map.of("codes", hashes),
        Map.of("algorithm", "SHA-512", "totalCodes", 12, "remainingCodes", codes.length));
  }

  static Map<String, Object> credential(String type, Object secret, Object data) {
    return Map.of(
        "type",
        type,
        "createdDate",
        1_600_000_000_000L,
        "secretData",
        Keycloak.json(secret),
        "credentialData",
        Keycloak.json(data));
  }

  /** The code that an app shows this many steps from now. The next one is accepted, too. */
  static String code(String secret, int steps) {
    Calendar then = Calendar.getInstance();
    then.add(Calendar.SECOND, 30 * steps);
    TimeBasedOTP app = new TimeBasedOTP();
    app.setCalendar(then);
    return app.generateTOTP(secret.getBytes(UTF_8));
  }
}
