package dev.holdfast.keycloak;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.bouncycastle.util.Arrays.concatenate;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.passwords.Hashing;
import java.net.URI;
import java.nio.ByteBuffer;
import java.security.GeneralSecurityException;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.Signature;
import java.security.interfaces.ECPublicKey;
import java.util.Base64;
import java.util.HexFormat;
import java.util.Map;
import java.util.UUID;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.bouncycastle.util.BigIntegers;

/** A WebAuthn authenticator in software. */
final class SecurityKey {
  private static final Base64.Encoder BASE64 = Base64.getUrlEncoder().withoutPadding();
  private static final byte PRESENT = 1;
  private static final byte PRESENT_AND_VERIFIED = 5;

  private final byte[] id;
  private final KeyPair pair;
  private final int firstCount;
  private final byte flags;

  SecurityKey() throws GeneralSecurityException {
    this(1);
  }

  SecurityKey(int firstCount) throws GeneralSecurityException {
    this(UUID.randomUUID().toString().getBytes(UTF_8), newPair(), firstCount, PRESENT_AND_VERIFIED);
  }

  private SecurityKey(byte[] id, KeyPair pair, int firstCount, byte flags) {
    this.id = id;
    this.pair = pair;
    this.firstCount = firstCount;
    this.flags = flags;
  }

  /** Another key that claims this one's ID. */
  SecurityKey forged() throws GeneralSecurityException {
    return new SecurityKey(id, newPair(), firstCount, flags);
  }

  /** The same key, when it does not verify its user. */
  SecurityKey withoutPin() {
    return new SecurityKey(id, pair, firstCount, PRESENT);
  }

  private static KeyPair newPair() throws GeneralSecurityException {
    KeyPairGenerator generator = KeyPairGenerator.getInstance("EC");
    generator.initialize(256);
    return generator.generateKeyPair();
  }

  Map<String, Object> credential(String type) {
    var point = ((ECPublicKey) pair.getPublic()).getW();
    // A COSE key for ES256 is a CBOR map that ends with the two coordinates.
    byte[] key =
        concatenate(
            HexFormat.of().parseHex("a5010203262001215820"),
            BigIntegers.asUnsignedByteArray(32, point.getAffineX()),
            HexFormat.of().parseHex("225820"),
            BigIntegers.asUnsignedByteArray(32, point.getAffineY()));
    return People.credential(
        type,
        Map.of(),
        Map.of(
            "aaguid",
            new UUID(0, 0),
            "credentialId",
            Base64.getEncoder().encodeToString(id),
            "counter",
            firstCount,
            "credentialPublicKey",
            BASE64.encodeToString(key),
            "attestationStatementFormat",
            "none"));
  }

  /** Answers the challenge on the page. */
  Visit sign(Visit visit, String userHandle, int counter) throws Exception {
    Matcher challenge =
        Pattern.compile("challenge\\s*:\\s*['\"]([\\w-]+)").matcher(visit.document().html());
    assertTrue(challenge.find(), visit.page());
    URI page = URI.create(visit.document().location());
    byte[] client =
        Keycloak.json(
                Map.of(
                    "type",
                    "webauthn.get",
                    "challenge",
                    challenge.group(1),
                    "origin",
                    "http://" + page.getAuthority()))
            .getBytes(UTF_8);
    byte[] data =
        ByteBuffer.allocate(37)
            .put(Hashing.digest("sha256", page.getHost().getBytes(UTF_8)))
            .put(flags)
            .putInt(counter)
            .array();
    Signature signature = Signature.getInstance("SHA256withECDSA");
    signature.initSign(pair.getPrivate());
    signature.update(concatenate(data, Hashing.digest("sha256", client)));
    return visit.submit(
        "credentialId",
        BASE64.encodeToString(id),
        "clientDataJSON",
        BASE64.encodeToString(client),
        "authenticatorData",
        BASE64.encodeToString(data),
        "signature",
        BASE64.encodeToString(signature.sign()),
        "userHandle",
        BASE64.encodeToString(userHandle.getBytes(UTF_8)));
  }
}
