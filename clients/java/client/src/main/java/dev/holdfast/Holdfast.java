package dev.holdfast;

import com.google.protobuf.ByteString;
import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Message;
import dev.holdfast.v1.ChangeServiceGrpc;
import dev.holdfast.v1.MethodRules.Effect;
import dev.holdfast.v1.RequestContext;
import dev.holdfast.v1.StaleRead;
import dev.holdfast.v1.WatchAccountsRequest;
import dev.holdfast.v1.WatchAccountsResponse;
import io.grpc.MethodDescriptor;
import java.time.Duration;
import java.util.Base64;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.stream.Stream;

/**
 * A client of one cluster. It is thread-safe, and an application needs only one.
 *
 * <p>{@link #accounts}, {@link #logins}, {@link #items} and their neighbours cover what an
 * application needs. {@link #call} reaches every other method of the API. All calls get request
 * IDs, follow the leader, and are retried until their timeout. They fail with a {@link
 * HoldfastException}.
 *
 * <p>An interrupt, or cancelling the future, ends a read. Neither ends a change, because its
 * outcome would then be unknown. Use {@link #withTimeout} to limit that wait.
 */
public final class Holdfast implements AutoCloseable {
  private final Connection connection;
  private final String realm;
  private final Options options;

  Holdfast(Connection connection, String realm, Options options) {
    this.connection = connection;
    this.realm = realm;
    this.options = options;
  }

  /** A client with the settings of the environment. See {@link Settings} for other ways. */
  public static Holdfast connect() {
    return Settings.from(System.getenv()).connect();
  }

  /** The same client with another timeout. Closing either closes both. */
  public Holdfast withTimeout(Duration limit) {
    return with(options.withTimeout(Settings.positive(limit)));
  }

  /** The same client, whose calls record who acts and why. Neither may be personal data. */
  public Holdfast withContext(String actor, String reason) {
    return with(
        options.withContext(RequestContext.newBuilder().setActor(actor).setReason(reason).build()));
  }

  /** The same client, whose reads may be this much out of date. Any node answers them alone. */
  public Holdfast withStaleness(Duration max) {
    var stale = StaleRead.newBuilder().setMaxStaleness(Values.duration(max));
    return with(options.withConsistency(options.consistencyBuilder().setStale(stale).build()));
  }

  /**
   * The same client, whose reads reflect at least the call that gave this {@link #onToken token}.
   */
  public Holdfast atLeast(String token) {
    ByteString position = ByteString.copyFrom(Base64.getUrlDecoder().decode(token));
    return with(
        options.withConsistency(options.consistencyBuilder().setAtLeastToken(position).build()));
  }

  /**
   * The same client, which reports the consistency token of each call before the call returns. The
   * listener runs on a network thread, and must not block.
   */
  public Holdfast onToken(Consumer<String> listener) {
    return with(options.withOnToken(listener));
  }

  /**
   * The same client for one change, which takes effect at most once with this ID, even if another
   * process repeats it. Methods that read before they write refuse it.
   */
  public Holdfast withRequestId(String id) {
    if (id.isEmpty()) {
      throw new IllegalArgumentException("a request ID must not be empty");
    }
    return with(options.withRequestId(id));
  }

  /** A new ID for {@link #withRequestId}. It is valid for the realm's request window. */
  public static String newRequestId() {
    return RequestIds.draw();
  }

  /** The same client in another realm. Closing either closes both. */
  public Holdfast inRealm(String id) {
    return new Holdfast(connection, Settings.segment("realm", id), options);
  }

  /** The ID of this client's cluster, if it is configured or a node has answered with it. */
  public Optional<String> clusterId() {
    return connection.cluster.known();
  }

  /** The realm as requests name it, such as {@code realms/default}. */
  public String realmName() {
    return "realms/" + realm;
  }

  /** An account as requests name it, such as {@code realms/default/accounts/ada}. */
  public String accountName(String accountId) {
    return "realms/" + realm + "/accounts/" + Settings.segment("an account ID", accountId);
  }

  /** The accounts of the realm. */
  public Accounts accounts() {
    return new Accounts(this);
  }

  /** The email addresses, user names, phone numbers and social logins of accounts. */
  public Identifiers identifiers() {
    return new Identifiers(this, null);
  }

  /** Reads what a login needs, and records its result. */
  public Logins logins() {
    return new Logins(this);
  }

  /** The passwords, passkeys and second factors of accounts. */
  public Credentials credentials() {
    return new Credentials(this);
  }

  /** Codes that verify an address, reset a password or let a person in. */
  public Codes codes() {
    return new Codes(this);
  }

  /** What people have agreed to. */
  public Consents consents() {
    return new Consents(this);
  }

  /** Begins a change of several items and accounts. Nothing is sent before its commit. */
  public Transaction transaction() {
    return new Transaction(this);
  }

  /** The items of a collection, which the realm must declare. */
  public Items items(String collection) {
    return new Items(this, Settings.segment("a collection", collection));
  }

