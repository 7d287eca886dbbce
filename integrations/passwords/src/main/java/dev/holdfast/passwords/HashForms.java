package dev.holdfast.passwords;

import static dev.holdfast.passwords.Hashing.decode;
import static dev.holdfast.passwords.Hashing.digest;
import static dev.holdfast.passwords.Hashing.hmac;
import static java.lang.Integer.parseInt;
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Arrays.copyOfRange;
import static org.bouncycastle.util.Arrays.concatenate;

import java.math.BigInteger;
import java.nio.ByteBuffer;
import java.nio.charset.Charset;
import java.security.MessageDigest;
import java.text.Normalizer;
import java.util.Base64;
import java.util.HexFormat;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.function.BiPredicate;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.apache.commons.codec.digest.Crypt;
import org.apache.commons.codec.digest.Md5Crypt;
import org.bouncycastle.crypto.engines.AESEngine;
import org.bouncycastle.crypto.generators.OpenBSDBCrypt;
import org.bouncycastle.crypto.modes.SICBlockCipher;
import org.bouncycastle.crypto.params.KeyParameter;
import org.bouncycastle.crypto.params.ParametersWithIV;

/** The forms of password hashes: the same as in examples/login_service/password_hashes.py. */
final class HashForms {
  private static final String CRYPT_DIGITS =
      "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
  private static final String DIGEST = "(md4|md5|sha1|sha224|sha256|sha384|sha512)";

  /** The time of crypt(3) grows with the square of the password's length. */
  private static final int CRYPT_BYTES_MAX = 4_096;

  /** Wrong passwords would match a shorter hash by chance. */
  private static final int KEY_BYTES_MIN = 10;

  /** The check gets the password, and the groups of the pattern. */
  private record Form(Pattern pattern, BiPredicate<byte[], String[]> check) {}

