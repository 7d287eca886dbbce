package dev.holdfast;

import com.google.protobuf.ByteString;
import com.google.protobuf.Message;
import dev.holdfast.Tokens.Token;
import dev.holdfast.v1.MethodRules.Effect;
import io.grpc.Status.Code;
import java.time.Duration;
import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;

/**
 * One call: repeats the same request until there is a response, a permanent error, or the deadline.
 *
 * <p>Reads change nothing, and all attempts of a change have the same request ID, so both can
 * always be repeated. A change without an ID is repeated only while no attempt has had an effect.
 */
final class Call {
  private static final Set<String> ABSENT =
      Set.of(
          "ACCOUNT_NOT_FOUND",
          "ACCOUNT_PURGED",
          "IDENTIFIER_NOT_FOUND",
          "ITEM_NOT_FOUND",
          "PENDING_LOGIN_NOT_FOUND",
          "CREDENTIAL_NOT_FOUND");

  private static final Failure CANCELLED =
      Failure.local(Code.CANCELLED, "the read was interrupted or cancelled");

  /** An attempt with less time would only make the outcome less certain. */
  private static final long ATTEMPT_NS_MIN = TimeUnit.MILLISECONDS.toNanos(20);

  final Rules rules;
  final Message request;
  final ByteString encoded;
  final String trace;
  final Duration timeout;

  /** Whether the result is null instead of an error if the thing does not exist. */
  private final boolean mayBeAbsent;

  final CompletableFuture<Message> result = new CompletableFuture<>();

  /** The latest attempt without a batch. For a stream, it has delivered the first message. */
  volatile Attempt opened;

  /** The bearer token of the latest attempt. */
  volatile Token token;

  private final Connection connection;
  private final RequestIds ids = new RequestIds();
  private final Consumer<String> onToken;
  private final long deadlineNs;
  private volatile boolean alone;

  /** The address of the latest attempt, or empty. */
  private volatile String node = "";

  private volatile long boardedNs;
  private volatile int attempts;
  private volatile boolean awaitsToken;
  private boolean inFlight;
  private boolean mayHaveEffect;
  private boolean ended;
  private Failure lastFailure;

  /** The addresses at which another cluster has answered. */
  private final Set<String> foreign = new HashSet<>();

  Call(Connection connection, Rules rules, Message request, Options options, boolean mayBeAbsent) {
    this.connection = connection;
    this.rules = rules;
    Message whole = options.fill(rules, request);
    this.request = rules.effect() == Effect.EFFECT_ONCE ? ids.complete(whole) : whole;
    encoded = this.request.toByteString();
    onToken = options.onToken();
    timeout = options.timeout() == null ? rules.timeout() : options.timeout();
    trace = options.trace() == null ? connection.hooks.trace() : options.trace();
    this.mayBeAbsent = mayBeAbsent;
    deadlineNs = System.nanoTime() + timeout.toNanos();
  }

  /** Exponential backoff with full jitter, from 25 ms to a second. */
  static long backoffNs(int attempts) {
    long capMs = Math.min(25L << Math.min(attempts - 1, 10), 1_000);
    return ThreadLocalRandom.current().nextLong(TimeUnit.MILLISECONDS.toNanos(capMs));
  }

  Call start() {
    Failure refusal = Texts.refusal(request, encoded);
    if (refusal == null) {
      refusal = connection.admit(this);
    }
    if (refusal != null) {
      fail(refusal);
      return this;
    }
    Future<?> timer = connection.after(leftNs(), this::expire);
    result.whenComplete((response, error) -> timer.cancel(false));
    connection.prepare(rules, leftNs() / 2, this::submit);
    return this;
  }

  /** How long the next attempt may take. */
  synchronized long limitNs() {
    // Any voter may be frozen, so a spread read keeps time for another.
    int shares = attempts == 0 && connection.spreads(rules) ? 2 : 1;
    return Math.min(leftNs() / shares, rules.attemptTimeout().toNanos());
  }

  /** Begins an attempt. Returns false if the call has ended, and must no longer be sent. */
  synchronized boolean board() {
    inFlight = !ended;
    boardedNs = System.nanoTime();
    return inFlight;
  }

  /** Sends a boarded call without a batch. */
  CompletableFuture<Attempt.Event> send() {
    return connection.attempt(
        this,
        attempt -> {
          opened = attempt;
          sentWith(attempt);
        });
  }

  void sentWith(Exchange exchange) {
    node = exchange.address();
    token = exchange.token;
  }

