package dev.holdfast;

import com.google.protobuf.ByteString;
import com.google.protobuf.FieldMask;
import dev.holdfast.v1.EndSessionsRequest;
import dev.holdfast.v1.ItemServiceGrpc;
import dev.holdfast.v1.KeptSession;
import dev.holdfast.v1.LifecycleServiceGrpc;
import dev.holdfast.v1.LookupItemRequest;
import dev.holdfast.v1.LookupItemResponse;
import dev.holdfast.v1.RecordLoginRequest;
import dev.holdfast.v1.UpdateItemRequest;
import io.grpc.Status.Code;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.security.SecureRandom;
import java.time.Duration;
import java.util.Base64;
import java.util.HexFormat;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.BiFunction;

/**
 * The sessions of one collection, which the store ends. The library makes each token, and sends
 * only its hash. A token that is passed in may be any text, or null for a missing cookie.
 */
public final class Sessions {
  private static final int TOKEN_BYTES = 32;
  private static final SecureRandom RANDOM = new SecureRandom();

  private static final Failure NO_STAMP =
      new Failure(
          Code.FAILED_PRECONDITION,
          "UPGRADE_UNFINISHED",
          "the login record has no session stamp: the upgrade to 0.6.0 is not final",
          Map.of(),
          Map.of(),
          null,
          true);

  final Holdfast holdfast;
  private final Items items;

  /** Null: a check reads no field of the account. */
  private final FieldMask mask;

  /** Null: no password has matched beside the proof. */
  private final StoredCredential<Factor.Password> password;

  Sessions(Items items) {
    this(items, null, null);
  }

  private Sessions(Items items, FieldMask mask, StoredCredential<Factor.Password> password) {
    holdfast = items.holdfast;
    this.items = items;
    this.mask = mask;
    this.password = password;
  }

  /** The same, whose new sessions expire after this time instead of the collection's default. */
  public Sessions expiringAfter(Duration ttl) {
    return new Sessions(items.expiringAfter(ttl), mask, password);
  }

  /** The same, whose checks also read these fields of the account, or all if none is named. */
  public Sessions withAccount(String... fields) {
    return new Sessions(items, Logins.mask(fields), password);
  }

  /** The same for one login, in which this password has matched beside another factor. */
  public Sessions withPassword(StoredCredential<Factor.Password> matched) {
    return new Sessions(items, mask, Objects.requireNonNull(matched));
  }

  /**
   * Records a login, and stores a JSON text as its session under a new token, like {@link
   * Logins#complete}. {@code login} is the record that the login was checked against.
   *
   * <p>It fails with SESSION_STAMP_OUTDATED if the account's sessions have ended since that was
   * read. After an unknown outcome nobody has the token, so the person must log in again.
   */
  public BegunSession begin(LoginRecord login, Proof proof, String json) {
    return beginning(login, proof.use, (in, key) -> NewSession.of(in, key, json)).await();
  }

  /** As {@link #begin(LoginRecord, Proof, String)}, without blocking. */
  public CompletableFuture<BegunSession> beginAsync(LoginRecord login, Proof proof, String json) {
    return beginning(login, proof.use, (in, key) -> NewSession.of(in, key, json)).handOver();
  }

  /** As {@link #begin(LoginRecord, Proof, String)}, with bytes. */
  public BegunSession begin(LoginRecord login, Proof proof, byte[] data) {
    return beginning(login, proof.use, (in, key) -> NewSession.of(in, key, data)).await();
  }

  /** As {@link #begin(LoginRecord, Proof, byte[])}, without blocking. */
  public CompletableFuture<BegunSession> beginAsync(LoginRecord login, Proof proof, byte[] data) {
    return beginning(login, proof.use, (in, key) -> NewSession.of(in, key, data)).handOver();
  }

  /** Begins a session without a stored credential, by a method such as {@code google}. */
  public BegunSession begin(LoginRecord login, String method, String json) {
    return beginning(login, by(method), (in, key) -> NewSession.of(in, key, json)).await();
  }

  /** As {@link #begin(LoginRecord, String, String)}, without blocking. */
  public CompletableFuture<BegunSession> beginAsync(LoginRecord login, String method, String json) {
    return beginning(login, by(method), (in, key) -> NewSession.of(in, key, json)).handOver();
  }

  /** As {@link #begin(LoginRecord, String, String)}, with bytes. */
  public BegunSession begin(LoginRecord login, String method, byte[] data) {
    return beginning(login, by(method), (in, key) -> NewSession.of(in, key, data)).await();
  }

  /** As {@link #begin(LoginRecord, String, byte[])}, without blocking. */
  public CompletableFuture<BegunSession> beginAsync(LoginRecord login, String method, byte[] data) {
    return beginning(login, by(method), (in, key) -> NewSession.of(in, key, data)).handOver();
  }

  /**
   * The session, if it is valid. The read is linearizable even if the client allows stale ones,
   * because those can find an ended session.
   */
  public Optional<CheckedSession> check(String token) {
    return checking(token).await();
  }

