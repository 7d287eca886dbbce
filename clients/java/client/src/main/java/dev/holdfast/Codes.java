package dev.holdfast;

import dev.holdfast.v1.Account;
import dev.holdfast.v1.CodePurpose;
import dev.holdfast.v1.CreateVerificationCodeRequest;
import dev.holdfast.v1.IdentifierServiceGrpc;
import dev.holdfast.v1.RedeemVerificationCodeRequest;
import dev.holdfast.v1.RedeemVerificationCodeResponse;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/** Codes that prove control of an identifier. The application sends them, and each works once. */
public final class Codes {
  private final Holdfast holdfast;
  private final CreateVerificationCodeRequest template;

  Codes(Holdfast holdfast) {
    this(holdfast, CreateVerificationCodeRequest.getDefaultInstance());
  }

  private Codes(Holdfast holdfast, CreateVerificationCodeRequest template) {
    this.holdfast = holdfast;
    this.template = template;
  }

  /** The same, whose codes are valid for this time instead of a day. */
  public Codes expiringAfter(Duration time) {
    return new Codes(holdfast, template.toBuilder().setTtl(Values.duration(time)).build());
  }

  /**
   * The same, whose verifications name this method. The default is {@code email_link}, {@code
   * sms_link} or {@code link}, by the kind of identifier.
   */
  public Codes sentBy(String method) {
    return new Codes(holdfast, template.toBuilder().setMethod(method).build());
  }

  /**
   * Creates a code to send to its {@link Code#recipient}. It fails with IDENTIFIER_SPELLING_DIFFERS
   * if the account has the address in a spelling that may be another mailbox.
   */
  public Code create(String accountId, CodePurpose purpose, String identifier) {
    return creating(accountId, identifier, template.toBuilder().setPurpose(purpose)).await();
  }

  /** As {@link #create}, without blocking. */
  public CompletableFuture<Code> createAsync(
      String accountId, CodePurpose purpose, String identifier) {
    return creating(accountId, identifier, template.toBuilder().setPurpose(purpose)).handOver();
  }

  /** Creates a code of the purpose NEW_IDENTIFIER. The old one stays until it is redeemed. */
  public Code createReplacing(String accountId, String newIdentifier, String oldIdentifier) {
    return creating(accountId, newIdentifier, inPlaceOf(oldIdentifier)).await();
  }

  /** As {@link #createReplacing}, without blocking. */
  public CompletableFuture<Code> createReplacingAsync(
      String accountId, String newIdentifier, String oldIdentifier) {
    return creating(accountId, newIdentifier, inPlaceOf(oldIdentifier)).handOver();
  }

  /** Verifies the code's identifier, and carries out its purpose. */
  public Account redeem(String accountId, CodePurpose purpose, String code) {
    return redeeming(accountId, purpose, code, null).map(Codes::accountOf).await();
  }

  /** As {@link #redeem(String, CodePurpose, String)}, without blocking. */
  public CompletableFuture<Account> redeemAsync(
      String accountId, CodePurpose purpose, String code) {
    return redeeming(accountId, purpose, code, null).map(Codes::accountOf).handOver();
  }

  /** Redeems a code of the purpose SET_PASSWORD or RETURN, and sets the password with it. */
  public Account redeem(String accountId, CodePurpose purpose, String code, String passwordHash) {
    return redeeming(accountId, purpose, code, passwordHash).map(Codes::accountOf).await();
  }

  /** As {@link #redeem(String, CodePurpose, String, String)}, without blocking. */
  public CompletableFuture<Account> redeemAsync(
      String accountId, CodePurpose purpose, String code, String passwordHash) {
    return redeeming(accountId, purpose, code, passwordHash).map(Codes::accountOf).handOver();
  }

  /**
   * Redeems a code as the first factor of a login, as for a magic link. Pass the record to {@link
   * Sessions#begin}, or to {@link Logins#pend} if it needs a second factor. Both fail if the
   * account's sessions have ended since the redemption.
   */
  public LoginRecord redeemForLogin(String accountId, CodePurpose purpose, String code) {
    return redeemForLogin(accountId, purpose, code, null);
  }

  /** As {@link #redeemForLogin(String, CodePurpose, String)}, without blocking. */
  public CompletableFuture<LoginRecord> redeemForLoginAsync(
      String accountId, CodePurpose purpose, String code) {
    return redeemForLoginAsync(accountId, purpose, code, null);
  }

  /** As {@link #redeemForLogin(String, CodePurpose, String)}, and sets the password. */
  public LoginRecord redeemForLogin(
      String accountId, CodePurpose purpose, String code, String passwordHash) {
    return loggingIn(accountId, purpose, code, passwordHash).await();
  }

  /** As {@link #redeemForLogin(String, CodePurpose, String, String)}, without blocking. */
  public CompletableFuture<LoginRecord> redeemForLoginAsync(
      String accountId, CodePurpose purpose, String code, String passwordHash) {
    return loggingIn(accountId, purpose, code, passwordHash).handOver();
  }

  private static Account accountOf(RedeemVerificationCodeResponse redeemed) {
    return redeemed.getAccount();
  }

  private Pending<LoginRecord> loggingIn(
      String accountId, CodePurpose purpose, String code, String passwordHash) {
    Logins logins = holdfast.inThisTrace().logins();
    return redeeming(accountId, purpose, code, passwordHash)
        .then(redeemed -> logins.since(accountId, redeemed.getSessionStamp()).result());
  }

  private CreateVerificationCodeRequest.Builder inPlaceOf(String identifier) {
    return template.toBuilder()
        .setPurpose(CodePurpose.CODE_PURPOSE_NEW_IDENTIFIER)
        .setReplacedIdentifier(Accounts.reference(identifier));
  }

  private Pending<Code> creating(
      String accountId, String identifier, CreateVerificationCodeRequest.Builder request) {
    request.setName(holdfast.accountName(accountId)).setIdentifier(Accounts.reference(identifier));
    if (request.getMethod().isEmpty()) {
      request.setMethod(
          switch (request.getIdentifier().getKind()) {
            case IDENTIFIER_KIND_EMAIL -> "email_link";
            case IDENTIFIER_KIND_PHONE -> "sms_link";
            default -> "link";
          });
    }
    return holdfast
        .start(IdentifierServiceGrpc.getCreateVerificationCodeMethod(), request.build(), false)
        .map(
            made ->
                new Code(
                    Secret.of(made.getCode()),
                    Values.instantOrNull(made.getExpireTime()),
                    made.getRecipient()));
  }

  private Pending<RedeemVerificationCodeResponse> redeeming(
      String accountId, CodePurpose purpose, String code, String passwordHash) {
    var request =
        RedeemVerificationCodeRequest.newBuilder()
            .setName(holdfast.accountName(accountId))
            .setPurpose(purpose)
            .setCode(code);
    if (passwordHash != null) {
      request.getPasswordHashBuilder().setHash(passwordHash);
    }
    var method = IdentifierServiceGrpc.getRedeemVerificationCodeMethod();
    return holdfast.start(method, request.build(), false);
  }
}