  /** Ends a read whose result is no longer needed. A batch goes on for its other calls. */
  void cancel() {
    if (!result.isDone()) {
      fail(CANCELLED);
      Attempt attempt = opened;
      if (attempt != null) {
        attempt.abandon();
      }
    }
  }

  /** Takes the result of an attempt. */
  void land(Attempt.Event event) {
    Failure failure = event.failure();
    connection.hooks.report(
        () ->
            new AttemptReport(
                rules.method().getFullMethodName(),
                node,
                attempts + 1,
                Duration.ofNanos(System.nanoTime() - boardedNs),
                failure == null ? Code.OK : failure.code(),
                failure == null ? "" : failure.reason()));
    if (failure != null) {
      failed(failure);
    } else if (end()) {
      if (onToken != null && event.message() != null) {
        Hooks.tell(onToken, event.message());
      }
      result.complete(event.message());
    } else if (rules.isStream()) {
      opened.abandon();
    }
  }

  /** Sends the call again without a batch, because the node has refused the batch. */
  void leaveBatch() {
    synchronized (this) {
      inFlight = false;
    }
    alone = true;
    submit();
  }

  /** Ends the call with this failure, and with the outcome of all its attempts together. */
  void fail(Failure failure) {
    if (!end()) {
      return;
    }
    boolean unknown;
    synchronized (this) {
      unknown =
          rules.effect() != Effect.EFFECT_READ
              && (mayHaveEffect || inFlight || ids.given)
              && !(ids.found && !inFlight && failure.settles());
    }
    if (unknown) {
      result.completeExceptionally(
          new HoldfastException.OutcomeUnknown(failure, rules, request, ids.id));
    } else if (mayBeAbsent && ABSENT.contains(failure.reason())) {
      result.complete(null);
    } else {
      result.completeExceptionally(HoldfastException.of(failure));
    }
  }

  private void submit() {
    submitAfter(null);
  }

  /** Begins an attempt after this failure, if any. An expired token is not sent again. */
  private void submitAfter(Failure failure) {
    Token expired = failure != null && failure.isTokenExpired() ? token : null;
    awaitsToken = true;
    connection.tokens.get(
        expired,
        current -> {
          awaitsToken = false;
          token = current;
          if (current.failure() != null) {
            fail(current.failure());
          } else if (current.equals(expired)) {
            fail(failure);
          } else if ((alone || !connection.gatherer.offer(this)) && board()) {
            send().thenAccept(this::land);
          }
        });
  }

  private void failed(Failure failure) {
    long waitNs = 0;
    boolean repeatable;
    boolean othersRemain = false;
    synchronized (this) {
      inFlight = false;
      mayHaveEffect |= !failure.noEffect();
      if (failure.isWrongCluster()) {
        foreign.add(node);
        othersRemain = !connection.nodesFor(rules).areAllAmong(foreign);
      } else if (!failure.isTokenExpired()) {
        lastFailure = failure;
      }
      // A node has less room for large responses in batches than for single ones.
      alone |= failure.reason().equals("OVERLOADED");
      attempts++;
      repeatable = rules.effect() == Effect.EFFECT_READ || ids.found || !mayHaveEffect;
      // Nodes that have not been tried yet are tried at once.
      if (!failure.concernsOneNode() || attempts >= connection.nodesFor(rules).size()) {
        waitNs =
            backoffNs(attempts)
                + (failure.retryAfter() == null ? 0 : failure.retryAfter().toNanos());
      }
    }
    if (repeatable
        && (othersRemain || failure.retryCanHelp() || failure.isTokenExpired())
        && waitNs + ATTEMPT_NS_MIN < leftNs()) {
      connection.after(waitNs, () -> submitAfter(failure));
    } else if (othersRemain) {
      // The right cluster may only be away, so the error must not look permanent.
      expire();
    } else {
      fail(failure);
    }
  }

  private void expire() {
    Failure failure;
    synchronized (this) {
      failure = lastFailure;
    }
    String asked = node.isEmpty() ? connection.nodesFor(rules).toString() : node;
    fail(
        failure != null
            ? failure
            : Failure.local(
                Code.DEADLINE_EXCEEDED,
                "no response from "
                    + (awaitsToken ? "the source of tokens" : asked)
                    + " within "
                    + timeout.toMillis()
                    + " ms"));
  }

  private boolean end() {
    synchronized (this) {
      if (ended) {
        return false;
      }
      ended = true;
    }
    connection.release(this);
    return true;
  }

  private long leftNs() {
    return deadlineNs - System.nanoTime();
  }
}