  /** As {@link #check}, without blocking. */
  public CompletableFuture<Optional<CheckedSession>> checkAsync(String token) {
    return checking(token).handOver();
  }

  /** Lets the session expire this long from now. Returns false if it has ended. */
  public boolean extend(String token, Duration ttl) {
    return extending(change(token, ttl)).await();
  }

  /** As {@link #extend(String, Duration)}, without blocking. */
  public CompletableFuture<Boolean> extendAsync(String token, Duration ttl) {
    return extending(change(token, ttl)).handOver();
  }

  /** As {@link #extend(String, Duration)}, with a new JSON text. */
  public boolean extend(String token, Duration ttl, String json) {
    return extending(change(token, ttl).setJson(json)).await();
  }

  /** As {@link #extend(String, Duration, String)}, without blocking. */
  public CompletableFuture<Boolean> extendAsync(String token, Duration ttl, String json) {
    return extending(change(token, ttl).setJson(json)).handOver();
  }

  /** As {@link #extend(String, Duration)}, with new bytes. */
  public boolean extend(String token, Duration ttl, byte[] data) {
    return extending(change(token, ttl).setData(ByteString.copyFrom(data))).await();
  }

  /** As {@link #extend(String, Duration, byte[])}, without blocking. */
  public CompletableFuture<Boolean> extendAsync(String token, Duration ttl, byte[] data) {
    return extending(change(token, ttl).setData(ByteString.copyFrom(data))).handOver();
  }

  /** Ends the session, if it exists. */
  public void end(String token) {
    items.deleting(Items.ANY_ACCOUNT, keyOf(token)).await();
  }

  /** As {@link #end}, without blocking. */
  public CompletableFuture<Void> endAsync(String token) {
    return items.deleting(Items.ANY_ACCOUNT, keyOf(token)).handOver();
  }

  /** Ends all sessions of the account, also those in other collections. */
  public void endEverywhere(String accountId) {
    endingEverywhere(accountId).await();
  }

  /** As {@link #endEverywhere}, without blocking. */
  public CompletableFuture<Void> endEverywhereAsync(String accountId) {
    return endingEverywhere(accountId).handOver();
  }

  KeptSession kept(String token) {
    return KeptSession.newBuilder().setCollection(items.collection).setKey(keyOf(token)).build();
  }

  private static RecordLoginRequest by(String method) {
    return RecordLoginRequest.newBuilder().setMethod(method).build();
  }

  /** All libraries derive the same key, so a token works in every language. */
  private static String keyOf(String token) {
    byte[] text = Objects.toString(token, "").getBytes(StandardCharsets.UTF_8);
    try {
      return HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(text));
    } catch (NoSuchAlgorithmException impossible) {
      throw new AssertionError(impossible);
    }
  }

  private Pending<BegunSession> beginning(
      LoginRecord login, RecordLoginRequest use, BiFunction<Items, String, NewSession> withValue) {
    if (login.sessionStamp().isEmpty()) {
      return holdfast.pending(CompletableFuture.failedFuture(HoldfastException.of(NO_STAMP)));
    }
    byte[] random = new byte[TOKEN_BYTES];
    RANDOM.nextBytes(random);
    String token = Base64.getUrlEncoder().withoutPadding().encodeToString(random);
    NewSession session =
        withValue.apply(items.withSessionStamp(login.sessionStamp()), keyOf(token));
    return holdfast
        .logins()
        .completing(
            login.accountId(), use, password == null ? session : session.ifUnchanged(password))
        .map(done -> new BegunSession(Secret.of(token), done));
  }

  private Pending<Optional<CheckedSession>> checking(String token) {
    var request =
        LookupItemRequest.newBuilder()
            .setParent(holdfast.realmName())
            .setCollection(items.collection)
            .setKey(keyOf(token));
    if (mask != null) {
      request.setReadMask(mask);
    }
    return holdfast
        .linearizable()
        .start(ItemServiceGrpc.getLookupItemMethod(), request.build(), true)
        .mapFound(this::checked);
  }

  private CheckedSession checked(LookupItemResponse found) {
    if (!found.getIsSession()) {
      // No ban would end such an item.
      String why = "the collection " + items.collection + " is not declared with --sessions";
      throw HoldfastException.of(Failure.local(Code.FAILED_PRECONDITION, why));
    }
    return new CheckedSession(
        found.getAccountId(),
        found.getAccountState(),
        new Item(found.getItem()),
        found.hasAccount() ? found.getAccount() : null);
  }

  private UpdateItemRequest.Builder change(String token, Duration ttl) {
    return items
        .expiringAfter(Objects.requireNonNull(ttl, "ttl must not be null"))
        .change(Items.ANY_ACCOUNT, keyOf(token));
  }

  private Pending<Boolean> extending(UpdateItemRequest.Builder request) {
    return items.replacing(request).map(Optional::isPresent);
  }

  private Pending<Void> endingEverywhere(String accountId) {
    var request = EndSessionsRequest.newBuilder().setName(holdfast.accountName(accountId)).build();
    return holdfast.start(LifecycleServiceGrpc.getEndSessionsMethod(), request, false).done();
  }
}
