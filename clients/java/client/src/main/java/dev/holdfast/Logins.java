package dev.holdfast;

import com.google.protobuf.ByteString;
import com.google.protobuf.FieldMask;
import dev.holdfast.v1.CredentialKind;
import dev.holdfast.v1.CredentialServiceGrpc;
import dev.holdfast.v1.GetLoginRecordRequest;
import dev.holdfast.v1.IdentifierKind;
import dev.holdfast.v1.LoginResult;
import dev.holdfast.v1.RecordLoginRequest;
import java.time.Instant;
import java.util.EnumSet;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/** A login has three steps: find the record, check a credential, and record the result. */
public final class Logins {
  private static final GetLoginRecordRequest ALL_KINDS =
      GetLoginRecordRequest.newBuilder()
          .addAllCredentialKinds(
              EnumSet.complementOf(
                  EnumSet.of(
                      CredentialKind.CREDENTIAL_KIND_UNSPECIFIED, CredentialKind.UNRECOGNIZED)))
          .build();

  private final Holdfast holdfast;
  private final GetLoginRecordRequest wanted;

  /** Null: now. */
  private final Instant time;

  Logins(Holdfast holdfast) {
    this(holdfast, ALL_KINDS, null);
  }

  private Logins(Holdfast holdfast, GetLoginRecordRequest wanted, Instant time) {
    this.holdfast = holdfast;
    this.wanted = wanted;
    this.time = time;
  }

  /** The same, whose records have only these kinds of credential instead of all. */
  public Logins only(CredentialKind... kinds) {
    return new Logins(
        holdfast,
        wanted.toBuilder().clearCredentialKinds().addAllCredentialKinds(List.of(kinds)).build(),
        time);
  }

  /** The same, whose records have these fields of the account, or all if none is named. */
  public Logins withAccount(String... fields) {
    return new Logins(holdfast, wanted.toBuilder().setReadMask(mask(fields)).build(), time);
  }

  /** The same, which records logins that took place at this time instead of now. */
  public Logins at(Instant when) {
    return new Logins(holdfast, wanted, when);
  }

  /**
   * The record for an email address, user name or phone number. Empty if there is none, or if the
   * text is malformed.
   */
  public Optional<LoginRecord> find(String typed) {
    return finding(request().setIdentifier(typed)).await();
  }

  /** As {@link #find}, without blocking. */
  public CompletableFuture<Optional<LoginRecord>> findAsync(String typed) {
    return finding(request().setIdentifier(typed)).handOver();
  }

  /** The record of an account. */
  public Optional<LoginRecord> findById(String accountId) {
    return finding(request().setName(holdfast.accountName(accountId))).await();
  }

  /** As {@link #findById}, without blocking. */
  public CompletableFuture<Optional<LoginRecord>> findByIdAsync(String accountId) {
    return finding(request().setName(holdfast.accountName(accountId))).handOver();
  }

  /** The record of the account that has this passkey. */
  public Optional<LoginRecord> findByPasskey(byte[] rawId) {
    return finding(request().setPasskeyRawId(ByteString.copyFrom(rawId))).await();
  }

  /** As {@link #findByPasskey}, without blocking. */
  public CompletableFuture<Optional<LoginRecord>> findByPasskeyAsync(byte[] rawId) {
    return finding(request().setPasskeyRawId(ByteString.copyFrom(rawId))).handOver();
  }

  /** The record of the account that is linked to this subject of an identity provider. */
  public Optional<LoginRecord> findExternal(String issuer, String subject) {
    return finding(external(issuer, subject)).await();
  }

  /** As {@link #findExternal}, without blocking. */
  public CompletableFuture<Optional<LoginRecord>> findExternalAsync(String issuer, String subject) {
    return finding(external(issuer, subject)).handOver();
  }

  /**
   * Records a login, and uses up its code or signature. Admit the person only afterwards. It fails
   * with CREDENTIAL_USED after a replay, and with ETAG_MISMATCH or CREDENTIAL_NOT_FOUND if the
   * credential has changed since it was read.
   */
  public LoginOutcome succeeded(String accountId, Proof proof) {
    return recording(accountId, LoginResult.LOGIN_RESULT_SUCCESS, proof.use.toBuilder()).await();
  }

  /** As {@link #succeeded(String, Proof)}, without blocking. */
  public CompletableFuture<LoginOutcome> succeededAsync(String accountId, Proof proof) {
    return recording(accountId, LoginResult.LOGIN_RESULT_SUCCESS, proof.use.toBuilder()).handOver();
  }

  /** Records a login without a stored credential, by a method such as {@code google}. */
  public LoginOutcome succeeded(String accountId, String method) {
    return recording(accountId, LoginResult.LOGIN_RESULT_SUCCESS, by(method)).await();
  }

