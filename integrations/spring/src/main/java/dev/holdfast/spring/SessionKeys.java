package dev.holdfast.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.holdfast.passwords.Hashing;
import java.util.HexFormat;
import java.util.regex.Pattern;

/** The keys of the items. The cluster never gets a session's ID. */
final class SessionKeys {
  /** This and a key stand for the ID of a listed session, which is not stored. */
  static final String HANDLE = "listed-";

  private static final Pattern KEY = Pattern.compile("[0-9a-f]{64}");

  private SessionKeys() {}

  /** The key of an ID or a handle. */
  static String of(String id) {
    String listed = id.startsWith(HANDLE) ? id.substring(HANDLE.length()) : "";
    return isOfSession(listed) ? listed : hashOf(id);
  }

  static boolean isOfSession(String key) {
    return KEY.matcher(key).matches();
  }

  /** The prefix of a principal's index. An entry stays until its session would have expired. */
  static String indexOf(String principal) {
    return "principals/" + hashOf(principal) + "/";
  }

  static String hashOf(String text) {
    return HexFormat.of().formatHex(Hashing.digest("sha256", text.getBytes(UTF_8)));
  }
}
