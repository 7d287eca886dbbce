package dev.holdfast.keycloak;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.v1.AccountState;
import dev.holdfast.v1.AddCredentialRequest;
import dev.holdfast.v1.AddCredentialResponse;
import dev.holdfast.v1.BeginLoginRequest;
import dev.holdfast.v1.Credential;
import dev.holdfast.v1.CredentialKind;
import dev.holdfast.v1.CredentialServiceGrpc;
import dev.holdfast.v1.GetLoginRecordRequest;
import dev.holdfast.v1.GetLoginRecordResponse;
import dev.holdfast.v1.ListCredentialsRequest;
import dev.holdfast.v1.ListCredentialsResponse;
import dev.holdfast.v1.LoginResult;
import dev.holdfast.v1.RecordLoginRequest;
import dev.holdfast.v1.ReplaceCredentialRequest;
import dev.holdfast.v1.RevokeCredentialRequest;
import dev.holdfast.v1.RevokeCredentialResponse;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.BooleanSupplier;
import java.util.function.LongSupplier;

/** The credentials that one account has in Holdfast. A request reads them once, until it writes. */
final class Vault {
  /** Runs each change once. A change returns the revision that it has created, or 0. */
  interface Writer {
    void write(boolean mayEndSessions, LongSupplier change);
  }

  private static final Set<String> REFUSED_LOGIN =
      Set.of(
          "CREDENTIAL_USED",
          "ETAG_MISMATCH",
          "SECOND_FACTOR_REQUIRED",
          "SESSION_STAMP_OUTDATED",
          "STATE_FORBIDS");

  private final Holdfast holdfast;
  private final String name;
  private final Writer writer;
  private ListCredentialsResponse listed;
  private GetLoginRecordResponse record;

  /** The changes of this vault end Keycloak's sessions, like those of any other program. */
  Vault(Holdfast holdfast, String accountId) {
    this(holdfast, accountId, (mayEndSessions, change) -> change.getAsLong());
  }

  Vault(Holdfast holdfast, String accountId, Writer writer) {
    this.holdfast = holdfast;
    this.writer = writer;
    name = holdfast.accountName(accountId);
  }

  /** The credentials without their secrets, and the last logins. This is not in the audit log. */
  ListCredentialsResponse list() {
    if (listed == null) {
      listed =
          holdfast.call(
              CredentialServiceGrpc.getListCredentialsMethod(),
              ListCredentialsRequest.newBuilder().setName(name).build());
    }
    return listed;
  }

  /** The credentials, with their secrets only if those were read anyway. */
  List<Credential> known() {
    return record == null ? list().getCredentialsList() : secrets();
  }

  List<Credential> secrets() {
    return read().getCredentialsList();
  }

  Optional<Credential> find(String id) {
    return secrets().stream().filter(one -> one.getCredentialId().equals(id)).findFirst();
  }

  boolean isActive() {
    return read().getState() == AccountState.ACCOUNT_STATE_ACTIVE;
  }

  /** Returns the ID of the new credential. */
  String add(Credential credential) {
    forget();
    var request = AddCredentialRequest.newBuilder().setName(name).setCredential(credential).build();
    var added = new AtomicReference<AddCredentialResponse>();
    writer.write(
        credential.hasPasswordHash(),
        () -> {
          added.set(holdfast.call(CredentialServiceGrpc.getAddCredentialMethod(), request));
          return added.get().getRevision();
        });
    return added.get().getCredential().getCredentialId();
  }

  void replace(String id, String etag, Credential credential) {
    replace(id, etag, credential, false);
  }

  private void replace(String id, String etag, Credential credential, boolean isSamePassword) {
    forget();
    var request =
        ReplaceCredentialRequest.newBuilder()
            .setName(name)
            .setCredentialId(id)
            .setEtag(etag)
            .setCredential(credential)
            .setSamePassword(isSamePassword)
            .build();
    writer.write(
        !isSamePassword && credential.getValueCase() != Credential.ValueCase.VALUE_NOT_SET,
        () ->
            holdfast
                .call(CredentialServiceGrpc.getReplaceCredentialMethod(), request)
                .getRevision());
  }

  /** Stores another hash of the same password, so that no session and no code ends. */
  void rehash(Credential old, Credential fresh) {
    replace(old.getCredentialId(), old.getEtag(), fresh, true);
  }

  void revoke(String id) {
    forget();
    var request = RevokeCredentialRequest.newBuilder().setName(name).setCredentialId(id).build();
    writer.write(
        true,
        () ->
            holdfast
                .find(CredentialServiceGrpc.getRevokeCredentialMethod(), request)
                .map(RevokeCredentialResponse::getRevision)
                .orElse(0L));
  }

  /** Records a login. Returns whether the person may come in. */
  boolean record(RecordLoginRequest.Builder login, boolean isSuccess) {
    login
        .setName(name)
        .setResult(isSuccess ? LoginResult.LOGIN_RESULT_SUCCESS : LoginResult.LOGIN_RESULT_FAILURE);
    if (login.hasRecoveryCode()) {
      forget();
    }
    // Until an upgrade is finalized, Holdfast also records a success of a restricted account.
    return isAccepted(
        () ->
            holdfast.call(CredentialServiceGrpc.getRecordLoginMethod(), login.build()).getState()
                    == AccountState.ACCOUNT_STATE_ACTIVE
                && isSuccess);
  }

  /**
   * Whether a login may go on to its second factor, after a first one that was checked against this
   * vault. Keycloak keeps the unfinished login, with its own timeouts, so the token is not needed.
   */
  boolean begin(String method) {
    var request =
        BeginLoginRequest.newBuilder()
            .setName(name)
            .setMethod(method)
            .setSessionStamp(read().getSessionStamp())
            .build();
    return isAccepted(
        () -> holdfast.call(CredentialServiceGrpc.getBeginLoginMethod(), request).hasExpireTime());
  }

  private static boolean isAccepted(BooleanSupplier call) {
    try {
      return call.getAsBoolean();
    } catch (HoldfastException.NotFound gone) {
      return false;
    } catch (HoldfastException.Conflict refused) {
      // Other conflicts, such as a fence, must not look like a wrong password.
      if (!REFUSED_LOGIN.contains(refused.reason())) {
        throw refused;
      }
      return false;
    }
  }

  private GetLoginRecordResponse read() {
    if (record == null) {
      record =
          holdfast.call(
              CredentialServiceGrpc.getGetLoginRecordMethod(),
              GetLoginRecordRequest.newBuilder()
                  .setName(name)
                  .addCredentialKinds(CredentialKind.CREDENTIAL_KIND_PASSWORD_HASH)
                  .addCredentialKinds(CredentialKind.CREDENTIAL_KIND_TOTP)
                  .addCredentialKinds(CredentialKind.CREDENTIAL_KIND_PASSKEY)
                  .addCredentialKinds(CredentialKind.CREDENTIAL_KIND_RECOVERY_CODES)
                  .build());
    }
    return record;
  }

  private void forget() {
    listed = null;
    record = null;
  }
}
