package dev.holdfast;

import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.ChangeIdentifiersRequest;
import dev.holdfast.v1.ChangeIdentifiersResponse;
import dev.holdfast.v1.IdentifierChange;
import dev.holdfast.v1.IdentifierReference;
import dev.holdfast.v1.KeptSession;
import dev.holdfast.v1.VerificationState;
import java.util.concurrent.CompletableFuture;

/**
 * Changes one identifier of an account in one call. An identifier is an email address, a user name
 * or a phone number, unless the method takes an issuer.
 */
public final class Identifiers {
  private final Holdfast holdfast;

  /** Null: no session stays. */
  private final KeptSession kept;

  Identifiers(Holdfast holdfast, KeptSession kept) {
    this.holdfast = holdfast;
    this.kept = kept;
  }

  /**
   * The same for a person who changes their own identifiers. Each change fails with ITEM_NOT_FOUND
   * unless this session is valid at that moment. The session outlives the change.
   */
  public Identifiers requiring(Sessions sessions, String token) {
    var required = sessions.kept(holdfast, token).toBuilder().setRequired(true);
    return new Identifiers(holdfast, required.build());
  }

  /**
   * The same, whose changes do not end this session. They take effect even if it has ended, so
   * prefer {@link #requiring}.
   */
  public Identifiers keeping(Sessions sessions, String token) {
    return new Identifiers(holdfast, sessions.kept(holdfast, token));
  }

  /** Replaces an identifier by an unverified one. {@link Codes} can ask for proof first. */
  public Account replace(String accountId, String old, String next) {
    return changing(accountId, replacement(old, next)).await();
  }

  /** As {@link #replace}, without blocking. */
  public CompletableFuture<Account> replaceAsync(String accountId, String old, String next) {
    return changing(accountId, replacement(old, next)).handOver();
  }

  /**
   * Marks an identifier as verified, by a method such as {@code email_code}. Pass the spelling that
   * was proved, because the account then has that one.
   */
  public Account verify(String accountId, String identifier, String method) {
    return changing(accountId, verification(identifier, method)).await();
  }

  /** As {@link #verify}, without blocking. */
  public CompletableFuture<Account> verifyAsync(
      String accountId, String identifier, String method) {
    return changing(accountId, verification(identifier, method)).handOver();
  }

  /** Removes an identifier. */
  public Account remove(String accountId, String identifier) {
    return changing(accountId, removal(Accounts.reference(identifier))).await();
  }

  /** As {@link #remove}, without blocking. */
  public CompletableFuture<Account> removeAsync(String accountId, String identifier) {
    return changing(accountId, removal(Accounts.reference(identifier))).handOver();
  }

  /** Removes the link to a subject of an identity provider. The account's sessions end. */
  public Account unlink(String accountId, String issuer, String subject) {
    return changing(accountId, removal(Accounts.external(issuer, subject))).await();
  }

  /** As {@link #unlink}, without blocking. */
  public CompletableFuture<Account> unlinkAsync(String accountId, String issuer, String subject) {
    return changing(accountId, removal(Accounts.external(issuer, subject))).handOver();
  }

  private static IdentifierChange.Builder replacement(String old, String next) {
    var change = IdentifierChange.newBuilder();
    change
        .getReplaceBuilder()
        .setOldIdentifier(Accounts.reference(old))
        .getNewIdentifierBuilder()
        .setKind(Accounts.kindOf(next))
        .setValue(next);
    return change;
  }

  private static IdentifierChange.Builder verification(String identifier, String method) {
    var change = replacement(identifier, identifier);
    change
        .getReplaceBuilder()
        .getNewIdentifierBuilder()
        .getVerificationBuilder()
        .setState(VerificationState.VERIFICATION_STATE_VERIFIED)
        .setMethod(method);
    return change;
  }

  private static IdentifierChange.Builder removal(IdentifierReference identifier) {
    return IdentifierChange.newBuilder().setRemove(identifier);
  }

  private Pending<Account> changing(String accountId, IdentifierChange.Builder change) {
    var request = ChangeIdentifiersRequest.newBuilder().setName(holdfast.accountName(accountId));
    request.addChanges(change);
    if (kept != null) {
      request.setKeptSession(kept);
    }
    return holdfast
        .start(AccountServiceGrpc.getChangeIdentifiersMethod(), request.build(), false)
        .map(ChangeIdentifiersResponse::getAccount);
  }
}