  private static final List<Form> FORMS =
      List.of(
          // Labels of Spring Security, LDAP and Django before a hash that names its scheme.
          form(
              "(?:\\{[\\w@-]+\\}|argon2|bcrypt\\$)(\\$(?:2[aby]\\$|argon2).*)",
              (secret, g) -> matches(secret, g[1])),
          form(
              "(?i:\\{(?:ldap|(?:\\w+-)?crypt)(?:@\\w+)?\\})([${].*)",
              (secret, g) -> matches(secret, g[1])),
          // bcrypt: plain, Django, WordPress, passlib.
          form("\\$2[aby]\\$(\\d\\d)\\$([./A-Za-z0-9]{22})([./A-Za-z0-9]{31})", HashForms::bcrypt),
          form(
              "bcrypt_sha256\\$(\\$2.*)",
              (secret, g) -> matches(hexText(digest("sha256", secret)), g[1])),
          form(
              "\\$wp(\\$2.*)",
              (secret, g) ->
                  matches(
                      Base64.getEncoder().encode(hmac("sha384", text("wp-sha384"), secret)), g[1])),
          form("\\$bcrypt-sha256\\$(v=2,t=)?(2[ab]),(?:r=)?(\\d+)##", HashForms::passlibBcrypt),
          form("\\$argon2(id|i|d)(?:\\$v=(16|19))?###", HashForms::argon2),
          // PBKDF2: PHC, LDAP, Django, Werkzeug, Spring Security, Atlassian, ASP.NET Identity.
          form("\\$pbkdf2(?:-(\\w+))?###", HashForms::phcPbkdf2),
          form("\\{PBKDF2(?:-(\\w+))?\\}(\\d+)##", HashForms::phcPbkdf2),
          form("pbkdf2_(\\w+)###", HashForms::djangoPbkdf2),
          form(
              "pbkdf2:(\\w+):(\\d+)##",
              (secret, g) -> pbkdf2(secret, g[1], parseInt(g[2]), text(g[3]), hex(g[4]))),
          form(
              "\\{pbkdf2\\}(.*)(.{64})",
              (secret, g) -> pbkdf2(secret, "sha1", 185_000, hex(g[1]), hex(g[2]))),
          form(
              "\\{pbkdf2@SpringSecurity_v5_8\\}(.*)(.{64})",
              (secret, g) -> pbkdf2(secret, "sha256", 310_000, hex(g[1]), hex(g[2]))),
          form(
              "\\{PKCS5S2\\}(.*)",
              (secret, g) -> packedPbkdf2(secret, "sha1", 10_000, decode(g[1]), 0)),
          form(
              "A[A-P][+/A-Za-z0-9]{64}==",
              (secret, g) -> packedPbkdf2(secret, "sha1", 1_000, decode(g[0]), 1)),
          form("AQAAAA[+/A-Za-z0-9]{76}==", HashForms::aspNet3),
          // scrypt: PHC, Django, Werkzeug, Spring Security, Better Auth, Firebase.
          form("\\$scrypt###", HashForms::phcScrypt),
          form(
              "scrypt#####",
              (secret, g) ->
                  scrypt(
                      secret,
                      text(g[2]),
                      parseInt(g[1]),
                      parseInt(g[3]),
                      parseInt(g[4]),
                      decode(g[5]))),
          form(
              "scrypt:(\\d+):(\\d+):(\\d+)##",
              (secret, g) ->
                  scrypt(
                      secret,
                      text(g[4]),
                      parseInt(g[1]),
                      parseInt(g[2]),
                      parseInt(g[3]),
                      hex(g[5]))),
          form("(?:\\{scrypt(?:@\\w+)?\\}|\\$s0)?\\$([0-9a-f]{5,6})##", HashForms::springScrypt),
          form("(\\p{XDigit}{32}):(\\p{XDigit}{128})", HashForms::betterAuth),
          form(
              "\\$firebase-scrypt##", (secret, g) -> firebase(secret, g[1], g[2], System.getenv())),
          // Digests: Spring Security, LDAP, Django and Werkzeug.
          form("\\{sha256\\}(\\p{XDigit}{16})(\\p{XDigit}{64})", HashForms::springStandard),
          form(
              "\\{(MD5|SHA-1|SHA-256)\\}(\\{.*\\})?(\\p{XDigit}{32,64})",
              (secret, g) -> same(digest(g[1], secret, text(g[2])), hex(g[3]))),
          form("(?i)\\{S?(MD5|SHA|SHA256|SHA384|SHA512)\\}(.*)", HashForms::ldap),
          form(
              DIGEST + "##",
              (secret, g) ->
                  same(digest(g[1], text(g[2]), secret), hex(g[3]))
                      || same(hmac(g[1], text(g[2]), secret), hex(g[3]))),
          // What an import makes of a hash whose parts were in separate fields.
          form(
              "\\$" + DIGEST + "(?:\\$(\\w+=[^$]+))?##",
              (secret, g) ->
                  salted(secret, settings(g[2], "salt", "pw"), g[3])
                      .anyMatch(data -> same(digest(g[1], data), decode(g[4])))),
          form("\\$hmac-" + DIGEST + "###", HashForms::keyed),
          form(
              "\\$wrapped###",
              (secret, g) ->
                  salted(secret, settings(g[1], "salt", "pw"), g[2])
                      .anyMatch(data -> matches(data, new String(decode(g[3]), UTF_8)))),
          form("(U?)\\$([PHS])\\$(.)(.{8})(.{22}|.{43})", HashForms::phpass),
          form("\\$(1|apr1|5|6)\\$.*\\$[^$]{22,}", HashForms::crypt));

  private HashForms() {}

  /** Throws if the hash is damaged or has an unknown form. The message may quote it. */
  static boolean matches(byte[] secret, String stored) {
    for (Form form : FORMS) {
      Matcher found = form.pattern().matcher(stored);
      if (found.matches()) {
        return form.check()
            .test(
                secret,
                IntStream.rangeClosed(0, found.groupCount())
                    .mapToObj(at -> Objects.toString(found.group(at), ""))
                    .toArray(String[]::new));
      }
    }
    throw new IllegalArgumentException("unknown form");
  }

  /** In the pattern, # stands for a dollar sign and the field after it. */
  private static Form form(String pattern, BiPredicate<byte[], String[]> check) {
    return new Form(Pattern.compile(pattern.replace("#", "\\$([^$]*)")), check);
  }

  private static boolean bcrypt(byte[] secret, String[] g) {
    // Some old libraries set the unused bits at the end of the salt.
    String digits = "./" + CRYPT_DIGITS.substring(12) + CRYPT_DIGITS.substring(2, 12);
    char last = digits.charAt(digits.indexOf(g[2].charAt(21)) & 0x30);
    return OpenBSDBCrypt.checkPassword(g[0].substring(0, 28) + last + g[3], secret);
  }

