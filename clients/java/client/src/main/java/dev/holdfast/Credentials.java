package dev.holdfast;

import dev.holdfast.v1.AddCredentialRequest;
import dev.holdfast.v1.Credential;
import dev.holdfast.v1.CredentialServiceGrpc;
import dev.holdfast.v1.KeptSession;
import dev.holdfast.v1.ListCredentialsRequest;
import dev.holdfast.v1.ReplaceCredentialRequest;
import dev.holdfast.v1.RevokeCredentialRequest;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import java.util.function.Supplier;

/** Changes the credentials of accounts. Only {@link Logins} returns their secrets. */
public final class Credentials {
  private final Holdfast holdfast;

  /** Null: no session stays. */
  private final KeptSession kept;

  /** The check before each change. Null: the session is not required. */
  private final Supplier<Pending<Void>> check;

  /** Whether a new credential ends the account's sessions. */
  private final boolean endsSessions;

  Credentials(Holdfast holdfast) {
    this(holdfast, null, null, false);
  }

  private Credentials(
      Holdfast holdfast, KeptSession kept, Supplier<Pending<Void>> check, boolean endsSessions) {
    this.holdfast = holdfast;
    this.kept = kept;
    this.check = check;
    this.endsSessions = endsSessions;
  }

  /**
   * The same for a person who changes their own credentials. Each change fails with ITEM_NOT_FOUND
   * unless this session is valid at that moment, so a thief cannot overwrite the owner's reset. The
   * session outlives the change.
   */
  public Credentials requiring(Sessions sessions, String token) {
    KeptSession required = sessions.kept(holdfast, token).toBuilder().setRequired(true).build();
    return new Credentials(holdfast, required, () -> sessions.requiring(token), endsSessions);
  }

  /**
   * The same, whose changes do not end this session. They take effect even if it has ended, so
   * prefer {@link #requiring}.
   */
  public Credentials keeping(Sessions sessions, String token) {
    return new Credentials(holdfast, sessions.kept(holdfast, token), null, endsSessions);
  }

  /**
   * The same, whose {@code add} ends the account's sessions, apart from a required or kept one. Use
   * it for a new second factor, because the other sessions have not proved that factor.
   */
  public Credentials endingSessions() {
    return new Credentials(holdfast, kept, check, true);
  }

  /** Adds a credential, and returns its ID. That is empty if a late retry finds it revoked. */
  public String add(String accountId, Factor factor) {
    return adding(accountId, "", factor).await();
  }

  /** As {@link #add(String, Factor)}, without blocking. */
  public CompletableFuture<String> addAsync(String accountId, Factor factor) {
    return adding(accountId, "", factor).handOver();
  }

  /** Adds a credential with the name by which its owner knows it, and returns its ID. */
  public String add(String accountId, String displayName, Factor factor) {
    return adding(accountId, displayName, factor).await();
  }

  /** As {@link #add(String, String, Factor)}, without blocking. */
  public CompletableFuture<String> addAsync(String accountId, String displayName, Factor factor) {
    return adding(accountId, displayName, factor).handOver();
  }

  /** Replaces a credential unless it has changed since it was read. */
  public <F extends Factor> void replace(String accountId, StoredCredential<F> old, F next) {
    replacing(accountId, old, next).await();
  }

  /** As {@link #replace}, without blocking. */
  public <F extends Factor> CompletableFuture<Void> replaceAsync(
      String accountId, StoredCredential<F> old, F next) {
    return replacing(accountId, old, next).handOver();
  }

  /**
   * Stores another hash of the record's password, unless that has changed. It ends no session and
   * no code. Record the login first, because this changes the etag.
   */
  public void rehash(LoginRecord login, String hash) {
    rehashing(login, hash).await();
  }

  /** As {@link #rehash}, without blocking. */
  public CompletableFuture<Void> rehashAsync(LoginRecord login, String hash) {
    return rehashing(login, hash).handOver();
  }

  /** Sets the hash of the password, whether or not the account has one. Its sessions end. */
  public void setPassword(String accountId, String hash) {
    setting(accountId, new Factor.Password(hash)).await();
  }

  /** As {@link #setPassword}, without blocking. */
  public CompletableFuture<Void> setPasswordAsync(String accountId, String hash) {
    return setting(accountId, new Factor.Password(hash)).handOver();
  }

  /** Changes only the name of a credential. */
  public void rename(String accountId, String credentialId, String displayName) {
    renaming(accountId, credentialId, displayName).await();
  }

  /** As {@link #rename}, without blocking. */
  public CompletableFuture<Void> renameAsync(
      String accountId, String credentialId, String displayName) {
    return renaming(accountId, credentialId, displayName).handOver();
  }

