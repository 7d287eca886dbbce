package dev.holdfast.keycloak;

import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountOrBuilder;
import dev.holdfast.v1.Identifier;
import dev.holdfast.v1.IdentifierKind;
import dev.holdfast.v1.Verification;
import dev.holdfast.v1.VerificationState;
import java.util.Comparator;
import java.util.Locale;
import java.util.Optional;
import java.util.stream.Stream;

/** An account has any number of email addresses, and a user of Keycloak has one. */
final class Emails {
  private Emails() {}

  /** Keycloak mails links that log in, so a verified address goes before the primary one. */
  static Optional<Identifier> shown(AccountOrBuilder account) {
    return all(account)
        .max(
            Comparator.comparing((Identifier one) -> isVerified(one) && logsIn(one))
                .thenComparing(Identifier::getPrimary));
  }

  static Optional<Identifier> find(AccountOrBuilder account, String address) {
    return all(account).filter(one -> isSame(one.getValue(), address)).findFirst();
  }

  /** Compares as Keycloak does. {@code equalsIgnoreCase} would take a dotless ı for an i. */
  static boolean isSame(String address, String other) {
    return address != null
        && other != null
        && address.toLowerCase(Locale.ROOT).equals(other.toLowerCase(Locale.ROOT));
  }

  static boolean isVerified(Identifier identifier) {
    return identifier.getVerification().getState() == VerificationState.VERIFICATION_STATE_VERIFIED;
  }

  /** Whether Holdfast would create a code for this address that sets a password. */
  static boolean mayGetLink(AccountOrBuilder account, Identifier address) {
    return logsIn(address)
        && (isVerified(address)
            || account.getIdentifiersList().stream().noneMatch(Emails::isVerified));
  }

  /** Removes one address, and makes another the primary one. Either may be empty. */
  static void replace(Account.Builder account, String old, String address) {
    find(account, old)
        .ifPresent(one -> account.removeIdentifiers(account.getIdentifiersList().indexOf(one)));
    if (address.isEmpty()) {
      return;
    }
    if (find(account, address).isEmpty()) {
      // Without a state, Holdfast would keep the proof of another spelling, such as ß for ss.
      account
          .addIdentifiersBuilder()
          .setKind(IdentifierKind.IDENTIFIER_KIND_EMAIL)
          .setValue(address)
          .getVerificationBuilder()
          .setState(VerificationState.VERIFICATION_STATE_UNVERIFIED);
    }
    builder(account, address).ifPresent(one -> one.setPrimary(true));
  }

  static void verify(Account.Builder account, String address, Verification proof) {
    builder(account, address).ifPresent(one -> one.setVerification(proof));
  }

  private static Optional<Identifier.Builder> builder(Account.Builder account, String address) {
    return find(account, address)
        .map(one -> account.getIdentifiersBuilder(account.getIdentifiersList().indexOf(one)));
  }

  private static boolean logsIn(Identifier address) {
    return !address.hasLoginEnabled() || address.getLoginEnabled();
  }

  private static Stream<Identifier> all(AccountOrBuilder account) {
    return account.getIdentifiersList().stream()
        .filter(one -> one.getKind() == IdentifierKind.IDENTIFIER_KIND_EMAIL);
  }
}
