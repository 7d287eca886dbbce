package dev.holdfast;

import dev.holdfast.v1.BatchGetPurposeKeysRequest;
import dev.holdfast.v1.ConsentDecision;
import dev.holdfast.v1.ListConsentsRequest;
import dev.holdfast.v1.ListConsentsResponse;
import dev.holdfast.v1.PrivacyServiceGrpc;
import dev.holdfast.v1.PurposeKey;
import dev.holdfast.v1.RecordConsentRequest;
import java.time.Instant;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/** The decisions of people about the purposes that the realm declares. */
public final class Consents {
  /** One decision. {@code mergedAccountId} is null unless it came with a merged account. */
  public record Decision(
      String purpose,
      boolean granted,
      Instant time,
      String textVersion,
      String source,
      String mergedAccountId) {}

  /** Encrypts a person's data for one purpose. Store the ID with the data, but never the key. */
  public record Key(byte[] id, Secret key, boolean decryptOnly) {}

  private final Holdfast holdfast;

  Consents(Holdfast holdfast) {
    this.holdfast = holdfast;
  }

  /** Records that a person agrees to this version of a text, and where, such as in a form. */
  public void grant(String accountId, String purpose, String textVersion, String source) {
    recording(accountId, purpose, ConsentDecision.CONSENT_DECISION_GRANTED, textVersion, source)
        .await();
  }

  /** As {@link #grant}, without blocking. */
  public CompletableFuture<Void> grantAsync(
      String accountId, String purpose, String textVersion, String source) {
    return recording(
            accountId, purpose, ConsentDecision.CONSENT_DECISION_GRANTED, textVersion, source)
        .handOver();
  }

  /** Records a withdrawal, which destroys the person's keys for the purpose. */
  public void withdraw(String accountId, String purpose, String source) {
    recording(accountId, purpose, ConsentDecision.CONSENT_DECISION_WITHDRAWN, "", source).await();
  }

  /** As {@link #withdraw}, without blocking. */
  public CompletableFuture<Void> withdrawAsync(String accountId, String purpose, String source) {
    return recording(accountId, purpose, ConsentDecision.CONSENT_DECISION_WITHDRAWN, "", source)
        .handOver();
  }

  /** The purposes to which a person consents now. */
  public Set<String> granted(String accountId) {
    return listing(accountId).map(all -> Set.copyOf(all.getGrantedPurposesList())).await();
  }

  /** As {@link #granted}, without blocking. */
  public CompletableFuture<Set<String>> grantedAsync(String accountId) {
    return listing(accountId).map(all -> Set.copyOf(all.getGrantedPurposesList())).handOver();
  }

  /** The last 16 decisions for each purpose, oldest first. */
  public List<Decision> history(String accountId) {
    return listing(accountId).map(Consents::decisions).await();
  }

  /** As {@link #history}, without blocking. */
  public CompletableFuture<List<Decision>> historyAsync(String accountId) {
    return listing(accountId).map(Consents::decisions).handOver();
  }

  /** The account's own key, and then those of merged accounts. Empty without consent. */
  public List<Key> keys(String accountId, String purpose) {
    return readingKeys(accountId, purpose).await();
  }

  /** As {@link #keys}, without blocking. */
  public CompletableFuture<List<Key>> keysAsync(String accountId, String purpose) {
    return readingKeys(accountId, purpose).handOver();
  }

  private static List<Decision> decisions(ListConsentsResponse all) {
    return all.getRecordsList().stream()
        .map(
            one ->
                new Decision(
                    one.getPurpose(),
                    one.getDecision() == ConsentDecision.CONSENT_DECISION_GRANTED,
                    Values.instant(one.getTime()),
                    one.getTextVersion(),
                    one.getSource(),
                    Accounts.idIn(one.getMergedAccount())))
        .toList();
  }

  private static Key key(PurposeKey key) {
    return new Key(key.getId().toByteArray(), new Secret(key.getKey()), key.getDecryptOnly());
  }

  private Pending<Void> recording(
      String accountId, String purpose, ConsentDecision decision, String version, String source) {
    var request =
        RecordConsentRequest.newBuilder()
            .setName(holdfast.accountName(accountId))
            .setPurpose(purpose)
            .setDecision(decision)
            .setTextVersion(version)
            .setSource(source);
    return holdfast
        .start(PrivacyServiceGrpc.getRecordConsentMethod(), request.build(), false)
        .done();
  }

  private Pending<ListConsentsResponse> listing(String accountId) {
    var request = ListConsentsRequest.newBuilder().setName(holdfast.accountName(accountId));
    return holdfast.start(PrivacyServiceGrpc.getListConsentsMethod(), request.build(), false);
  }

  private Pending<List<Key>> readingKeys(String accountId, String purpose) {
    var request =
        BatchGetPurposeKeysRequest.newBuilder()
            .setParent(holdfast.realmName())
            .addNames(holdfast.accountName(accountId))
            .setPurpose(purpose);
    return holdfast
        .start(PrivacyServiceGrpc.getBatchGetPurposeKeysMethod(), request.build(), false)
        .map(found -> found.getKeysList().stream().map(Consents::key).toList());
  }
}
