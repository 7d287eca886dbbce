package dev.holdfast.keycloak;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.holdfast.v1.Totp;
import java.nio.ByteBuffer;
import java.security.MessageDigest;
import java.security.SecureRandom;
import java.time.Instant;
import java.util.Base64;
import java.util.Locale;
import java.util.OptionalLong;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.bouncycastle.crypto.Digest;
import org.bouncycastle.crypto.digests.SHA1Digest;
import org.bouncycastle.crypto.digests.SHA256Digest;
import org.bouncycastle.crypto.digests.SHA512Digest;
import org.bouncycastle.crypto.generators.Argon2BytesGenerator;
import org.bouncycastle.crypto.generators.OpenBSDBCrypt;
import org.bouncycastle.crypto.generators.PKCS5S2ParametersGenerator;
import org.bouncycastle.crypto.generators.SCrypt;
import org.bouncycastle.crypto.macs.HMac;
import org.bouncycastle.crypto.params.Argon2Parameters;
import org.bouncycastle.crypto.params.KeyParameter;

/**
 * Compares passwords and one-time codes with what Holdfast stores, using Keycloak's own library.
 */
final class Secrets {
  /** Keycloak's own parameters, which are one of OWASP's recommendations. */
  private static final String CURRENT = "$argon2id$v=19$m=7168,t=5,p=1$";

  private static final long MEMORY_KIB_MAX = 256 << 10;
  private static final SecureRandom RANDOM = new SecureRandom();

  /** What Spring Security, LDAP servers and Django write before a hash that names its scheme. */
  private static final Pattern LABEL =
      Pattern.compile("^(?:\\{[\\w@-]+\\}|argon2|bcrypt\\$)(?=\\$(?:2|argon2))");

  private static final String SALT_AND_KEY = "\\$([^$]*)\\$([^$]{16,})";
  private static final Pattern ARGON2 =
      Pattern.compile("\\$argon2(id|i)\\$v=19\\$m=(\\d+),t=(\\d+),p=(\\d+)" + SALT_AND_KEY);
  private static final Pattern SCRYPT =
      Pattern.compile("\\$scrypt\\$ln=(\\d\\d?),r=(\\d\\d?),p=(\\d\\d?)" + SALT_AND_KEY);
  private static final Pattern PBKDF2 =
      Pattern.compile(
          "(\\$pbkdf2-?|pbkdf2_)(sha1|sha256|sha512|)\\$(?:i=)?(\\d+)(?:,l=\\d+)?" + SALT_AND_KEY);

  private Secrets() {}

  static String hash(String password) {
    byte[] salt = new byte[16];
    RANDOM.nextBytes(salt);
    byte[] key = argon2(password.getBytes(UTF_8), salt, Argon2Parameters.ARGON2_id, 7168, 5, 1, 32);
    Base64.Encoder base64 = Base64.getEncoder().withoutPadding();
    return CURRENT + base64.encodeToString(salt) + "$" + base64.encodeToString(key);
  }

  /** Another service may use Argon2id with other parameters, so any such hash is kept. */
  static boolean isOutdated(String hash) {
    return !hash.startsWith("$argon2id$");
  }

