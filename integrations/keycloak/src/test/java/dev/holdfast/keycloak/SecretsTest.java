package dev.holdfast.keycloak;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.ByteString;
import dev.holdfast.v1.Totp;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.OptionalLong;
import org.junit.jupiter.api.Test;

class SecretsTest {
  /** The hashes of this test were made by libxcrypt, libargon2 and Python's hashlib. */
  static final String BCRYPT = "$2b$04$abcdefghijklmnopqrstuum174eFeoTj0DHmtuueFaS3Wde4P7wHG";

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
            Secrets.hash("pässword"))) {
      assertTrue(Secrets.matches("pässword", hash), hash);
      assertFalse(Secrets.matches("password", hash), hash);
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
      assertThrows(IllegalArgumentException.class, () -> Secrets.matches("", hash), hash);
    }
  }

  @Test
  void aCodeOfRfc6238IsValidForAboutAMinute() {
    Totp app =
        Totp.newBuilder()
            .setSecret(ByteString.copyFromUtf8("12345678901234567890"))
            .setDigits(8)
            .build();
    assertEquals(OptionalLong.of(1), Secrets.stepOf("94287082", app, Instant.ofEpochSecond(89), 1));
    assertEquals(
        OptionalLong.empty(), Secrets.stepOf("94287082", app, Instant.ofEpochSecond(90), 1));
    assertEquals(OptionalLong.empty(), Secrets.stepOf("", app, Instant.ofEpochSecond(59), 1));
  }

  @Test
  void theHashesOfOtherProgramsAreChecked() throws IOException {
    List<String> lines = Files.readAllLines(Path.of("src/test/resources/hashes.txt"));
    for (String line : lines.subList(1, lines.size())) {
      assertTrue(Secrets.matches("correct hörse", line.split(" ")[1]), line);
      assertFalse(Secrets.matches("correct horse", line.split(" ")[1]), line);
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
}
