package dev.holdfast;

import com.google.protobuf.ByteString;
import dev.holdfast.v1.Credential;
import dev.holdfast.v1.Passkey;
import dev.holdfast.v1.Totp;
import java.util.List;
import java.util.Optional;

/** Converts between factors and the messages of the protocol. */
final class Factors {
  private Factors() {}

  static Factor read(Credential credential) {
    return switch (credential.getValueCase()) {
      case PASSWORD_HASH -> new Factor.Password(credential.getPasswordHash().getHash());
      case PASSKEY -> read(credential.getPasskey());
      case TOTP -> read(credential.getTotp());
      case RECOVERY_CODES ->
          new Factor.RecoveryCodes(
              credential.getRecoveryCodes().getCodesList().stream()
                  .map(
                      code ->
                          new Factor.RecoveryCode(
                              Secret.of(code.getHash()), Values.instantOrNull(code.getUseTime())))
                  .toList());
      case VALUE_NOT_SET -> new Factor.Unknown();
    };
  }

  static Factor.Passkey read(Passkey key) {
    return new Factor.Passkey(
        key.getRawId().toByteArray(),
        key.getPublicKey().toByteArray(),
        Integer.toUnsignedLong(key.getSignCount()),
        List.copyOf(key.getTransportsList()),
        key.hasBackupEligible() ? key.getBackupEligible() : null,
        key.hasBackupState() ? key.getBackupState() : null,
        key.hasUserVerified() ? key.getUserVerified() : null,
        key.getAaguid().toByteArray(),
        key.getUserHandle().toByteArray(),
        key.getRpId(),
        key.getAttestationObject().toByteArray(),
        key.getAttestationClientDataJson().toByteArray(),
        key.getSecondFactor());
  }

  private static Factor.Totp read(Totp totp) {
    return new Factor.Totp(
        new Secret(totp.getSecret()),
        totp.getAlgorithm(),
        totp.getDigits(),
        Values.duration(totp.getPeriod()));
  }

  static Credential write(String displayName, Factor factor) {
    Credential.Builder credential = Credential.newBuilder().setDisplayName(displayName);
    if (factor instanceof Factor.Password password) {
      credential.getPasswordHashBuilder().setHash(password.hash().text());
    } else if (factor instanceof Factor.Passkey key) {
      credential.setPasskey(write(key));
    } else if (factor instanceof Factor.Totp totp) {
      credential
          .getTotpBuilder()
          .setSecret(totp.secret().value)
          .setAlgorithm(totp.algorithm())
          .setDigits(totp.digits())
          .setPeriod(Values.duration(totp.period()));
    } else if (factor instanceof Factor.RecoveryCodes set) {
      var codes = credential.getRecoveryCodesBuilder();
      set.codes().forEach(code -> codes.addCodesBuilder().setHash(code.hash().text()));
    } else {
      throw new IllegalArgumentException("cannot store the factor " + factor);
    }
    return credential.build();
  }

  static Passkey write(Factor.Passkey key) {
    Passkey.Builder passkey =
        Passkey.newBuilder()
            .setRawId(ByteString.copyFrom(key.rawId()))
            .setPublicKey(ByteString.copyFrom(key.publicKey()))
            .setSignCount(signCount(key.signCount()))
            .addAllTransports(key.transports())
            .setAaguid(ByteString.copyFrom(key.aaguid()))
            .setUserHandle(ByteString.copyFrom(key.userHandle()))
            .setRpId(key.rpId())
            .setAttestationObject(ByteString.copyFrom(key.attestationObject()))
            .setAttestationClientDataJson(ByteString.copyFrom(key.attestationClientDataJson()))
            .setSecondFactor(key.secondFactor());
    Optional.ofNullable(key.backupEligible()).ifPresent(passkey::setBackupEligible);
    Optional.ofNullable(key.backupState()).ifPresent(passkey::setBackupState);
    Optional.ofNullable(key.userVerified()).ifPresent(passkey::setUserVerified);
    return passkey.build();
  }

  /** The counter has 32 bits and no sign. */
  static int signCount(long count) {
    if (count >>> Integer.SIZE != 0) {
      throw new IllegalArgumentException("signCount must be 0 to 4294967295");
    }
    return (int) count;
  }
}