  /** As {@link #succeeded(String, String)}, without blocking. */
  public CompletableFuture<LoginOutcome> succeededAsync(String accountId, String method) {
    return recording(accountId, LoginResult.LOGIN_RESULT_SUCCESS, by(method)).handOver();
  }

  /**
   * Records a login like {@link #succeeded(String, Proof)}, and stores its session, as one change.
   * It also fails with STATE_FORBIDS unless the account is active.
   */
  public CompletedLogin complete(String accountId, Proof proof, NewSession session) {
    return completing(accountId, proof.use, session).await();
  }

  /** As {@link #complete(String, Proof, NewSession)}, without blocking. */
  public CompletableFuture<CompletedLogin> completeAsync(
      String accountId, Proof proof, NewSession session) {
    return completing(accountId, proof.use, session).handOver();
  }

  /** Completes a login without a stored credential, by a method such as {@code google}. */
  public CompletedLogin complete(String accountId, String method, NewSession session) {
    return completing(accountId, by(method).build(), session).await();
  }

  /** As {@link #complete(String, String, NewSession)}, without blocking. */
  public CompletableFuture<CompletedLogin> completeAsync(
      String accountId, String method, NewSession session) {
    return completing(accountId, by(method).build(), session).handOver();
  }

  /** Records a failed login. The realm may suspend the account after too many. */
  public LoginOutcome failed(String accountId, String method) {
    return recording(accountId, LoginResult.LOGIN_RESULT_FAILURE, by(method)).await();
  }

  /** As {@link #failed}, without blocking. */
  public CompletableFuture<LoginOutcome> failedAsync(String accountId, String method) {
    return recording(accountId, LoginResult.LOGIN_RESULT_FAILURE, by(method)).handOver();
  }

  static FieldMask mask(String... fields) {
    return FieldMask.newBuilder()
        .addAllPaths(fields.length == 0 ? List.of("*") : List.of(fields))
        .build();
  }

  private static RecordLoginRequest.Builder by(String method) {
    return RecordLoginRequest.newBuilder().setMethod(method);
  }

  private GetLoginRecordRequest.Builder request() {
    return wanted.toBuilder().setParent(holdfast.realmName());
  }

  private GetLoginRecordRequest.Builder external(String issuer, String subject) {
    return request()
        .setIdentifierKind(IdentifierKind.IDENTIFIER_KIND_EXTERNAL)
        .setIssuer(issuer)
        .setIdentifier(subject);
  }

  private Pending<Optional<LoginRecord>> finding(GetLoginRecordRequest.Builder request) {
    return holdfast
        .start(CredentialServiceGrpc.getGetLoginRecordMethod(), request.build(), true)
        .absentIfInvalid(request.getPasskeyRawId().isEmpty() ? "identifier" : "passkey_raw_id")
        .mapFound(LoginRecord::of);
  }

  private Pending<LoginOutcome> recording(
      String accountId, LoginResult result, RecordLoginRequest.Builder request) {
    request.setName(holdfast.accountName(accountId)).setResult(result);
    if (time != null) {
      request.setTime(Values.timestamp(time));
    }
    return holdfast
        .start(CredentialServiceGrpc.getRecordLoginMethod(), request.build(), false)
        .map(done -> new LoginOutcome(done.getState(), LastLogins.of(done.getActivity())));
  }

  Pending<CompletedLogin> completing(String accountId, RecordLoginRequest use, NewSession session) {
    if (!session.realmName.equals(holdfast.realmName())) {
      throw new IllegalArgumentException("the items must belong to " + holdfast.realmName());
    }
    var request =
        session.request.toBuilder()
            .setName(holdfast.accountName(accountId))
            .setResult(LoginResult.LOGIN_RESULT_SUCCESS)
            .setMethod(use.getMethod());
    switch (use.getUsedCase()) {
      case PASSWORD -> request.setPassword(use.getPassword());
      case PASSKEY -> request.setPasskey(use.getPasskey());
      case RECOVERY_CODE -> request.setRecoveryCode(use.getRecoveryCode());
      case TOTP -> request.setTotp(use.getTotp());
      case USED_NOT_SET -> request.clearUsed();
    }
    if (time != null) {
      request.setTime(Values.timestamp(time));
    }
    return holdfast
        .start(CredentialServiceGrpc.getCompleteLoginMethod(), request.build(), false)
        .map(
            done ->
                new CompletedLogin(
                    done.getState(),
                    LastLogins.of(done.getActivity()),
                    done.getSessionEtag(),
                    Values.instantOrNull(done.getSessionExpireTime())));
  }
}
