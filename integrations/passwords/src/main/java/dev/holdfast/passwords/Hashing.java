package dev.holdfast.passwords;

import java.util.Base64;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.Semaphore;
import java.util.function.Supplier;
import org.bouncycastle.crypto.Digest;
import org.bouncycastle.crypto.digests.MD4Digest;
import org.bouncycastle.crypto.generators.Argon2BytesGenerator;
import org.bouncycastle.crypto.generators.PKCS5S2ParametersGenerator;
import org.bouncycastle.crypto.generators.SCrypt;
import org.bouncycastle.crypto.macs.HMac;
import org.bouncycastle.crypto.params.Argon2Parameters;
import org.bouncycastle.crypto.params.KeyParameter;
import org.bouncycastle.crypto.util.DigestFactory;

/** Bouncy Castle's hash functions, with a limit on the memory that stored hashes can demand. */
public final class Hashing {
  private static final int MEMORY_KIB_MAX = 256 << 10;

  /** All threads share the limit. A burst of logins would otherwise fill the heap. */
  private static final Semaphore FREE_KIB = new Semaphore(MEMORY_KIB_MAX, true);

  private Hashing() {}

  /** The digest of the joined parts. The name is one such as {@code sha256} or {@code SHA-1}. */
  public static byte[] digest(String name, byte[]... parts) {
    Digest digest = named(name);
    for (byte[] part : parts) {
      digest.update(part, 0, part.length);
    }
    byte[] result = new byte[digest.getDigestSize()];
    digest.doFinal(result, 0);
    return result;
  }

  /** The HMAC with the digest of this name. */
  public static byte[] hmac(String name, byte[] key, byte[] data) {
    HMac hmac = new HMac(named(name));
    hmac.init(new KeyParameter(key));
    hmac.update(data, 0, data.length);
    byte[] result = new byte[hmac.getMacSize()];
    hmac.doFinal(result, 0);
    return result;
  }

  /** A key of {@code length} bytes, derived with the digest of this name. */
  public static byte[] pbkdf2(byte[] secret, byte[] salt, String name, int rounds, int length) {
    var pbkdf2 = new PKCS5S2ParametersGenerator(named(name));
    pbkdf2.init(secret, salt, rounds);
    return ((KeyParameter) pbkdf2.generateDerivedParameters(8 * length)).getKey();
  }

  static byte[] scrypt(byte[] secret, byte[] salt, int cost, int block, int lanes, int length) {
    return withMemory(
        (long) Math.max(cost, lanes) * block / 8,
        () -> SCrypt.generate(secret, salt, cost, block, lanes, length));
  }

  static byte[] argon2(
      byte[] secret, byte[] salt, String type, int version, Map<String, String> costs, int length) {
    int memoryKib = Integer.parseInt(costs.get("m"));
    int lanes = Integer.parseInt(costs.get("p"));
    // Argon2 takes at least 8 KiB for each lane.
    return withMemory(
        Math.max(memoryKib, 8L * lanes),
        () -> {
          Argon2BytesGenerator argon2 = new Argon2BytesGenerator();
          argon2.init(
              new Argon2Parameters.Builder(List.of("d", "i", "id").indexOf(type))
                  .withVersion(version)
                  .withSalt(salt)
                  .withMemoryAsKB(memoryKib)
                  .withIterations(Integer.parseInt(costs.get("t")))
                  .withParallelism(lanes)
                  .build());
          byte[] key = new byte[length];
          argon2.generateBytes(secret, key);
          return key;
        });
  }

  /** Reads Base64, also in the alphabets of URLs and of passlib. */
  public static byte[] decode(String text) {
    return Base64.getDecoder().decode(text.replace('.', '+').replace('-', '+').replace('_', '/'));
  }

  private static byte[] withMemory(long kib, Supplier<byte[]> work) {
    if (kib < 0 || kib > MEMORY_KIB_MAX) {
      throw new IllegalArgumentException("the hash needs more than 256 MiB");
    }
    FREE_KIB.acquireUninterruptibly((int) kib);
    try {
      return work.get();
    } finally {
      FREE_KIB.release((int) kib);
    }
  }

  private static Digest named(String name) {
    return switch (name.toLowerCase(Locale.ROOT).replace("-", "")) {
      case "md4" -> new MD4Digest();
      case "md5" -> DigestFactory.createMD5();
      case "", "sha", "sha1" -> DigestFactory.createSHA1();
      case "sha224" -> DigestFactory.createSHA224();
      case "sha256" -> DigestFactory.createSHA256();
      case "sha384" -> DigestFactory.createSHA384();
      case "sha512" -> DigestFactory.createSHA512();
      default -> throw new IllegalArgumentException("unknown hash function");
    };
  }
}
