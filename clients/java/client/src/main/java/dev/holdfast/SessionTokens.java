package dev.holdfast;

import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.security.SecureRandom;
import java.util.Base64;
import java.util.HexFormat;
import java.util.Objects;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * The tokens of sessions, and their keys. All libraries derive the same keys, so a token works in
 * every language.
 *
 * <p>A rotated token begins with its session's first key and a dot. So the store notices the reuse
 * of any earlier token, and keeps only that one key for it.
 */
final class SessionTokens {
  private static final int RANDOM_BYTES = 32;
  private static final SecureRandom RANDOM = new SecureRandom();
  private static final Pattern ROTATED = Pattern.compile("([0-9a-f]{64})\\.");

  private SessionTokens() {}

  static String draw() {
    byte[] random = new byte[RANDOM_BYTES];
    RANDOM.nextBytes(random);
    return Base64.getUrlEncoder().withoutPadding().encodeToString(random);
  }

  /** A new token for the session of this one. */
  static String after(String token) {
    return firstKeyOf(token) + "." + draw();
  }

  static String firstKeyOf(String token) {
    Matcher rotated = ROTATED.matcher(Objects.toString(token, ""));
    return rotated.lookingAt() ? rotated.group(1) : keyOf(token);
  }

  static String keyOf(String token) {
    byte[] text = Objects.toString(token, "").getBytes(StandardCharsets.UTF_8);
    try {
      return HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(text));
    } catch (NoSuchAlgorithmException impossible) {
      throw new AssertionError(impossible);
    }
  }
}
