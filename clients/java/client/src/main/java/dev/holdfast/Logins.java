package dev.holdfast;

import com.google.protobuf.ByteString;
import com.google.protobuf.FieldMask;
import dev.holdfast.v1.BeginLoginRequest;
import dev.holdfast.v1.CredentialKind;
import dev.holdfast.v1.CredentialServiceGrpc;
import dev.holdfast.v1.GetLoginRecordRequest;
import dev.holdfast.v1.IdentifierKind;
import dev.holdfast.v1.LoginResult;
import dev.holdfast.v1.OtherFactors;
import dev.holdfast.v1.RecordLoginRequest;
import io.grpc.Status;
import java.time.Instant;
import java.util.EnumSet;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * A login has three steps: find the record, check a credential, and record the result. If the
 * account needs a second factor, {@link #pend} and {@link #pending} lead from the first to it.
 */
public final class Logins {
  private static final GetLoginRecordRequest ALL_KINDS =
      GetLoginRecordRequest.newBuilder()
          .addAllCredentialKinds(
              EnumSet.complementOf(
                  EnumSet.of(
                      CredentialKind.CREDENTIAL_KIND_UNSPECIFIED, CredentialKind.UNRECOGNIZED)))
          .build();

  private static final int PENDING_LOGIN_LENGTH_MAX = 512;

  private final Holdfast holdfast;
  private final GetLoginRecordRequest wanted;

  /** Has only what this view adds to each login: its time, and its other factors. */
  private final RecordLoginRequest added;

  Logins(Holdfast holdfast) {
    this(holdfast, ALL_KINDS, RecordLoginRequest.getDefaultInstance());
  }

  private Logins(Holdfast holdfast, GetLoginRecordRequest wanted, RecordLoginRequest added) {
    this.holdfast = holdfast;
    this.wanted = wanted;
    this.added = added;
  }

  /** The same, whose records have only these kinds of credential instead of all. */
  public Logins only(CredentialKind... kinds) {
    return new Logins(
        holdfast,
        wanted.toBuilder().clearCredentialKinds().addAllCredentialKinds(List.of(kinds)).build(),
        added);
  }

  /** The same, whose records have these fields of the account, or all if none is named. */
  public Logins withAccount(String... fields) {
    return new Logins(holdfast, wanted.toBuilder().setReadMask(mask(fields)).build(), added);
  }

  /** The same, which records logins that took place at this time instead of now. */
  public Logins at(Instant when) {
    return adding(added.toBuilder().setTime(Values.timestamp(when)));
  }

  /**
   * The same, which records history. Such a login lets nobody in, so it needs neither an active
   * account nor a second factor, and cannot store a session.
   */
  public Logins past(Instant when) {
    return adding(at(when).added.toBuilder().setIsPast(true));
  }

  /**
   * The same for a login whose first factor the application has just verified, as in a form with
   * both a password and a code. A failure counts as that of a second factor.
   */
  public Logins firstFactorVerified() {
    return adding(OtherFactors.newBuilder().setFirstFactorVerified(true));
  }

  /** The same for a login with a right second factor that Holdfast does not store, as by SMS. */
  public Logins secondFactorVerified() {
    return adding(OtherFactors.newBuilder().setSecondFactorVerified(true));
  }

  /** The same for a login that needs no second factor, for a reason like {@code trusted_device}. */
  public Logins waivingSecondFactor(String why) {
    return adding(OtherFactors.newBuilder().setSecondFactorWaiver(why));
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
   * Begins a pending login after a right first factor. Keep its token with the browser until the
   * second factor arrives. It is no session, and lasts five minutes.
   */
  public Secret pend(LoginRecord login, Proof first) {
    return pend(login, first.firstMethod());
  }

  /** As {@link #pend(LoginRecord, Proof)}, without blocking. */
  public CompletableFuture<Secret> pendAsync(LoginRecord login, Proof first) {
    return pendAsync(login, first.firstMethod());
  }

  /** Begins a pending login after a first factor without a credential, such as {@code google}. */
  public Secret pend(LoginRecord login, String method) {
    return beginning(login, method).await();
  }

  /** As {@link #pend(LoginRecord, String)}, without blocking. */
  public CompletableFuture<Secret> pendAsync(LoginRecord login, String method) {
    return beginning(login, method).handOver();
  }

  /**
   * The record of a pending login. Empty if that has ended, or if the account is locked. The record
   * remembers the token, and each call that takes the record sends it. {@code token} may be any
   * text, or null. {@link Sessions#finish} also reports a wrong code.
   */
  public Optional<LoginRecord> pending(String token) {
    return resuming(token).await();
  }

  /** As {@link #pending}, without blocking. */
  public CompletableFuture<Optional<LoginRecord>> pendingAsync(String token) {
    return resuming(token).handOver();
  }

  /**
   * Records a login, and uses up its code or signature. Admit the person only afterwards. It fails
   * with CREDENTIAL_USED after a replay, and with ETAG_MISMATCH or CREDENTIAL_NOT_FOUND if the
   * credential has changed since it was read. It fails with STATE_FORBIDS unless the account is
   * active, and with SECOND_FACTOR_REQUIRED if a factor is missing.
   */
  public LoginOutcome succeeded(String accountId, Proof proof) {
    return recording(accountId, LoginResult.LOGIN_RESULT_SUCCESS, proof.use.toBuilder()).await();
  }

  /** As {@link #succeeded(String, Proof)}, without blocking. */
  public CompletableFuture<LoginOutcome> succeededAsync(String accountId, Proof proof) {
    return recording(accountId, LoginResult.LOGIN_RESULT_SUCCESS, proof.use.toBuilder()).handOver();
  }

  /** As {@link #succeeded(String, Proof)}, and uses up the record's pending login. */
  public LoginOutcome succeeded(LoginRecord login, Proof proof) {
    return continuing(login).succeeded(login.accountId(), proof);
  }

  /** As {@link #succeeded(LoginRecord, Proof)}, without blocking. */
  public CompletableFuture<LoginOutcome> succeededAsync(LoginRecord login, Proof proof) {
    return continuing(login).succeededAsync(login.accountId(), proof);
  }

  /** Records a login without a stored credential, by a method such as {@code google}. */
  public LoginOutcome succeeded(String accountId, String method) {
    return recording(accountId, LoginResult.LOGIN_RESULT_SUCCESS, by(method)).await();
  }

  /** As {@link #succeeded(String, String)}, without blocking. */
  public CompletableFuture<LoginOutcome> succeededAsync(String accountId, String method) {
    return recording(accountId, LoginResult.LOGIN_RESULT_SUCCESS, by(method)).handOver();
  }

  /** As {@link #succeeded(String, String)}, and uses up the record's pending login. */
  public LoginOutcome succeeded(LoginRecord login, String method) {
    return continuing(login).succeeded(login.accountId(), method);
  }

  /** As {@link #succeeded(LoginRecord, String)}, without blocking. */
  public CompletableFuture<LoginOutcome> succeededAsync(LoginRecord login, String method) {
    return continuing(login).succeededAsync(login.accountId(), method);
  }

  /**
   * Records a login like {@link #succeeded(String, Proof)}, and stores its session, as one change.
   * A second factor needs its first: see {@link #firstFactorVerified}.
   */
  public CompletedLogin complete(String accountId, Proof proof, NewSession session) {
    return completing(accountId, proof.use, session).await();
  }

  /** As {@link #complete(String, Proof, NewSession)}, without blocking. */
  public CompletableFuture<CompletedLogin> completeAsync(
      String accountId, Proof proof, NewSession session) {
    return completing(accountId, proof.use, session).handOver();
  }

  /** As {@link #complete(String, Proof, NewSession)}, and uses up the record's pending login. */
  public CompletedLogin complete(LoginRecord login, Proof proof, NewSession session) {
    return continuing(login).complete(login.accountId(), proof, session);
  }

  /** As {@link #complete(LoginRecord, Proof, NewSession)}, without blocking. */
  public CompletableFuture<CompletedLogin> completeAsync(
      LoginRecord login, Proof proof, NewSession session) {
    return continuing(login).completeAsync(login.accountId(), proof, session);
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

  /** Records a failed first factor. The realm may lock the account after too many. */
  public LoginOutcome failed(String accountId, String method) {
    return failing(accountId, method).await();
  }

  /** As {@link #failed(String, String)}, without blocking. */
  public CompletableFuture<LoginOutcome> failedAsync(String accountId, String method) {
    return failing(accountId, method).handOver();
  }

  /**
   * Records a failed login. With the record of a pending login, it is a failed second factor. By
   * default, ten of those lock the account.
   */
  public LoginOutcome failed(LoginRecord login, String method) {
    return continuing(login).failed(login.accountId(), method);
  }

  /** As {@link #failed(LoginRecord, String)}, without blocking. */
  public CompletableFuture<LoginOutcome> failedAsync(LoginRecord login, String method) {
    return continuing(login).failedAsync(login.accountId(), method);
  }

  /** The view that sends the record's pending login, if it has one. */
  Logins continuing(LoginRecord login) {
    return login
        .pendingLogin()
        .map(token -> adding(OtherFactors.newBuilder().setPendingLogin(token.text())))
        .orElse(this);
  }

  /** The same view of another client. */
  Logins through(Holdfast client) {
    return new Logins(client, wanted, added);
  }

  Pending<LoginOutcome> failing(String accountId, String method) {
    return recording(accountId, LoginResult.LOGIN_RESULT_FAILURE, by(method));
  }

  /** A stale read could let a service check codes during a lockout. */
  Pending<Optional<LoginRecord>> resuming(String token) {
    if (token == null || token.isEmpty() || token.length() > PENDING_LOGIN_LENGTH_MAX) {
      return holdfast.pending(CompletableFuture.completedFuture(Optional.empty()));
    }
    var request = request().setPendingLogin(token).build();
    return holdfast
        .linearizable()
        .start(CredentialServiceGrpc.getGetLoginRecordMethod(), request, true)
        .absentIfInvalid("pending_login")
        .absentIf(refused -> refused.reason().equals("STATE_FORBIDS"))
        .mapFound(found -> LoginRecord.of(found, token));
  }

  /** The account's record with an earlier stamp. So a later end of its sessions stops the login. */
  Pending<LoginRecord> since(String accountId, String stamp) {
    if (stamp.isEmpty()) {
      String why =
          "the code lets nobody in: its redemption was repeated too late, or "
              + Failure.OLDER_SERVER.message();
      throw HoldfastException.of(Failure.local(Status.Code.FAILED_PRECONDITION, why));
    }
    var request = request().setName(holdfast.accountName(accountId)).build();
    return holdfast
        .linearizable()
        .start(CredentialServiceGrpc.getGetLoginRecordMethod(), request, false)
        .map(found -> LoginRecord.of(found.toBuilder().setSessionStamp(stamp).build(), ""));
  }

  static FieldMask mask(String... fields) {
    return FieldMask.newBuilder()
        .addAllPaths(fields.length == 0 ? List.of("*") : List.of(fields))
        .build();
  }

  private static RecordLoginRequest.Builder by(String method) {
    return RecordLoginRequest.newBuilder().setMethod(method);
  }

  private Logins adding(RecordLoginRequest.Builder all) {
    return new Logins(holdfast, wanted, all.build());
  }

  private Logins adding(OtherFactors.Builder further) {
    return adding(added.toBuilder().mergeOtherFactors(further.build()));
  }

  private Pending<Secret> beginning(LoginRecord login, String method) {
    var request =
        BeginLoginRequest.newBuilder()
            .setName(holdfast.accountName(login.accountId()))
            .setMethod(method)
            .setSessionStamp(login.requireStamp());
    return holdfast
        .start(CredentialServiceGrpc.getBeginLoginMethod(), request.build(), false)
        .map(begun -> Secret.of(begun.getPendingLogin()));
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
        .mapFound(found -> LoginRecord.of(found, ""));
  }

  private Pending<LoginOutcome> recording(
      String accountId, LoginResult result, RecordLoginRequest.Builder request) {
    request.setName(holdfast.accountName(accountId)).setResult(result).mergeFrom(added);
    return holdfast
        .start(CredentialServiceGrpc.getRecordLoginMethod(), request.build(), false)
        .map(done -> new LoginOutcome(done.getState(), LastLogins.of(done.getActivity())));
  }

  Pending<CompletedLogin> completing(String accountId, RecordLoginRequest use, NewSession session) {
    if (!session.realmName.equals(holdfast.realmName())) {
      throw new IllegalArgumentException("the items must belong to " + holdfast.realmName());
    }
    if (added.getIsPast()) {
      throw new IllegalStateException("a past login stores no session");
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
    if (added.hasTime()) {
      request.setTime(added.getTime());
    }
    if (added.hasOtherFactors()) {
      request.mergeOtherFactors(added.getOtherFactors());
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
