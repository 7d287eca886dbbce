package dev.holdfast.keycloak;

import com.google.protobuf.ByteString;
import dev.holdfast.Values;
import dev.holdfast.passwords.Hashing;
import dev.holdfast.v1.Credential;
import dev.holdfast.v1.Passkey;
import dev.holdfast.v1.PasswordHash;
import dev.holdfast.v1.RecoveryCodes;
import dev.holdfast.v1.Totp;
import dev.holdfast.v1.TotpAlgorithm;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import org.keycloak.credential.CredentialModel;
import org.keycloak.models.ModelException;
import org.keycloak.models.ModelValidationException;
import org.keycloak.models.credential.OTPCredentialModel;
import org.keycloak.models.credential.PasswordCredentialModel;
import org.keycloak.models.credential.RecoveryAuthnCodesCredentialModel;
import org.keycloak.models.credential.WebAuthnCredentialModel;
import org.keycloak.models.credential.dto.OTPCredentialData;
import org.keycloak.models.credential.dto.PasswordCredentialData;
import org.keycloak.models.credential.dto.RecoveryAuthnCodeRepresentation;
import org.keycloak.models.credential.dto.RecoveryAuthnCodesSecretData;
import org.keycloak.models.credential.dto.WebAuthnCredentialData;
import org.keycloak.models.utils.Base32;
import org.keycloak.models.utils.RecoveryAuthnCodesUtils;
import org.keycloak.util.JsonSerialization;

/** Converts credentials between the forms of Holdfast and Keycloak. */
final class CredentialForms {
  static final String PASSWORD = PasswordCredentialModel.TYPE;
  static final String APP = OTPCredentialModel.TYPE;
  static final String KEY = WebAuthnCredentialModel.TYPE_TWOFACTOR;
  static final String PASSKEY = WebAuthnCredentialModel.TYPE_PASSWORDLESS;
  static final String RECOVERY = RecoveryAuthnCodesCredentialModel.TYPE;

  /** How the hash of a recovery code begins that Keycloak has made. */
  static final String CODE_PREFIX = "$sha512$$";

  private static final int HANDLE_BYTES_MAX = 64;
  private static final Base64.Encoder BASE64 = Base64.getEncoder().withoutPadding();

  private CredentialForms() {}

  static String typeOf(Credential stored) {
    return switch (stored.getValueCase()) {
      case PASSWORD_HASH -> PASSWORD;
      case TOTP -> APP;
      case RECOVERY_CODES -> RECOVERY;
      case PASSKEY -> replacesPassword(stored.getPasskey()) ? PASSKEY : KEY;
      case VALUE_NOT_SET ->
          throw new ModelException(
              "the account has a kind of credential that needs a newer provider");
    };
  }

  /** A key replaces the password only if it was registered for that through this provider. */
  private static boolean replacesPassword(Passkey key) {
    return key.getUserHandle().toStringUtf8().startsWith("f:")
        && key.getUserVerified()
        && !key.getSecondFactor();
  }

  static CredentialModel toKeycloak(Credential stored) {
    String type = typeOf(stored);
    CredentialModel model =
        switch (type) {
          case PASSWORD -> StoredHashes.model(stored.getPasswordHash().getHash());
          case APP -> app(stored.getTotp());
          case RECOVERY -> codes(stored.getRecoveryCodes());
          default -> key(type, stored.getPasskey());
        };
    model.setType(type);
    model.setId(stored.getCredentialId());
    model.setUserLabel(stored.getDisplayName().isEmpty() ? null : stored.getDisplayName());
    model.setCreatedDate(
        Values.instant(stored.hasPasswordHash() ? stored.getUpdateTime() : stored.getCreateTime())
            .toEpochMilli());
    return model;
  }

  /** Empty if Holdfast has no such kind, as for HOTP and the credentials of other extensions. */
  static Optional<Credential> toHoldfast(CredentialModel model, String userId) {
    var stored = Credential.newBuilder().setDisplayName(Objects.toString(model.getUserLabel(), ""));
    try {
      Optional<Credential.Builder> filled =
          switch (model.getType()) {
            case PASSWORD ->
                hash(PasswordCredentialModel.createFromCredentialModel(model))
                    .map(hash -> stored.setPasswordHash(PasswordHash.newBuilder().setHash(hash)));
            case APP ->
                totp(OTPCredentialModel.createFromCredentialModel(model)).map(stored::setTotp);
            case KEY, PASSKEY -> Optional.of(stored.setPasskey(passkey(model, userId)));
            case RECOVERY -> Optional.of(stored.setRecoveryCodes(recoveryCodes(model)));
            default -> Optional.empty();
          };
      return filled.map(Credential.Builder::build);
    } catch (IOException | RuntimeException damaged) {
      // The cause's message may quote the secret.
      throw new ModelValidationException(
          "The credential of the type " + model.getType() + " is damaged.");
    }
  }

