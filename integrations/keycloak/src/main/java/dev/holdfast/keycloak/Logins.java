package dev.holdfast.keycloak;

import static dev.holdfast.keycloak.CredentialForms.APP;
import static dev.holdfast.keycloak.CredentialForms.KEY;
import static dev.holdfast.keycloak.CredentialForms.PASSKEY;
import static dev.holdfast.keycloak.CredentialForms.PASSWORD;
import static dev.holdfast.keycloak.CredentialForms.RECOVERY;

import com.google.protobuf.ByteString;
import com.webauthn4j.util.exception.WebAuthnException;
import dev.holdfast.HoldfastException;
import dev.holdfast.passwords.Passwords;
import dev.holdfast.v1.Credential;
import dev.holdfast.v1.RecordLoginRequest;
import dev.holdfast.v1.RecoveryCode;
import dev.holdfast.v1.TotpUse;
import java.lang.System.Logger.Level;
import java.time.Instant;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.BooleanSupplier;
import java.util.stream.Stream;
import org.keycloak.credential.CredentialInput;
import org.keycloak.credential.CredentialModel;
import org.keycloak.credential.OTPCredentialProvider;
import org.keycloak.credential.WebAuthnCredentialModelInput;
import org.keycloak.credential.hash.PasswordHashProvider;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.OTPPolicy;
import org.keycloak.models.RealmModel;
import org.keycloak.models.UserCredentialModel;
import org.keycloak.models.credential.PasswordCredentialModel;

/** Checks what a person presents, in the steps that docs/logins.md describes. */
final class Logins {
  private static final System.Logger LOG = System.getLogger(Logins.class.getName());
  private static final Map<String, String> METHODS =
      Map.of(APP, "totp", RECOVERY, "recovery_code", KEY, "passkey", PASSKEY, "passkey");

  /** Where WebAuthn's authenticator data has its flags, and the flag UV. */
  private static final int FLAGS_AT = 32;

  private static final int USER_VERIFIED = 4;

  private final KeycloakSession session;
  private final RealmModel realm;
  private final HoldfastUser user;
  private final Vault vault;

  /** The record of the current check, with what it uses up. */
  private final RecordLoginRequest.Builder login = RecordLoginRequest.newBuilder();

  Logins(KeycloakSession session, RealmModel realm, HoldfastUser user, Vault vault) {
    this.session = session;
    this.realm = realm;
    this.user = user;
    this.vault = vault;
  }

  /** Checks and records an attempt. {@code byKeycloak} is the check that Keycloak would make. */
  boolean check(CredentialInput input, BooleanSupplier byKeycloak) {
    login.clear();
    if (PASSWORD.equals(input.getType())) {
      return input.getChallengeResponse() != null && checkPassword(input.getChallengeResponse());
    }
    String method = METHODS.get(input.getType());
    if (method == null) {
      return vault.isActive() && byKeycloak.getAsBoolean();
    }
    boolean hasFirst = user.secondFactor.followsFirstFactor(input.getType());
    if (!hasFirst && !PASSKEY.equals(input.getType())) {
      // Its failures would either have no limit, or let a stranger lock the account.
      LOG.log(
          Level.WARNING,
          user.account().getName()
              + " cannot log in: this flow must ask for a first factor before "
              + input.getType());
      return false;
    }
    if (hasFirst) {
      login.getOtherFactorsBuilder().setFirstFactorVerified(true);
    }
    if (!vault.isActive() || !checkFactor(method, input, byKeycloak)) {
      return false;
    }
    if (hasFirst || hasVerifiedUser(input)) {
      user.secondFactor.noteSatisfied();
    }
    return true;
  }

  private boolean checkFactor(String method, CredentialInput input, BooleanSupplier byKeycloak) {
    boolean isRight =
        switch (input.getType()) {
          case APP -> matchesApp(input);
          case RECOVERY -> matchesRecoveryCode(input.getChallengeResponse(), byKeycloak);
          default -> matchesKey(input, byKeycloak);
        };
    if (isRight && login.getUsedCase() == RecordLoginRequest.UsedCase.USED_NOT_SET) {
      return recordWithoutProof(method);
    }
    return record(method, isRight)
        || login.hasTotp() && realm.getOTPPolicy().isCodeReusable() && recordWithoutProof(method);
  }

  /** Holdfast cannot use up a credential in Keycloak's table, or a code that may be reused. */
  private boolean recordWithoutProof(String method) {
    login.clearUsed().getOtherFactorsBuilder().setSecondFactorVerified(true);
    return record(method, true);
  }

  private boolean matchesKey(CredentialInput input, BooleanSupplier byKeycloak) {
    boolean isRight;
    try {
      isRight = byKeycloak.getAsBoolean();
    } catch (WebAuthnException wrong) {
      record(METHODS.get(KEY), false);
      throw wrong;
    }
    // Keycloak reports no use of a key that has no counter.
    if (isRight && !login.hasPasskey() && input instanceof WebAuthnCredentialModelInput key) {
      ByteString rawId = ByteString.copyFrom(key.getAuthenticationRequest().getCredentialId());
      vault.secrets().stream()
          .filter(one -> one.hasPasskey() && one.getPasskey().getRawId().equals(rawId))
          .findFirst()
          .ifPresent(one -> useKey(one.getCredentialId(), 0));
    }
    if (login.hasPasskey()) {
      login.getPasskeyBuilder().setUserVerified(hasVerifiedUser(input));
    }
    return isRight;
  }

