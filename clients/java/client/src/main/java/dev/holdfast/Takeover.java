package dev.holdfast;

import dev.holdfast.v1.SecureAccountRequest;
import java.time.Instant;

/** What support knows about a takeover, for {@link Accounts#secure}. Each method returns a copy. */
public final class Takeover {
  /** Lacks the account's name. */
  final SecureAccountRequest request;

  private Takeover(SecureAccountRequest.Builder request) {
    this.request = request.build();
  }

  /** A takeover that began after this time. */
  public static Takeover since(Instant time) {
    return new Takeover(SecureAccountRequest.newBuilder().setSinceTime(Values.timestamp(time)));
  }

  /** Keeps or gives back the owner's email address, user name or phone number, as verified. */
  public Takeover owner(String identifier) {
    return new Takeover(request.toBuilder().addOwnerIdentifiers(Accounts.reference(identifier)));
  }

  /** Keeps or gives back the owner's subject at an identity provider. */
  public Takeover owner(String issuer, String subject) {
    var identifier = Accounts.external(issuer, subject);
    return new Takeover(request.toBuilder().addOwnerIdentifiers(identifier));
  }

  /** Also deletes the account's items in this collection. */
  public Takeover emptying(String collection) {
    return new Takeover(request.toBuilder().addEmptyCollections(collection));
  }

  /** Says that the items of this collection let nobody in, although they might be tokens. */
  public Takeover keeping(String collection) {
    return new Takeover(request.toBuilder().addKeepCollections(collection));
  }

  /** The case that the restriction names. */
  public Takeover caseReference(String reference) {
    return new Takeover(request.toBuilder().setCaseReference(reference));
  }
}