  private static Optional<String> hash(PasswordCredentialModel model) {
    PasswordCredentialData data = model.getPasswordCredentialData();
    String value = model.getPasswordSecretData().getValue();
    Map<String, List<String>> given = data.getAdditionalParameters();
    Supplier<String> rest =
        () ->
            "$"
                + BASE64.encodeToString(model.getPasswordSecretData().getSalt())
                + "$"
                + BASE64.encodeToString(Hashing.decode(value));
    return Optional.ofNullable(
        switch (data.getAlgorithm()) {
          case StoredHashes.ID, "bcrypt" -> value;
          case "pbkdf2" -> "$pbkdf2-sha1$i=" + data.getHashIterations() + rest.get();
          case "pbkdf2-sha256", "pbkdf2-sha512" ->
              "$" + data.getAlgorithm() + "$i=" + data.getHashIterations() + rest.get();
          case "argon2" ->
              "$argon2%s$v=%s$m=%s,t=%s,p=%s%s"
                  .formatted(
                      given.get("type").get(0),
                      given.get("version").contains("1.0") ? 16 : 19,
                      given.get("memory").get(0),
                      data.getHashIterations(),
                      given.get("parallelism").get(0),
                      rest.get());
          default -> null;
        });
  }

  private static CredentialModel app(Totp totp) {
    return OTPCredentialModel.createTOTP(
        Base32.encode(totp.getSecret().toByteArray()),
        totp.getDigits(),
        (int) totp.getPeriod().getSeconds(),
        "Hmac" + TimeCodes.digestOf(totp),
        "BASE32");
  }

  private static Optional<Totp> totp(OTPCredentialModel model) {
    OTPCredentialData data = model.getOTPCredentialData();
    if (!OTPCredentialModel.TOTP.equals(data.getSubType())) {
      return Optional.empty();
    }
    var totp =
        Totp.newBuilder()
            .setSecret(ByteString.copyFrom(model.getDecodedSecret()))
            .setDigits(data.getDigits())
            .setAlgorithm(
                TotpAlgorithm.valueOf(data.getAlgorithm().replace("Hmac", "TOTP_ALGORITHM_")));
    totp.getPeriodBuilder().setSeconds(data.getPeriod());
    return Optional.of(totp.build());
  }

  private static CredentialModel key(String type, Passkey key) {
    ByteBuffer aaguid = ByteBuffer.wrap(Arrays.copyOf(key.getAaguid().toByteArray(), 16));
    return WebAuthnCredentialModel.create(
        type,
        null,
        new UUID(aaguid.getLong(), aaguid.getLong()).toString(),
        Base64.getEncoder().encodeToString(key.getRawId().toByteArray()),
        null,
        Base64.getUrlEncoder().withoutPadding().encodeToString(key.getPublicKey().toByteArray()),
        Integer.toUnsignedLong(key.getSignCount()),
        "none",
        Set.copyOf(key.getTransportsList()));
  }

  private static Passkey passkey(CredentialModel model, String userId) {
    WebAuthnCredentialData data =
        WebAuthnCredentialModel.createFromCredentialModel(model).getWebAuthnCredentialData();
    ByteString handle = ByteString.copyFromUtf8(userId);
    return Passkey.newBuilder()
        .setRawId(ByteString.copyFrom(Hashing.decode(data.getCredentialId())))
        .setPublicKey(ByteString.copyFrom(Hashing.decode(data.getCredentialPublicKey())))
        .setSignCount((int) data.getCounter())
        .addAllTransports(Objects.requireNonNullElse(data.getTransports(), Set.of()))
        .setAaguid(ByteString.fromHex(data.getAaguid().replace("-", "")))
        .setUserHandle(handle.substring(0, Math.min(handle.size(), HANDLE_BYTES_MAX)))
        .setUserVerified(model.getType().equals(PASSKEY))
        .setSecondFactor(model.getType().equals(KEY))
        .build();
  }

  /** Keycloak asks for a code by its number, and drops the used ones from the front of its list. */
  private static CredentialModel codes(RecoveryCodes set) {
    int count = set.getCodesCount();
    int dropped =
        set.getCodes(0).getHash().startsWith(CODE_PREFIX)
            ? Math.max(0, RecoveryAuthnCodesUtils.QUANTITY_OF_CODES_TO_GENERATE - count)
            : 0;
    var left =
        IntStream.range(0, count)
            .filter(at -> !set.getCodes(at).hasUseTime())
            .mapToObj(at -> new RecoveryAuthnCodeRepresentation(dropped + at + 1, ""))
            .toList();
    CredentialModel model = new CredentialModel();
    model.setSecretData(JsonSerialization.valueAsString(new RecoveryAuthnCodesSecretData(left)));
    model.setCredentialData(
        JsonSerialization.valueAsString(
            Map.of(
                "algorithm",
                StoredHashes.ID,
                "totalCodes",
                dropped + count,
                "remainingCodes",
                left.size())));
    return model;
  }

  private static RecoveryCodes recoveryCodes(CredentialModel model) throws IOException {
    var set = RecoveryCodes.newBuilder();
    for (var code :
        JsonSerialization.readValue(model.getSecretData(), RecoveryAuthnCodesSecretData.class)
            .getCodes()) {
      set.addCodesBuilder()
          .setHash(
              CODE_PREFIX
                  + BASE64.encodeToString(
                      Base64.getMimeDecoder().decode(code.getEncodedHashedValue())));
    }
    return set.build();
  }
}
