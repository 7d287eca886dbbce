package dev.holdfast.keycloak;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.v1.AccountState;
import dev.holdfast.v1.AddCredentialRequest;
import dev.holdfast.v1.Credential;
import dev.holdfast.v1.CredentialKind;
import dev.holdfast.v1.CredentialServiceGrpc;
import dev.holdfast.v1.GetLoginRecordRequest;
import dev.holdfast.v1.GetLoginRecordResponse;
import dev.holdfast.v1.ListCredentialsRequest;
import dev.holdfast.v1.ListCredentialsResponse;
import dev.holdfast.v1.LoginResult;
import dev.holdfast.v1.PasswordHash;
import dev.holdfast.v1.RecordLoginRequest;
import dev.holdfast.v1.ReplaceCredentialRequest;
import java.time.Instant;
import java.util.List;
import java.util.OptionalLong;
import java.util.function.BooleanSupplier;
import org.bouncycastle.crypto.DataLengthException;

/** The credentials of one account, used in the steps that docs/logins.md describes. */
record Logins(Holdfast holdfast, String name) {
  private static final System.Logger LOG = System.getLogger(Logins.class.getName());

  /** The credentials without their secrets. */
  List<Credential> list() {
    return holdfast
        .find(
            CredentialServiceGrpc.getListCredentialsMethod(),
            ListCredentialsRequest.newBuilder().setName(name).build())
        .map(ListCredentialsResponse::getCredentialsList)
        .orElse(List.of());
  }

  boolean checkPassword(String password) {
    List<Credential> stored = secrets(CredentialKind.CREDENTIAL_KIND_PASSWORD_HASH);
    if (stored.isEmpty()) {
      // The answer takes as long as that to a wrong password.
      Secrets.hash(password);
      return false;
    }
    Credential credential = stored.get(0);
    String hash = credential.getPasswordHash().getHash();
    var login = RecordLoginRequest.newBuilder().setMethod("password");
    try {
      if (!Secrets.matches(password, hash)) {
        return record(login, LoginResult.LOGIN_RESULT_FAILURE);
      }
    } catch (IllegalArgumentException | IndexOutOfBoundsException | DataLengthException unknown) {
      // The exception's message may quote the hash.
      LOG.log(System.Logger.Level.WARNING, "cannot check the form of hash that " + name + " has");
      return false;
    }
    // A success would reset the count of failures, and so allow endless guesses of the code.
    boolean needsCode = list().stream().anyMatch(Credential::hasTotp);
    login
        .getPasswordBuilder()
        .setCredentialId(credential.getCredentialId())
        .setEtag(credential.getEtag());
    if (!needsCode && !record(login, LoginResult.LOGIN_RESULT_SUCCESS)) {
      return false;
    }
    if (Secrets.isOutdated(hash)) {
      try {
        replace(credential, credential.getEtag(), password);
      } catch (HoldfastException later) {
        LOG.log(System.Logger.Level.INFO, name + " keeps its old hash: " + later.getMessage());
      }
    }
    return true;
  }

  /**
   * Checks a code against the apps in Holdfast and in Keycloak. Keycloak tries its own apps after
   * each refusal, so a code is always used up there, too. Otherwise it would work twice for an app
   * that both know.
   */
  boolean checkCode(String code, BooleanSupplier useInKeycloak) {
    List<Credential> apps = secrets(CredentialKind.CREDENTIAL_KIND_TOTP);
    if (apps.isEmpty()) {
      return false;
    }
    boolean validInKeycloak = useInKeycloak.getAsBoolean();
    var login = RecordLoginRequest.newBuilder().setMethod("totp");
    for (Credential app : apps) {
      OptionalLong step = Secrets.stepOf(code, app.getTotp(), Instant.now());
      if (step.isPresent()) {
        login
            .getTotpBuilder()
            .setCredentialId(app.getCredentialId())
            .setEtag(app.getEtag())
            .setTimeStep(step.getAsLong());
        return record(login, LoginResult.LOGIN_RESULT_SUCCESS);
      }
    }
    return record(
        login,
        validInKeycloak ? LoginResult.LOGIN_RESULT_SUCCESS : LoginResult.LOGIN_RESULT_FAILURE);
  }

  void setPassword(String password) {
    list().stream()
        .filter(Credential::hasPasswordHash)
        .findFirst()
        .ifPresentOrElse(
            old -> replace(old, "", password),
            () ->
                holdfast.call(
                    CredentialServiceGrpc.getAddCredentialMethod(),
                    AddCredentialRequest.newBuilder()
                        .setName(name)
                        .setCredential(hashed(password))
                        .build()));
  }

  /** Returns whether the person may log in. */
  private boolean record(RecordLoginRequest.Builder login, LoginResult result) {
    try {
      AccountState state =
          holdfast
              .call(
                  CredentialServiceGrpc.getRecordLoginMethod(),
                  login.setName(name).setResult(result).build())
              .getState();
      return result == LoginResult.LOGIN_RESULT_SUCCESS
          && state == AccountState.ACCOUNT_STATE_ACTIVE;
    } catch (HoldfastException.Conflict | HoldfastException.NotFound usedOrChanged) {
      return false;
    }
  }

  /** None if the account may not be used. */
  private List<Credential> secrets(CredentialKind kind) {
    return holdfast
        .find(
            CredentialServiceGrpc.getGetLoginRecordMethod(),
            GetLoginRecordRequest.newBuilder().setName(name).addCredentialKinds(kind).build())
        .filter(login -> login.getState() == AccountState.ACCOUNT_STATE_ACTIVE)
        .map(GetLoginRecordResponse::getCredentialsList)
        .orElse(List.of());
  }

  private void replace(Credential old, String etag, String password) {
    holdfast.call(
        CredentialServiceGrpc.getReplaceCredentialMethod(),
        ReplaceCredentialRequest.newBuilder()
            .setName(name)
            .setCredentialId(old.getCredentialId())
            .setEtag(etag)
            .setCredential(hashed(password).setDisplayName(old.getDisplayName()))
            .build());
  }

  private static Credential.Builder hashed(String password) {
    return Credential.newBuilder()
        .setPasswordHash(PasswordHash.newBuilder().setHash(Secrets.hash(password)));
  }
}