  /** Throws IllegalArgumentException if the hash has an unknown form. */
  static boolean matches(String password, String stored) {
    byte[] secret = password.getBytes(UTF_8);
    String hash = LABEL.matcher(stored).replaceFirst("");
    if (hash.matches("\\$2[aby]\\$.*")) {
      return OpenBSDBCrypt.checkPassword(hash, secret);
    }
    Matcher parts = ARGON2.matcher(hash);
    if (parts.matches()) {
      byte[] key = decode(parts.group(6));
      int type =
          parts.group(1).equals("id") ? Argon2Parameters.ARGON2_id : Argon2Parameters.ARGON2_i;
      // Argon2 takes at least 8 KiB for each lane.
      checkMemory(Math.max(number(parts, 2), 8L * number(parts, 4)));
      return MessageDigest.isEqual(
          key,
          argon2(
              secret,
              decode(parts.group(5)),
              type,
              number(parts, 2),
              number(parts, 3),
              number(parts, 4),
              key.length));
    }
    if (parts.usePattern(SCRYPT).matches()) {
      byte[] key = decode(parts.group(5));
      checkMemory((1L << Math.min(number(parts, 1), 40)) * number(parts, 2) / 8);
      return MessageDigest.isEqual(
          key,
          SCrypt.generate(
              secret,
              decode(parts.group(4)),
              1 << number(parts, 1),
              number(parts, 2),
              number(parts, 3),
              key.length));
    }
    if (parts.usePattern(PBKDF2).matches()) {
      byte[] key = decode(parts.group(5));
      boolean isDjango = parts.group(1).endsWith("_");
      var pbkdf2 = new PKCS5S2ParametersGenerator(digest(parts.group(2)));
      pbkdf2.init(
          secret,
          isDjango ? parts.group(4).getBytes(UTF_8) : decode(parts.group(4)),
          number(parts, 3));
      return MessageDigest.isEqual(
          key, ((KeyParameter) pbkdf2.generateDerivedParameters(8 * key.length)).getKey());
    }
    throw new IllegalArgumentException("the hash has an unknown form");
  }

  /** The time step of this code (RFC 6238), if it is the current one or next to it. */
  static OptionalLong stepOf(String code, Totp totp, Instant now) {
    long current = now.getEpochSecond() / (totp.hasPeriod() ? totp.getPeriod().getSeconds() : 30);
    int digits = totp.getDigits() == 0 ? 6 : totp.getDigits();
    HMac hmac = new HMac(digest(totp.getAlgorithm().name().toLowerCase(Locale.ROOT)));
    hmac.init(new KeyParameter(totp.getSecret().toByteArray()));
    for (long step = current - 1; step <= current + 1; step++) {
      byte[] mac = new byte[hmac.getMacSize()];
      hmac.update(ByteBuffer.allocate(8).putLong(step).array(), 0, 8);
      hmac.doFinal(mac, 0);
      int number = ByteBuffer.wrap(mac).getInt(mac[mac.length - 1] & 15) & Integer.MAX_VALUE;
      String expected = String.format(Locale.ROOT, "%010d", number).substring(10 - digits);
      if (MessageDigest.isEqual(expected.getBytes(UTF_8), code.getBytes(UTF_8))) {
        return OptionalLong.of(step);
      }
    }
    return OptionalLong.empty();
  }

  private static byte[] argon2(
      byte[] secret, byte[] salt, int type, int memoryKib, int rounds, int lanes, int length) {
    Argon2BytesGenerator argon2 = new Argon2BytesGenerator();
    argon2.init(
        new Argon2Parameters.Builder(type)
            .withVersion(Argon2Parameters.ARGON2_VERSION_13)
            .withSalt(salt)
            .withMemoryAsKB(memoryKib)
            .withIterations(rounds)
            .withParallelism(lanes)
            .build());
    byte[] key = new byte[length];
    argon2.generateBytes(secret, key);
    return key;
  }

  private static void checkMemory(long kib) {
    if (kib > MEMORY_KIB_MAX) {
      throw new IllegalArgumentException("the hash needs more than 256 MiB");
    }
  }

  private static Digest digest(String name) {
    if (name.endsWith("sha512")) {
      return new SHA512Digest();
    }
    return name.endsWith("sha256") ? new SHA256Digest() : new SHA1Digest();
  }

  private static int number(Matcher parts, int group) {
    return Integer.parseInt(parts.group(group));
  }

  /** Reads Base64, also in the alphabets of URLs and of passlib. */
  private static byte[] decode(String text) {
    return Base64.getDecoder().decode(text.replace('.', '+').replace('-', '+').replace('_', '/'));
  }
}
