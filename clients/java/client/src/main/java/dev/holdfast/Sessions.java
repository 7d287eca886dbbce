package dev.holdfast;

import static dev.holdfast.SessionTokens.keyOf;

import com.google.protobuf.ByteString;
import com.google.protobuf.FieldMask;
import dev.holdfast.v1.AccountState;
import dev.holdfast.v1.EndSessionRequest;
import dev.holdfast.v1.EndSessionResponse;
import dev.holdfast.v1.EndSessionsRequest;
import dev.holdfast.v1.ItemServiceGrpc;
import dev.holdfast.v1.KeptSession;
import dev.holdfast.v1.LifecycleServiceGrpc;
import dev.holdfast.v1.LookupItemRequest;
import dev.holdfast.v1.LookupItemResponse;
import dev.holdfast.v1.RecordLoginRequest;
import dev.holdfast.v1.RotateSessionRequest;
import dev.holdfast.v1.RotateSessionResponse;
import dev.holdfast.v1.UpdateItemRequest;
import io.grpc.Status.Code;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.BiFunction;
import java.util.function.Function;

/**
 * The sessions of one collection, which the store ends. The library makes each token, and sends
 * only its hash. A token that is passed in may be any text, or null for a missing cookie.
 */
public final class Sessions {
  private static final System.Logger LOG = System.getLogger(Sessions.class.getName());

  private static final Failure ENDED =
      new Failure(
          Code.NOT_FOUND,
          "ITEM_NOT_FOUND",
          "the session has ended",
          Map.of(),
          Map.of(),
          null,
          true);

  private final Holdfast holdfast;
  private final Items items;

  /** Has the other factors of a login. */
  private final Logins logins;

  /** Null: a check reads no field of the account. */
  private final FieldMask mask;

  /** Null: no password has matched beside the proof. */
  private final StoredCredential<Factor.Password> password;

  private final boolean slides;

  Sessions(Items items) {
    this(items, items.holdfast.logins(), null, null, false);
  }

  private Sessions(
      Items items,
      Logins logins,
      FieldMask mask,
      StoredCredential<Factor.Password> password,
      boolean slides) {
    holdfast = items.holdfast;
    this.items = items;
    this.logins = logins;
    this.mask = mask;
    this.password = password;
    this.slides = slides;
  }

  /**
   * The same, whose checks restart the idle timeout. A check writes only if a tenth of that timeout
   * has passed. It waits at most a second for the write, and only logs its failure.
   */
  public Sessions sliding() {
    return new Sessions(items, logins, mask, password, true);
  }

  /** The same, whose new sessions expire after this time instead of the collection's default. */
  public Sessions expiringAfter(Duration ttl) {
    return new Sessions(items.expiringAfter(ttl), logins, mask, password, slides);
  }

  /** The same, whose checks also read these fields of the account, or all if none is named. */
  public Sessions withAccount(String... fields) {
    return new Sessions(items, logins, Logins.mask(fields), password, slides);
  }

  /** The same for one login, in which this password has matched beside another factor. */
  public Sessions withPassword(StoredCredential<Factor.Password> matched) {
    return new Sessions(items, logins, mask, Objects.requireNonNull(matched), slides);
  }

  /** The same for one login, whose first factor the application has just verified. */
  public Sessions firstFactorVerified() {
    return new Sessions(items, logins.firstFactorVerified(), mask, password, slides);
  }

  /** The same for one login with a right second factor that Holdfast does not store, as by SMS. */
  public Sessions secondFactorVerified() {
    return new Sessions(items, logins.secondFactorVerified(), mask, password, slides);
  }

  /** The same for a login that needs no second factor, for a reason like {@code trusted_device}. */
  public Sessions waivingSecondFactor(String why) {
    return new Sessions(items, logins.waivingSecondFactor(why), mask, password, slides);
  }

