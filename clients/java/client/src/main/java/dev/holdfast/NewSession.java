package dev.holdfast;

import com.google.protobuf.ByteString;
import dev.holdfast.v1.CompleteLoginRequest;
import dev.holdfast.v1.LoginSession;

/** The item that {@link Logins#complete} stores. It replaces one with the same key. */
public final class NewSession {
  final String realmName;

  /** Has only the session, and perhaps the password and a waiver. */
  final CompleteLoginRequest request;

  private NewSession(String realmName, CompleteLoginRequest.Builder request) {
    this.realmName = realmName;
    this.request = request.build();
  }

  /** A JSON text, with the collection and the expiry of {@code items}. */
  public static NewSession of(Items items, String key, String json) {
    return of(items, items.session(key).setJson(json));
  }

  /** Bytes, with the collection and the expiry of {@code items}. */
  public static NewSession of(Items items, String key, byte[] data) {
    return of(items, items.session(key).setData(ByteString.copyFrom(data)));
  }

  private static NewSession of(Items items, LoginSession.Builder session) {
    var request = CompleteLoginRequest.newBuilder().setSession(session);
    if (!items.waiver().isEmpty()) {
      request.getOtherFactorsBuilder().setSecondFactorWaiver(items.waiver());
    }
    return new NewSession(items.holdfast.realmName(), request);
  }

  /** The same, whose login fails if the password that matched beside another factor has changed. */
  public NewSession ifUnchanged(StoredCredential<Factor.Password> password) {
    return new NewSession(
        realmName, request.toBuilder().setPassword(Proof.password(password).use.getPassword()));
  }
}