  /** The sessions of a collection that is declared with {@code --sessions}. */
  public Sessions sessions(String collection) {
    return new Sessions(items(collection));
  }

  /**
   * Calls a method without streams, such as {@code CredentialServiceGrpc.getRecordLoginMethod()}.
   * An empty {@code request_id} is filled in.
   */
  public <Q extends Message, R extends Message> R call(MethodDescriptor<Q, R> method, Q request) {
    return start(method, request, false).await();
  }

  /** As {@link #call}, without blocking. */
  public <Q extends Message, R extends Message> CompletableFuture<R> callAsync(
      MethodDescriptor<Q, R> method, Q request) {
    return start(method, request, false).handOver();
  }

  /** As {@link #call}, but empty if the account, identifier, credential or item does not exist. */
  public <Q extends Message, R extends Message> Optional<R> find(
      MethodDescriptor<Q, R> method, Q request) {
    return Optional.ofNullable(start(method, request, true).await());
  }

  /**
   * The entries of all pages of a method with a {@code page_token}. It reads the first page now,
   * and each further one when it is needed.
   */
  public <Q extends Message, R extends Message, T> Stream<T> list(
      MethodDescriptor<Q, R> method, Q request, Function<R, List<T>> entries) {
    FieldDescriptor token = request.getDescriptorForType().findFieldByName("page_token");
    if (token == null) {
      throw new IllegalArgumentException(method.getBareMethodName() + " has no pages");
    }
    return Stream.iterate(
            call(method, request),
            Objects::nonNull,
            page -> {
              Object next =
                  page.getField(page.getDescriptorForType().findFieldByName("next_page_token"));
              @SuppressWarnings("unchecked") // A builder builds the type that it came from.
              Q following = (Q) request.toBuilder().setField(token, next).build();
              return next.equals(token.getDefaultValue()) ? null : call(method, following);
            })
        .flatMap(page -> entries.apply(page).stream());
  }

  /** Opens a method that reads a stream, such as an export. Only its opening is retried. */
  public <Q extends Message, R extends Message> Responses<R> stream(
      MethodDescriptor<Q, R> method, Q request) {
    Rules rules = Rules.of(method);
    if (!rules.isStream() || rules.effect() != Effect.EFFECT_READ) {
      throw new IllegalArgumentException(method.getBareMethodName() + " reads no stream");
    }
    return new Responses<R>(connection, rules, request, inThisTrace().options).open();
  }

  /**
   * Follows the changes of accounts, and resumes on another node if the stream breaks or falls
   * silent. Only the first opening has a timeout. An empty {@code parent} means this client's
   * realm. A request without a start gets the changes after this method has returned.
   */
  public Responses<WatchAccountsResponse> watch(WatchAccountsRequest request) {
    WatchAccountsRequest whole =
        request.getParent().isEmpty()
            ? request.toBuilder().setParent(realmName()).build()
            : request;
    return stream(ChangeServiceGrpc.getWatchAccountsMethod(), whole);
  }

  /**
   * Refuses new calls, waits {@linkplain Settings#closeTimeout a while} for those in progress, and
   * closes the connections. A change that is still in progress then may have an unknown outcome.
   */
  @Override
  public void close() {
    connection.close();
  }

  /** Begins a call. If {@code mayBeAbsent}, the result is null for a thing that does not exist. */
  @SuppressWarnings("unchecked") // The method's marshaller makes responses of this type.
  <Q extends Message, R extends Message> Pending<R> start(
      MethodDescriptor<Q, R> method, Q request, boolean mayBeAbsent) {
    Rules rules = Rules.of(method);
    if (rules.isStream()) {
      throw new IllegalArgumentException(method.getBareMethodName() + " needs Holdfast.stream");
    }
    Call call = new Call(connection, rules, request, options, mayBeAbsent).start();
    Call read = rules.effect() == Effect.EFFECT_READ ? call : null;
    return new Pending<>((CompletableFuture<R>) call.result, read, connection.hooks);
  }

  /** A result that no single call produces. */
  <T> Pending<T> pending(CompletableFuture<T> result) {
    return new Pending<>(result, null, connection.hooks);
  }

  Executor callbacks() {
    return connection.hooks.callbacks();
  }

  /** When work that consists of several calls has to end. */
  long deadlineNs() {
    return System.nanoTime()
        + Objects.requireNonNullElse(options.timeout(), Duration.ofSeconds(10)).toNanos();
  }

  /** The view for work whose later calls begin on other threads. */
  Holdfast inThisTrace() {
    return with(options.withTrace(connection.hooks.trace()));
  }

  /** The view for an {@link Update}, which must not decide on stale data. */
  Holdfast forRounds() {
    if (options.requestId() != null) {
      throw new IllegalStateException(
          "this method may send several changes, so it takes no request ID; use a transaction");
    }
    return linearizable().inThisTrace();
  }

  /** The same client without {@link #withStaleness} and {@link #atLeast}. */
  public Holdfast linearizable() {
    return with(options.withConsistency(null));
  }

  private Holdfast with(Options other) {
    return new Holdfast(connection, realm, other);
  }
}