  /**
   * Records a login, and stores a JSON text as its session under a new token, like {@link
   * Logins#complete}. {@code login} is the record that the login was checked against.
   *
   * <p>It fails with SESSION_STAMP_OUTDATED if the account's sessions have ended since that was
   * read, and with SECOND_FACTOR_REQUIRED if a factor is missing. After an unknown outcome nobody
   * has the token, so the person must log in again.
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
   * Ends a {@linkplain Logins#pend pending login} with its second factor, and stores a JSON text as
   * its session. {@code check} returns the proof if the person's code is right. Otherwise, and
   * if it throws, this method reports the failure, so that too many guesses lock the account.
   *
   * <p>Empty: the code is wrong or used, the pending login has ended, or the account is locked.
   */
  public Optional<BegunSession> finish(
      String pendingLogin, Function<LoginRecord, Optional<Proof>> check, String json) {
    return finishing(check, (in, key) -> NewSession.of(in, key, json)).await(pendingLogin);
  }

  /** As {@link #finish(String, Function, String)}, but {@code check} runs on another thread. */
  public CompletableFuture<Optional<BegunSession>> finishAsync(
      String pendingLogin, Function<LoginRecord, Optional<Proof>> check, String json) {
    return finishing(check, (in, key) -> NewSession.of(in, key, json)).handOver(pendingLogin);
  }

  /** As {@link #finish(String, Function, String)}, with bytes. */
  public Optional<BegunSession> finish(
      String pendingLogin, Function<LoginRecord, Optional<Proof>> check, byte[] data) {
    return finishing(check, (in, key) -> NewSession.of(in, key, data)).await(pendingLogin);
  }