  private static boolean passlibBcrypt(byte[] secret, String[] g) {
    byte[] shortened =
        g[1].isEmpty() ? digest("sha256", secret) : hmac("sha256", text(g[4]), secret);
    return matches(
        Base64.getEncoder().encode(shortened),
        String.format(Locale.ROOT, "$%s$%02d$%s%s", g[2], parseInt(g[3]), g[4], g[5]));
  }

  private static boolean argon2(byte[] secret, String[] g) {
    byte[] key = decode(g[5]);
    int version = g[2].isEmpty() ? 16 : parseInt(g[2]);
    return same(
        Hashing.argon2(
            secret, decode(g[4]), g[1], version, settings(g[3], "m", "t", "p"), key.length),
        key);
  }

  private static boolean phcPbkdf2(byte[] secret, String[] g) {
    String rounds = g[2].contains("=") ? settings(g[2], "i", "l").get("i") : g[2];
    return pbkdf2(secret, g[1], parseInt(rounds), decode(g[3]), decode(g[4]));
  }

  /** Clerk has Django's form, but with the salt in Base64. */
  private static boolean djangoPbkdf2(byte[] secret, String[] g) {
    Predicate<byte[]> withSalt = salt -> pbkdf2(secret, g[1], parseInt(g[2]), salt, decode(g[4]));
    return withSalt.test(text(g[3]))
        || g[3].length() % 4 == 0
            && g[3].matches("[+/A-Za-z0-9]+={0,2}")
            && withSalt.test(decode(g[3]));
  }

  private static boolean aspNet3(byte[] secret, String[] g) {
    ByteBuffer raw = ByteBuffer.wrap(decode(g[0]));
    return packedPbkdf2(
        secret,
        List.of("sha1", "sha256", "sha512").get(raw.getInt(1)),
        raw.getInt(5),
        raw.array(),
        13);
  }

  /** After a header come 16 bytes of salt, and the key. */
  private static boolean packedPbkdf2(
      byte[] secret, String name, int rounds, byte[] raw, int header) {
    return pbkdf2(
        secret,
        name,
        rounds,
        copyOfRange(raw, header, header + 16),
        copyOfRange(raw, header + 16, raw.length));
  }

  private static boolean pbkdf2(byte[] secret, String name, int rounds, byte[] salt, byte[] key) {
    return same(Hashing.pbkdf2(secret, salt, name, rounds, key.length), key);
  }

  private static boolean phcScrypt(byte[] secret, String[] g) {
    Map<String, String> given = settings(g[1].toLowerCase(Locale.ROOT), "ln", "n", "r", "p");
    int cost =
        given.containsKey("ln") ? power(parseInt(given.get("ln"))) : parseInt(given.get("n"));
    return scrypt(
        secret,
        decode(g[2]),
        cost,
        parseInt(given.get("r")),
        parseInt(given.get("p")),
        decode(g[3]));
  }

  private static boolean springScrypt(byte[] secret, String[] g) {
    int costs = parseInt(g[1], 16);
    return scrypt(
        secret, decode(g[2]), power(costs >> 16), costs >> 8 & 255, costs & 255, decode(g[3]));
  }

  private static boolean betterAuth(byte[] secret, String[] g) {
    String normal = Normalizer.normalize(new String(secret, UTF_8), Normalizer.Form.NFKC);
    return scrypt(text(normal), text(g[1]), 16_384, 16, 1, hex(g[2]));
  }

  /** The parameters of the Firebase project are in variables of the environment. */
  static boolean firebase(byte[] secret, String salt, String key, Map<String, String> variables) {
    Function<String, String> project = name -> variables.getOrDefault("FIREBASE_" + name, "");
    byte[] derived =
        Hashing.scrypt(
            secret,
            concatenate(decode(salt), decode(project.apply("SALT_SEPARATOR"))),
            power(parseInt(project.apply("MEM_COST"))),
            parseInt(project.apply("ROUNDS")),
            1,
            32);
    var cipher = SICBlockCipher.newInstance(AESEngine.newInstance());
    cipher.init(true, new ParametersWithIV(new KeyParameter(derived), new byte[16]));
    byte[] signer = decode(project.apply("SIGNER_KEY"));
    cipher.processBytes(signer, 0, signer.length, signer, 0);
    return same(signer, decode(key));
  }