  /** Removes a credential for good. */
  public void revoke(String accountId, String credentialId) {
    revoking(accountId, credentialId).await();
  }

  /** As {@link #revoke}, without blocking. */
  public CompletableFuture<Void> revokeAsync(String accountId, String credentialId) {
    return revoking(accountId, credentialId).handOver();
  }

  /** The credentials of an account, oldest first. Their secrets are empty. */
  public List<StoredCredential<?>> list(String accountId) {
    return listing(accountId).await();
  }

  /** As {@link #list}, without blocking. */
  public CompletableFuture<List<StoredCredential<?>>> listAsync(String accountId) {
    return listing(accountId).handOver();
  }

  /**
   * A server that is too old ignores that the session is required, and its answer does not show
   * that. The check fails on such a server, before anything has changed.
   */
  private <T> Pending<T> changing(Function<Holdfast, Pending<T>> change) {
    if (check == null) {
      return change.apply(holdfast);
    }
    Holdfast client = holdfast.inThisTrace();
    return holdfast.pending(check.get().then(valid -> change.apply(client).result()).result());
  }

  private Pending<String> adding(String accountId, String displayName, Factor factor) {
    var request =
        AddCredentialRequest.newBuilder()
            .setName(holdfast.accountName(accountId))
            .setCredential(Factors.write(displayName, factor))
            .setEndSessions(endsSessions);
    if (kept != null) {
      request.setKeptSession(kept);
    }
    var method = CredentialServiceGrpc.getAddCredentialMethod();
    return changing(client -> client.start(method, request.build(), false))
        .map(added -> added.getCredential().getCredentialId());
  }

  private Update<List<StoredCredential<?>>, Void> setting(
      String accountId, Factor.Password password) {
    return new Update<>(
        holdfast,
        Set.of("ETAG_MISMATCH", "CREDENTIAL_EXISTS", "CREDENTIAL_NOT_FOUND"),
        client -> client.credentials().listing(accountId),
        (client, all) -> {
          Credentials credentials = new Credentials(client.get(), kept, check, true);
          for (StoredCredential<?> old : all) {
            if (old.factor() instanceof Factor.Password) {
              return credentials.replacing(accountId, old, password);
            }
          }
          return credentials.adding(accountId, "", password).done();
        });
  }

  private Pending<Void> renaming(String accountId, String id, String displayName) {
    return sending(
        ReplaceCredentialRequest.newBuilder()
            .setName(holdfast.accountName(accountId))
            .setCredentialId(id)
            .setCredential(Credential.newBuilder().setDisplayName(displayName)));
  }

  private Pending<Void> replacing(String accountId, StoredCredential<?> old, Factor next) {
    var request = replacement(accountId, old, next);
    return sending(kept == null ? request : request.setKeptSession(kept));
  }

  private Pending<Void> rehashing(LoginRecord login, String hash) {
    var old =
        login
            .password()
            .orElseThrow(() -> new IllegalArgumentException("the login record has no password"));
    var request = replacement(login.accountId(), old, new Factor.Password(hash));
    return sending(request.setSamePassword(true));
  }

  private ReplaceCredentialRequest.Builder replacement(
      String accountId, StoredCredential<?> old, Factor next) {
    return ReplaceCredentialRequest.newBuilder()
        .setName(holdfast.accountName(accountId))
        .setCredentialId(old.id())
        .setEtag(old.etag())
        .setCredential(Factors.write(old.displayName(), next));
  }

  private Pending<Void> sending(ReplaceCredentialRequest.Builder request) {
    if (check != null) {
      request.setKeptSession(kept);
    }
    var method = CredentialServiceGrpc.getReplaceCredentialMethod();
    return changing(client -> client.start(method, request.build(), false)).done();
  }

  private Pending<Void> revoking(String accountId, String id) {
    var request =
        RevokeCredentialRequest.newBuilder()
            .setName(holdfast.accountName(accountId))
            .setCredentialId(id);
    if (kept != null) {
      request.setKeptSession(kept);
    }
    var method = CredentialServiceGrpc.getRevokeCredentialMethod();
    return changing(client -> client.start(method, request.build(), false)).done();
  }

  private Pending<List<StoredCredential<?>>> listing(String accountId) {
    var request = ListCredentialsRequest.newBuilder().setName(holdfast.accountName(accountId));
    return holdfast
        .start(CredentialServiceGrpc.getListCredentialsMethod(), request.build(), false)
        .map(listed -> StoredCredential.allOf(listed.getCredentialsList()));
  }
}