  /** Whether it is a passkey that has asked for a PIN or the like. The flag is signed. */
  private static boolean hasVerifiedUser(CredentialInput input) {
    return input instanceof WebAuthnCredentialModelInput key
        && PASSKEY.equals(key.getType())
        && (key.getAuthenticationRequest().getAuthenticatorData()[FLAGS_AT] & USER_VERIFIED) != 0;
  }

  /** Keycloak has verified a signature with this counter. */
  void useKey(String id, int count) {
    login
        .getPasskeyBuilder()
        .setCredentialId(id)
        .setEtag(vault.find(id).orElseThrow().getEtag())
        .setSignCount(count);
  }

  private boolean checkPassword(String password) {
    Optional<CredentialModel> model =
        vault.isActive() ? stored(PASSWORD).findFirst() : Optional.empty();
    if (model.isEmpty()) {
      // The answer takes as long as that to a wrong password.
      Passwords.hash(password);
      return false;
    }
    Optional<Credential> own = vault.find(model.get().getId());
    Optional<String> hash = own.map(one -> one.getPasswordHash().getHash());
    if (!hash.map(text -> matches(password, text))
        .orElseGet(() -> matchesRow(password, model.get()))) {
      return record("password", false);
    }
    own.ifPresent(
        one ->
            login
                .getPasswordBuilder()
                .setCredentialId(one.getCredentialId())
                .setEtag(one.getEtag()));
    if (!(user.secondFactor.isRequired() ? vault.begin("password") : record("password", true))) {
      return false;
    }
    // A new hash would make an expired password look new.
    if (hash.map(Passwords::isOutdated).orElse(false)
        && realm.getPasswordPolicy().getDaysToExpirePassword() < 0) {
      rehash(password, own.get());
    }
    return true;
  }

  private void rehash(String password, Credential old) {
    // An undo would not recognize the new hash.
    if (new MergeNotes(user.rows).has(user.getId(), MergeNotes.password(old))) {
      return;
    }
    var fresh = Credential.newBuilder().setDisplayName(old.getDisplayName());
    fresh.getPasswordHashBuilder().setHash(Passwords.hash(password));
    try {
      vault.rehash(old, fresh.build());
    } catch (HoldfastException later) {
      LOG.log(Level.INFO, user.account().getName() + " keeps its old hash: " + later.getMessage());
    }
  }

  private boolean matchesRow(String password, CredentialModel row) {
    PasswordCredentialModel model = PasswordCredentialModel.createFromCredentialModel(row);
    PasswordHashProvider algorithm =
        session.getProvider(
            PasswordHashProvider.class, model.getPasswordCredentialData().getAlgorithm());
    return algorithm != null && algorithm.verify(password, model);
  }

  /** Checks the code of the chosen app. Keycloak's login flows always choose one. */
  private boolean matchesApp(CredentialInput input) {
    String code = Objects.toString(input.getChallengeResponse(), "");
    String chosen = Objects.toString(input.getCredentialId(), "");
    OTPPolicy policy = realm.getOTPPolicy();
    Map<String, TotpUse> uses = new LinkedHashMap<>();
    for (Credential app : vault.secrets().stream().filter(Credential::hasTotp).toList()) {
      var use = TotpUse.newBuilder().setCredentialId(app.getCredentialId()).setEtag(app.getEtag());
      TimeCodes.stepOf(code, app.getTotp(), Instant.now(), policy.getLookAheadWindow())
          .ifPresent(step -> uses.put(app.getCredentialId(), use.setTimeStep(step).build()));
    }
    boolean isRight =
        stored(APP)
            .map(CredentialModel::getId)
            .filter(id -> chosen.isEmpty() || chosen.equals(id))
            .anyMatch(id -> uses.containsKey(id) || matchesAppRow(id, code));
    // Several apps may have one secret, even in both stores. The first one uses the code up.
    if (isRight) {
      uses.values().stream().findFirst().ifPresent(login::setTotp);
    }
    return isRight;
  }

  private boolean matchesAppRow(String id, String code) {
    return user.credentials().isRow(id)
        && new OTPCredentialProvider(session)
            .isValid(realm, user, new UserCredentialModel(id, APP, code));
  }

  private boolean matchesRecoveryCode(String code, BooleanSupplier byKeycloak) {
    Credential set =
        vault.secrets().stream().filter(Credential::hasRecoveryCodes).findFirst().orElse(null);
    if (set == null) {
      return byKeycloak.getAsBoolean();
    }
    for (int at = 0; at < set.getRecoveryCodes().getCodesCount(); at++) {
      RecoveryCode one = set.getRecoveryCodes().getCodes(at);
      if (one.hasUseTime()) {
        continue;
      }
      if (matches(code, one.getHash())) {
        login
            .getRecoveryCodeBuilder()
            .setCredentialId(set.getCredentialId())
            .setEtag(set.getEtag())
            .setIndex(at);
        return true;
      }
      // Keycloak accepts only the next of its own codes. Those of other services have no order.
      if (one.getHash().startsWith(CredentialForms.CODE_PREFIX)) {
        break;
      }
    }
    return false;
  }

  private boolean matches(String secret, String hash) {
    try {
      return Passwords.matches(secret, hash);
    } catch (IllegalArgumentException unknown) {
      LOG.log(Level.WARNING, user.account().getName() + " cannot log in: " + unknown.getMessage());
      return false;
    }
  }

  private boolean record(String method, boolean isRight) {
    return vault.record(login.setMethod(method), isRight);
  }

  private Stream<CredentialModel> stored(String type) {
    return user.credentials().getStoredCredentialsByTypeStream(type);
  }
}
