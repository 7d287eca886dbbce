package dev.holdfast;

import com.google.protobuf.ByteString;
import dev.holdfast.v1.TotpAlgorithm;
import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
import java.util.List;

/** What a login is checked against. The application checks it, and Holdfast stores it. */
public sealed interface Factor {
  /** The hash of a password, with its scheme and salt, such as {@code $argon2id$…}. */
  record Password(Secret hash) implements Factor {
    /** A password with this hash. */
    public Password(String hash) {
      this(Secret.of(hash));
    }
  }

  /** The secret of an authenticator app (RFC 6238). */
  record Totp(Secret secret, TotpAlgorithm algorithm, int digits, Duration period)
      implements Factor {
    /** With the parameters that all apps support: SHA-1, six digits and 30 seconds. */
    public Totp(byte[] secret) {
      this(Secret.of(secret), TotpAlgorithm.TOTP_ALGORITHM_SHA1, 6, Duration.ofSeconds(30));
    }
  }

  /** A set of codes, each of which works once. */
  record RecoveryCodes(List<RecoveryCode> codes) implements Factor {
    /** New codes, which are hashed like passwords. */
    public static RecoveryCodes of(List<String> hashes) {
      return new RecoveryCodes(
          hashes.stream().map(hash -> new RecoveryCode(Secret.of(hash), null)).toList());
    }
  }

  /** One recovery code. The cluster sets {@code useTime}, which is null until the code is used. */
  record RecoveryCode(Secret hash, Instant useTime) {}

  /** A kind that only a later release knows. Do not admit a person who may need it. */
  record Unknown() implements Factor {}

  /**
   * A passkey (Web Authentication). An unknown flag is null, and other unknown parts are empty.
   *
   * @param secondFactor whether it makes its account require a second factor
   */
  record Passkey(
      byte[] rawId,
      byte[] publicKey,
      long signCount,
      List<String> transports,
      Boolean backupEligible,
      Boolean backupState,
      Boolean userVerified,
      byte[] aaguid,
      byte[] userHandle,
      String rpId,
      byte[] attestationObject,
      byte[] attestationClientDataJson,
      boolean secondFactor)
      implements Factor {

    /** Begins a passkey with the authenticator's ID for it, and its COSE key. */
    public static Builder builder(byte[] rawId, byte[] publicKey) {
      return new Builder(rawId, publicKey);
    }

    /** Compares the contents of the arrays. */
    @Override
    public boolean equals(Object other) {
      return other instanceof Passkey passkey && Factors.write(this).equals(Factors.write(passkey));
    }

    @Override
    public int hashCode() {
      return Arrays.hashCode(rawId);
    }

    /** Collects the optional parts of a registration. */
    public static final class Builder {
      private final dev.holdfast.v1.Passkey.Builder passkey = dev.holdfast.v1.Passkey.newBuilder();

      private Builder(byte[] rawId, byte[] publicKey) {
        passkey.setRawId(ByteString.copyFrom(rawId)).setPublicKey(ByteString.copyFrom(publicKey));
      }

      /** The authenticator's counter of signatures. */
      public Builder signCount(long count) {
        passkey.setSignCount(Factors.signCount(count));
        return this;
      }

      /** How browsers reach the authenticator, such as {@code usb}. */
      public Builder transports(List<String> names) {
        passkey.clearTransports().addAllTransports(names);
        return this;
      }

      /** The flags BE and BS. */
      public Builder backup(boolean eligible, boolean state) {
        passkey.setBackupEligible(eligible).setBackupState(state);
        return this;
      }

      /** The flag UV. */
      public Builder userVerified(boolean verified) {
        passkey.setUserVerified(verified);
        return this;
      }

      /** The model of the authenticator. */
      public Builder aaguid(byte[] model) {
        passkey.setAaguid(ByteString.copyFrom(model));
        return this;
      }

      /** The user handle of the registration. */
      public Builder userHandle(byte[] handle) {
        passkey.setUserHandle(ByteString.copyFrom(handle));
        return this;
      }

      /** The relying party, such as {@code example.com}. */
      public Builder rpId(String id) {
        passkey.setRpId(id);
        return this;
      }

      /** The attestation, for later checks. */
      public Builder attestation(byte[] object, byte[] clientDataJson) {
        passkey
            .setAttestationObject(ByteString.copyFrom(object))
            .setAttestationClientDataJson(ByteString.copyFrom(clientDataJson));
        return this;
      }

      /** Whether it is registered as a second factor, so that its account requires one. */
      public Builder secondFactor(boolean isOne) {
        passkey.setSecondFactor(isOne);
        return this;
      }

      /** The passkey. */
      public Passkey build() {
        return Factors.read(passkey.build());
      }
    }
  }
}