  private static boolean scrypt(
      byte[] secret, byte[] salt, int cost, int block, int lanes, byte[] key) {
    return same(Hashing.scrypt(secret, salt, cost, block, lanes, key.length), key);
  }

  private static boolean springStandard(byte[] secret, String[] g) {
    byte[] value = concatenate(hex(g[1]), secret);
    for (int round = 0; round < 1_024; round++) {
      value = digest("sha256", value);
    }
    return same(value, hex(g[2]));
  }

  private static boolean ldap(byte[] secret, String[] g) {
    byte[] raw = decode(g[2]);
    int length = digest(g[1]).length;
    return same(
        digest(g[1], secret, copyOfRange(raw, length, raw.length)), copyOfRange(raw, 0, length));
  }

  private static boolean keyed(byte[] secret, String[] g) {
    Map<String, String> given = settings(g[2], "key", "salt", "pw");
    return salted(secret, given, g[3])
        .anyMatch(
            data -> same(hmac(g[1], decode(given.getOrDefault("key", "")), data), decode(g[4])));
  }

  /** The password with its salt. None if the old program could not have encoded it. */
  private static Stream<byte[]> salted(byte[] secret, Map<String, String> given, String salt) {
    String password = new String(secret, UTF_8);
    Charset encoding = Charset.forName(given.getOrDefault("pw", "utf8").replace("utf", "utf-"));
    return Stream.of(password)
        .filter(encoding.newEncoder()::canEncode)
        .map(one -> one.getBytes(encoding))
        .map(
            raw ->
                "suffix".equals(given.get("salt"))
                    ? concatenate(raw, decode(salt))
                    : concatenate(decode(salt), raw));
  }

  private static boolean phpass(byte[] password, String[] g) {
    if (password.length > CRYPT_BYTES_MAX) {
      return false;
    }
    // Drupal 7 has hashed the MD5 digests of Drupal 6 again.
    byte[] secret = g[1].isEmpty() ? password : hexText(digest("md5", password));
    String name = g[2].equals("S") ? "sha512" : "md5";
    byte[] value = digest(name, text(g[4]), secret);
    for (int left = power(CRYPT_DIGITS.indexOf(g[3])); left > 0; left--) {
      value = digest(name, value, secret);
    }
    BigInteger bits = new BigInteger(1, org.bouncycastle.util.Arrays.reverse(value));
    byte[] encoded = new byte[g[5].length()];
    for (int at = 0; at < encoded.length; at++) {
      encoded[at] = (byte) CRYPT_DIGITS.charAt(bits.shiftRight(6 * at).intValue() & 63);
    }
    return same(encoded, text(g[5]));
  }

  private static boolean crypt(byte[] secret, String[] g) {
    // The library overwrites the password that it gets.
    byte[] copy = secret.clone();
    return secret.length <= CRYPT_BYTES_MAX
        && same(
            text(g[1].equals("apr1") ? Md5Crypt.apr1Crypt(copy, g[0]) : Crypt.crypt(copy, g[0])),
            text(g[0]));
  }

  /** Reads "a=1,b=2". An unknown setting might change the result, so it is an error. */
  private static Map<String, String> settings(String text, String... known) {
    Map<String, String> given =
        Stream.of(text.split(","))
            .filter(pair -> !pair.isEmpty())
            .map(pair -> pair.split("=", 2))
            .collect(Collectors.toMap(pair -> pair[0], pair -> pair[1]));
    if (!List.of(known).containsAll(given.keySet())) {
      throw new IllegalArgumentException("unknown setting");
    }
    return given;
  }

  private static boolean same(byte[] computed, byte[] stored) {
    if (stored.length < KEY_BYTES_MIN) {
      throw new IllegalArgumentException("too short");
    }
    return MessageDigest.isEqual(computed, stored);
  }

  private static int power(int exponent) {
    return 1 << Objects.checkIndex(exponent, 25);
  }

  private static byte[] text(String text) {
    return text.getBytes(UTF_8);
  }

  private static byte[] hex(String digits) {
    return HexFormat.of().parseHex(digits);
  }

  private static byte[] hexText(byte[] raw) {
    return text(HexFormat.of().formatHex(raw));
  }
}
