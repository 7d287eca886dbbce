package dev.holdfast;

import dev.holdfast.v1.PasskeyUse;
import dev.holdfast.v1.PasswordUse;
import dev.holdfast.v1.RecordLoginRequest;
import dev.holdfast.v1.RecoveryCodeUse;
import dev.holdfast.v1.TotpUse;
import java.util.Optional;

/** The credential that the application has checked, in the version that it has read. */
public final class Proof {
  final RecordLoginRequest use;

  private Proof(String method, RecordLoginRequest.Builder use) {
    this.use = use.setMethod(method).build();
  }

  /** What the account's activity shows, such as {@code totp}. */
  public String method() {
    return use.getMethod();
  }

  /** Refuses a second factor, because it could otherwise serve as both. */
  String firstMethod() {
    if (!use.hasPassword() && !use.getPasskey().getUserVerified()) {
      throw new IllegalArgumentException("this proof is no first factor: " + method());
    }
    return method();
  }

  /** The password has matched. */
  public static Proof password(StoredCredential<Factor.Password> password) {
    var use = PasswordUse.newBuilder().setCredentialId(password.id()).setEtag(password.etag());
    return new Proof("password", RecordLoginRequest.newBuilder().setPassword(use));
  }

  /** The app's code for this step has matched. A step is the Unix time divided by the period. */
  public static Proof totp(StoredCredential<Factor.Totp> app, long timeStep) {
    if (timeStep < 0) {
      throw new IllegalArgumentException("timeStep must not be negative");
    }
    var use =
        TotpUse.newBuilder().setCredentialId(app.id()).setEtag(app.etag()).setTimeStep(timeStep);
    return new Proof("totp", RecordLoginRequest.newBuilder().setTotp(use));
  }

  /** The recovery code at this position has matched. */
  public static Proof recoveryCode(StoredCredential<Factor.RecoveryCodes> codes, int index) {
    var use =
        RecoveryCodeUse.newBuilder()
            .setCredentialId(codes.id())
            .setEtag(codes.etag())
            .setIndex(index);
    return new Proof("recovery_code", RecordLoginRequest.newBuilder().setRecoveryCode(use));
  }

  /**
   * A signature was valid, and had this counter and these flags. {@code backupState} may be null.
   */
  public static Proof passkey(
      StoredCredential<Factor.Passkey> key,
      long signCount,
      boolean userVerified,
      Boolean backupState) {
    var use =
        PasskeyUse.newBuilder()
            .setCredentialId(key.id())
            .setEtag(key.etag())
            .setSignCount(Factors.signCount(signCount))
            .setUserVerified(userVerified);
    Optional.ofNullable(backupState).ifPresent(use::setBackupState);
    return new Proof("passkey", RecordLoginRequest.newBuilder().setPasskey(use));
  }
}
