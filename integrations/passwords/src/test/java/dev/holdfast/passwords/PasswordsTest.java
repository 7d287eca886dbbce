package dev.holdfast.passwords;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class PasswordsTest {
  /** The hashes of this test were made by libxcrypt, libargon2 and Python's hashlib. */
  private static final String BCRYPT =
      "$2b$04$abcdefghijklmnopqrstuum174eFeoTj0DHmtuueFaS3Wde4P7wHG";

  private static final String SALT = "$c2FsdHNhbHRzYWx0c2FsdA$";
  private static final String ARGON2 =
      "$argon2id$v=19$m=64,t=2,p=2" + SALT + "Mesy9XvtN6JKojr8Rl4T8Q";

  @Test
  void eachFormAcceptsOnlyItsPassword() {
    for (String hash :
        List.of(
            BCRYPT,
            "{bcrypt}" + BCRYPT,
            "bcrypt$" + BCRYPT,
            ARGON2,
            "argon2" + ARGON2,
            "{argon2@SpringSecurity_v5_8}" + ARGON2,
            "$argon2i$v=19$m=64,t=2,p=2" + SALT + "F8Tsdt/W0AwbV3zxYKjT2w",
            "$pbkdf2-sha256$i=1000" + SALT + "YgPLu3n8vPEiiKZxKq7umwDgcOMwRYIX1FKxRWvKd3o",
            "$pbkdf2-sha512$i=10,l=16" + SALT + "/1pLA72HQst2ky/PYNvF8A",
            "pbkdf2_sha256$1000$salt$zaPBw25cko7Ca8lZz1fxPhI2duvzpPRkKl9tLENcH14=",
            "$scrypt$ln=4,r=8,p=1" + SALT + "wng50HChw8WkVx5i2KrJ0dgqqjm7fUEX",
            Passwords.hash("pässword"))) {
      assertTrue(Passwords.matches("pässword", hash), hash);
      assertFalse(Passwords.matches("password", hash), hash);
    }
  }

  @Test
  void unknownEmptyAndHugeHashesAreRefused() {
    for (String hash :
        List.of(
            "$6$salt$hash",
            "$pbkdf2-sha256$i=1" + SALT,
            ARGON2.replace("m=64", "m=4000000"),
            "$scrypt$ln=30,r=8,p=1" + SALT + "A".repeat(32))) {
      assertThrows(IllegalArgumentException.class, () -> Passwords.matches("", hash), hash);
    }
  }

  @Test
  void theHashesOfOtherProgramsAreChecked() throws IOException {
    List<String> lines = Files.readAllLines(Path.of("src/test/resources/hashes.txt"));
    for (String line : lines.subList(1, lines.size())) {
      assertTrue(Passwords.matches("correct hörse", line.split(" ")[1]), line);
      assertFalse(Passwords.matches("correct horse", line.split(" ")[1]), line);
    }
  }

  /** The example in the documentation of Firebase's scrypt. */
  @Test
  void aHashOfFirebaseNeedsTheParametersOfItsProject() {
    String salt = "42xEC+ixf3L2lw==";
    String key =
        "lSrfV15cpx95/sZS2W9c9Kp6i/LVgQNDNC/qzrCnh1SAyZvqmZqA"
            + "jTdn3aoItz+VHjoZilo78198JAdRuid5lQ==";
    String signer =
        "jxspr8Ki0RYycVU8zykbdLGjFQ3McFUH0uiiTvC8pVMXAn210wjL"
            + "NmdZJzxUECKbm0QsEmYUSDzZvpjeJ9WmXA==";
    var project =
        Map.of(
            "FIREBASE_SIGNER_KEY",
            signer,
            "FIREBASE_SALT_SEPARATOR",
            "Bw==",
            "FIREBASE_ROUNDS",
            "8",
            "FIREBASE_MEM_COST",
            "14");
    byte[] password = "user1password".getBytes(UTF_8);
    assertTrue(HashForms.firebase(password, salt, key, project));
    assertFalse(HashForms.firebase(new byte[1], salt, key, project));
    assertThrows(
        IllegalArgumentException.class, () -> HashForms.firebase(password, salt, key, Map.of()));
  }

  /** Together they need more than the heap of 1 GiB that tests have. */
  @Test
  void concurrentChecksTakeTurnsWithTheMemory() {
    String large = ARGON2.replace("m=64,t=2", "m=131072,t=1");
    Stream.generate(
            () ->
                CompletableFuture.supplyAsync(
                    () -> Passwords.matches("", large), work -> new Thread(work).start()))
        .limit(10)
        .toList()
        .forEach(check -> assertFalse(check.join()));
  }
}
