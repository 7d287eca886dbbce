package dev.holdfast;

import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountState;
import dev.holdfast.v1.GetLoginRecordResponse;
import dev.holdfast.v1.Restriction;
import dev.holdfast.v1.VerificationState;
import java.util.AbstractList;
import java.util.List;
import java.util.Optional;
import java.util.stream.Stream;

/**
 * All that a login needs, as of one moment.
 *
 * @param restrictions the codes for which the account is suspended, such as {@code login_failures}
 * @param identifier the stored spelling of the identifier that was found, or null
 * @param identifierVerified whether the account was found by an identifier that is verified
 * @param mergedInto the ID of the account that has taken over, or null
 * @param account null unless {@link Logins#withAccount} has asked for it
 */
public record LoginRecord(
    String accountId,
    AccountState state,
    List<String> restrictions,
    String identifier,
    boolean identifierVerified,
    String mergedInto,
    List<StoredCredential<?>> credentials,
    LastLogins activity,
    Account account) {

  static LoginRecord of(GetLoginRecordResponse found, String pendingLogin) {
    if (found.getSessionStamp().isEmpty() || !found.hasSecondFactorRequired()) {
      throw HoldfastException.of(Failure.OLDER_SERVER);
    }
    return new LoginRecord(
        Accounts.idIn(found.getName()),
        found.getState(),
        found.getRestrictionsList().stream().map(Restriction::getCode).toList(),
        found.hasMatchedIdentifier() ? found.getMatchedIdentifier().getValue() : null,
        found.getMatchedIdentifier().getVerification().getState()
            == VerificationState.VERIFICATION_STATE_VERIFIED,
        Accounts.idIn(found.getMergedInto()),
        new Stamped(found, pendingLogin),
        LastLogins.of(found.getActivity()),
        found.hasAccount() ? found.getAccount() : null);
  }

  /**
   * Changes whenever the account's sessions end. It is empty in a record with other credentials
   * than the cluster has returned.
   */
  public String sessionStamp() {
    return credentials instanceof Stamped stamped ? stamped.stamp : "";
  }

  /**
   * Whether one factor is not enough, whichever credentials were read. Then call {@link
   * Logins#pend}. It is true in a record with other credentials than the cluster has returned.
   */
  public boolean needsSecondFactor() {
    return !(credentials instanceof Stamped stamped) || stamped.needsSecondFactor;
  }

  /** The token by which {@link Logins#pending} has found this record. */
  public Optional<Secret> pendingLogin() {
    return ofPendingLogin().map(stamped -> Secret.of(stamped.pendingLogin));
  }

  /** The first factor of that pending login, such as {@code password}. */
  public Optional<String> firstMethod() {
    return ofPendingLogin().map(stamped -> stamped.firstMethod);
  }

  /** Whether the account may be used. */
  public boolean isActive() {
    return state == AccountState.ACCOUNT_STATE_ACTIVE;
  }

  /** The password. */
  public Optional<StoredCredential<Factor.Password>> password() {
    return all(Factor.Password.class).findFirst();
  }

  /** The passkeys, oldest first. */
  public List<StoredCredential<Factor.Passkey>> passkeys() {
    return all(Factor.Passkey.class).toList();
  }

  /** The authenticator apps, oldest first. */
  public List<StoredCredential<Factor.Totp>> totps() {
    return all(Factor.Totp.class).toList();
  }

  /** The set of recovery codes. */
  public Optional<StoredCredential<Factor.RecoveryCodes>> recoveryCodes() {
    return all(Factor.RecoveryCodes.class).findFirst();
  }

  /** Leaves out the identifier and the account, which are personal data. */
  @Override
  public String toString() {
    return "LoginRecord[accountId=%s, state=%s, credentials=%s]"
        .formatted(accountId, state, credentials);
  }

  /** The stamp for a new session or a pending login. */
  String requireStamp() {
    if (sessionStamp().isEmpty()) {
      throw new IllegalArgumentException("the login record must be as the cluster returned it");
    }
    return sessionStamp();
  }

  private Optional<Stamped> ofPendingLogin() {
    return credentials instanceof Stamped stamped && !stamped.pendingLogin.isEmpty()
        ? Optional.of(stamped)
        : Optional.empty();
  }

  private <F extends Factor> Stream<StoredCredential<F>> all(Class<F> kind) {
    return credentials.stream().flatMap(one -> one.as(kind).stream());
  }

  /** Credentials with the facts that hold only for them. An edited record loses those facts. */
  private static final class Stamped extends AbstractList<StoredCredential<?>> {
    private final List<StoredCredential<?>> all;
    private final String stamp;
    private final boolean needsSecondFactor;
    private final String pendingLogin;
    private final String firstMethod;

    Stamped(GetLoginRecordResponse found, String pendingLogin) {
      all = StoredCredential.allOf(found.getCredentialsList());
      stamp = found.getSessionStamp();
      needsSecondFactor = found.getSecondFactorRequired();
      this.pendingLogin = pendingLogin;
      firstMethod = found.getFirstMethod();
    }

    @Override
    public StoredCredential<?> get(int index) {
      return all.get(index);
    }

    @Override
    public int size() {
      return all.size();
    }
  }
}
