package dev.holdfast;

import dev.holdfast.v1.AddCredentialRequest;
import dev.holdfast.v1.Credential;
import dev.holdfast.v1.CredentialServiceGrpc;
import dev.holdfast.v1.ListCredentialsRequest;
import dev.holdfast.v1.ReplaceCredentialRequest;
import dev.holdfast.v1.RevokeCredentialRequest;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/** Changes the credentials of accounts. Only {@link Logins} returns their secrets. */
public final class Credentials {
  private final Holdfast holdfast;

  Credentials(Holdfast holdfast) {
    this.holdfast = holdfast;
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

  /**
   * Replaces a credential unless it has changed since it was read. So a new hash of the old
   * password never replaces a new password. Record the login first, because this changes the etag.
   */
  public <F extends Factor> void replace(String accountId, StoredCredential<F> old, F next) {
    replacing(accountId, old, next).await();
  }

  /** As {@link #replace}, without blocking. */
  public <F extends Factor> CompletableFuture<Void> replaceAsync(
      String accountId, StoredCredential<F> old, F next) {
    return replacing(accountId, old, next).handOver();
  }

  /** Sets the hash of the password, whether or not the account has one. */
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

  private Pending<String> adding(String accountId, String displayName, Factor factor) {
    var request =
        AddCredentialRequest.newBuilder()
            .setName(holdfast.accountName(accountId))
            .setCredential(Factors.write(displayName, factor));
    return holdfast
        .start(CredentialServiceGrpc.getAddCredentialMethod(), request.build(), false)
        .map(added -> added.getCredential().getCredentialId());
  }

  private Update<List<StoredCredential<?>>, Void> setting(
      String accountId, Factor.Password password) {
    return new Update<>(
        holdfast,
        Set.of("ETAG_MISMATCH", "CREDENTIAL_EXISTS", "CREDENTIAL_NOT_FOUND"),
        client -> client.credentials().listing(accountId),
        (client, all) -> {
          Credentials credentials = client.get().credentials();
          for (StoredCredential<?> old : all) {
            if (old.factor() instanceof Factor.Password) {
              return credentials.replacing(accountId, old, password);
            }
          }
          return credentials.adding(accountId, "", password).done();
        });
  }

  private Pending<Void> renaming(String accountId, String id, String displayName) {
    return replacing(
        accountId, id, "", Credential.newBuilder().setDisplayName(displayName).build());
  }

  private Pending<Void> replacing(String accountId, StoredCredential<?> old, Factor next) {
    return replacing(accountId, old.id(), old.etag(), Factors.write(old.displayName(), next));
  }

  private Pending<Void> replacing(String accountId, String id, String etag, Credential next) {
    var request =
        ReplaceCredentialRequest.newBuilder()
            .setName(holdfast.accountName(accountId))
            .setCredentialId(id)
            .setEtag(etag)
            .setCredential(next);
    return holdfast
        .start(CredentialServiceGrpc.getReplaceCredentialMethod(), request.build(), false)
        .done();
  }

  private Pending<Void> revoking(String accountId, String id) {
    var request =
        RevokeCredentialRequest.newBuilder()
            .setName(holdfast.accountName(accountId))
            .setCredentialId(id);
    return holdfast
        .start(CredentialServiceGrpc.getRevokeCredentialMethod(), request.build(), false)
        .done();
  }

  private Pending<List<StoredCredential<?>>> listing(String accountId) {
    var request = ListCredentialsRequest.newBuilder().setName(holdfast.accountName(accountId));
    return holdfast
        .start(CredentialServiceGrpc.getListCredentialsMethod(), request.build(), false)
        .map(listed -> StoredCredential.allOf(listed.getCredentialsList()));
  }
}
