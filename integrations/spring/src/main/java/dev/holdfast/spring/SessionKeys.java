package dev.holdfast.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.holdfast.passwords.Hashing;
import java.util.HexFormat;
import java.util.UUID;
import java.util.regex.Pattern;

/** The keys of the items. The cluster never gets a session's ID. */
final class SessionKeys {
  /** This and a key stand for the ID of a listed session, which is not stored. */
  static final String HANDLE = "listed-";

  private static final Pattern KEY = Pattern.compile("[0-9a-f]{64}");

  /** Where a UUID has its version. A random one has 4 there, and 8 is for private use. */
  private static final int VERSION_AT = 14;

  private static final String OF_GUEST = "8";

  private SessionKeys() {}

  /** A random UUID, whose version says in which collection to look first. */
  static String newId(boolean isOfAccount) {
    var id = new StringBuilder(UUID.randomUUID().toString());
    return (isOfAccount ? id : id.replace(VERSION_AT, VERSION_AT + 1, OF_GUEST)).toString();
  }

  /** Only a hint, which saves a read. A session may have changed its owner and kept its ID. */
  static boolean seemsOfGuest(String id) {
    return !id.startsWith(HANDLE) && id.startsWith(OF_GUEST, VERSION_AT);
  }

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
