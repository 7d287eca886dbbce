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
 * @param identifier the stored spelling of the identifier that was found, or null. Send codes
 *     there, because the typed spelling may be a stranger's mailbox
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

  static LoginRecord of(GetLoginRecordResponse found) {
    if (found.getSessionStamp().isEmpty()) {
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
        new Stamped(StoredCredential.allOf(found.getCredentialsList()), found.getSessionStamp()),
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

  private <F extends Factor> Stream<StoredCredential<F>> all(Class<F> kind) {
    return credentials.stream().flatMap(one -> one.as(kind).stream());
  }

  /** Credentials with their stamp. One more component would break patterns on this record. */
  private static final class Stamped extends AbstractList<StoredCredential<?>> {
    private final List<StoredCredential<?>> all;
    private final String stamp;

    Stamped(List<StoredCredential<?>> all, String stamp) {
      this.all = all;
      this.stamp = stamp;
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