  /** As {@link #finish(String, Function, byte[])}, but {@code check} runs on another thread. */
  public CompletableFuture<Optional<BegunSession>> finishAsync(
      String pendingLogin, Function<LoginRecord, Optional<Proof>> check, byte[] data) {
    return finishing(check, (in, key) -> NewSession.of(in, key, data)).handOver(pendingLogin);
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

  /** Stores a new JSON text, and keeps the expiry. Returns false if the session has ended. */
  public boolean save(String token, String json) {
    return extending(change(token).setJson(json)).await();
  }

  /** As {@link #save(String, String)}, without blocking. */
  public CompletableFuture<Boolean> saveAsync(String token, String json) {
    return extending(change(token).setJson(json)).handOver();
  }

  /** As {@link #save(String, String)}, with bytes. */
  public boolean save(String token, byte[] data) {
    return extending(change(token).setData(ByteString.copyFrom(data))).await();
  }

  /** As {@link #save(String, byte[])}, without blocking. */
  public CompletableFuture<Boolean> saveAsync(String token, byte[] data) {
    return extending(change(token).setData(ByteString.copyFrom(data))).handOver();
  }

  /**
   * Checks a refresh token and replaces it, in one call. Empty: the session has ended, or another
   * request has replaced the token within the last ten seconds.
   *
   * <p>After that, an earlier token may be stolen. It ends the session, and the call fails with
   * SESSION_TOKEN_REUSED. After an unknown outcome, the person may have to log in again.
   */
  public Optional<RefreshedSession> refresh(String token) {
    return refreshing(token).await();
  }

  /** As {@link #refresh}, without blocking. */
  public CompletableFuture<Optional<RefreshedSession>> refreshAsync(String token) {
    return refreshing(token).handOver();
  }

  /** As {@link #refresh}, but returns only the token. It logs a reuse, and is then empty. */
  public Optional<Secret> rotate(String token) {
    return rotating(token, RotateSessionRequest.newBuilder()).await();
  }

  /** As {@link #rotate(String)}, without blocking. */
  public CompletableFuture<Optional<Secret>> rotateAsync(String token) {
    return rotating(token, RotateSessionRequest.newBuilder()).handOver();
  }

  /** As {@link #rotate(String)}, with a new JSON text. */
  public Optional<Secret> rotate(String token, String json) {
    return rotating(token, RotateSessionRequest.newBuilder().setJson(json)).await();
  }

  /** As {@link #rotate(String, String)}, without blocking. */
  public CompletableFuture<Optional<Secret>> rotateAsync(String token, String json) {
    return rotating(token, RotateSessionRequest.newBuilder().setJson(json)).handOver();
  }

  /** As {@link #rotate(String)}, with new bytes. */
  public Optional<Secret> rotate(String token, byte[] data) {
    var request = RotateSessionRequest.newBuilder().setData(ByteString.copyFrom(data));
    return rotating(token, request).await();
  }

  /** As {@link #rotate(String, byte[])}, without blocking. */
  public CompletableFuture<Optional<Secret>> rotateAsync(String token, byte[] data) {
    var request = RotateSessionRequest.newBuilder().setData(ByteString.copyFrom(data));
    return rotating(token, request).handOver();
  }

  /** The sessions of an account, oldest first. */
  public List<ListedSession> list(String accountId) {
    if (accountId.equals(Items.ANY_ACCOUNT)) {
      throw new IllegalArgumentException("`-` is no account");
    }
    return holdfast
        .linearizable()
        .items(items.collection)
        .list(accountId, "")
        .map(this::listed)
        .sorted(Comparator.comparing(ListedSession::startTime))
        .toList();
  }

  /** Ends the account's session with this ID, whichever token it has. False: there is none. */
  public boolean endById(String accountId, String sessionId) {
    return endingById(accountId, sessionId).await();
  }

  /** As {@link #endById}, without blocking. */
  public CompletableFuture<Boolean> endByIdAsync(String accountId, String sessionId) {
    return endingById(accountId, sessionId).handOver();
  }

  /**
   * Ends all other sessions of the token's account, also those in other collections. False: the
   * token has no session, and nothing has ended.
   */
  public boolean endOthers(String token) {
    return endingOthers(token).await();
  }

  /** As {@link #endOthers}, without blocking. */
  public CompletableFuture<Boolean> endOthersAsync(String token) {
    return endingOthers(token).handOver();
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

  /** The session that a change by this client keeps. */
  KeptSession kept(Holdfast client, String token) {
    if (!holdfast.realmName().equals(client.realmName())) {
      throw new IllegalArgumentException("the sessions must belong to " + client.realmName());
    }
    return KeptSession.newBuilder().setCollection(items.collection).setKey(keyOf(token)).build();
  }

  /** Fails unless the session is valid. */
  Pending<Void> requiring(String token) {
    return new Sessions(items)
        .checking(token)
        .map(session -> session.orElseThrow(() -> HoldfastException.of(ENDED)))
        .done();
  }

  private static RecordLoginRequest by(String method) {
    return RecordLoginRequest.newBuilder().setMethod(method).build();
  }

  private Pending<BegunSession> beginning(
      LoginRecord login, RecordLoginRequest use, BiFunction<Items, String, NewSession> withValue) {
    String token = SessionTokens.draw();
    NewSession session =
        withValue.apply(items.withSessionStamp(login.requireStamp()), keyOf(token));
    return logins
        .continuing(login)
        .completing(
            login.accountId(), use, password == null ? session : session.ifUnchanged(password))
        .map(done -> new BegunSession(Secret.of(token), done));
  }

  private SecondStep finishing(
      Function<LoginRecord, Optional<Proof>> check,
      BiFunction<Items, String, NewSession> withValue) {
    Holdfast client = holdfast.forRounds();
    var traced = new Sessions(items, logins.through(client), mask, password, slides);
    return new SecondStep(
        client, check, (login, proof) -> traced.beginning(login, proof.use, withValue));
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
    Pending<LookupItemResponse> found =
        holdfast
            .linearizable()
            .start(ItemServiceGrpc.getLookupItemMethod(), request.build(), true)
            .map(one -> one == null ? null : requireSession(one));
    if (slides) {
      Holdfast client = holdfast.inThisTrace();
      found =
          found.then(
              one ->
                  one == null
                      ? CompletableFuture.completedFuture(null)
                      : Slides.after(client, one));
    }
    return found.mapFound(Sessions::checked);
  }

  private Pending<RotateSessionResponse> moving(
      String token, String next, RotateSessionRequest.Builder request) {
    request.setName(items.name(Items.ANY_ACCOUNT, keyOf(token))).setNewKey(keyOf(next));
    request.setFirstKey(SessionTokens.firstKeyOf(token));
    return holdfast.start(ItemServiceGrpc.getRotateSessionMethod(), request.build(), true);
  }

  private Pending<Optional<Secret>> rotating(String token, RotateSessionRequest.Builder request) {
    String next = SessionTokens.after(token);
    return moving(token, next, request)
        .absentIf(this::reportsReuse)
        .mapFound(rotated -> Secret.of(next));
  }

  private boolean reportsReuse(HoldfastException refused) {
    boolean isReuse = refused.reason().equals("SESSION_TOKEN_REUSED");
    if (isReuse) {
      LOG.log(Level.WARNING, "a session in " + items.collection + ": " + refused.getMessage());
    }
    return isReuse;
  }

  private Pending<Optional<RefreshedSession>> refreshing(String token) {
    String next = SessionTokens.after(token);
    var request = RotateSessionRequest.newBuilder();
    if (mask != null) {
      request.setReadMask(mask);
    }
    return moving(token, next, request)
        .mapFound(Sessions::rotated)
        .map(found -> found.map(session -> new RefreshedSession(Secret.of(next), session)));
  }

  /** Null if a late retry finds the session gone. */
  private static CheckedSession rotated(RotateSessionResponse done) {
    if (!done.hasItem()) {
      if (done.getAccountState() == AccountState.ACCOUNT_STATE_UNSPECIFIED) {
        throw HoldfastException.of(Failure.OLDER_SERVER);
      }
      return null;
    }
    Item item = new Item(done.getItem());
    return new CheckedSession(
        item.accountId(),
        done.getAccountState(),
        item,
        done.hasAccount() ? done.getAccount() : null);
  }

  private ListedSession listed(Item item) {
    if (item.message.getSession().getId().isEmpty()) {
      boolean isDeclared = items.rules().getSessions();
      throw isDeclared ? HoldfastException.of(Failure.OLDER_SERVER) : notDeclared();
    }
    var session = item.message.getSession();
    return new ListedSession(
        session.getId(),
        Values.instant(session.getStartTime()),
        item.updateTime(),
        item.expireTime().orElseThrow(),
        item);
  }

  private Pending<Boolean> endingById(String accountId, String sessionId) {
    var request = EndSessionRequest.newBuilder().setParent(items.parent(accountId));
    request.setSessionId(Objects.toString(sessionId, ""));
    return holdfast
        .start(ItemServiceGrpc.getEndSessionMethod(), request.build(), false)
        .map(EndSessionResponse::getEnded);
  }

  private Pending<Boolean> endingOthers(String token) {
    Holdfast client = holdfast.inThisTrace();
    return new Sessions(items)
        .checking(token)
        .then(
            session -> {
              if (session.isEmpty()) {
                return CompletableFuture.completedFuture(false);
              }
              var request = EndSessionsRequest.newBuilder().setKeptSession(kept(client, token));
              request.setName(client.accountName(session.get().accountId()));
              var method = LifecycleServiceGrpc.getEndSessionsMethod();
              return client.start(method, request.build(), true).map(Objects::nonNull).result();
            });
  }

  private LookupItemResponse requireSession(LookupItemResponse found) {
    if (!found.getIsSession()) {
      throw notDeclared();
    }
    if (found.getItem().getSession().getId().isEmpty()) {
      throw HoldfastException.of(Failure.OLDER_SERVER);
    }
    return found;
  }

  /** No ban would end an item of such a collection. */
  private HoldfastException notDeclared() {
    String why = "the collection " + items.collection + " is not declared with --sessions";
    return HoldfastException.of(Failure.local(Code.FAILED_PRECONDITION, why));
  }

  private static CheckedSession checked(LookupItemResponse found) {
    return new CheckedSession(
        found.getAccountId(),
        found.getAccountState(),
        new Item(found.getItem()),
        found.hasAccount() ? found.getAccount() : null);
  }

  private UpdateItemRequest.Builder change(String token) {
    return items.expiringAfter(null).change(Items.ANY_ACCOUNT, keyOf(token));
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
