package dev.holdfast;

import com.google.protobuf.Message;
import io.grpc.CallOptions;
import io.grpc.Metadata;
import io.grpc.Status;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;

/**
 * An attempt without a batch. It delivers responses one by one and only on demand, so a slow reader
 * of a stream slows down the node instead of filling the memory.
 */
final class Attempt extends Exchange {
  /** A message, a failure, or neither at the end of a stream. */
  record Event(Message message, Failure failure) {}

  private final boolean isStream;
  private volatile boolean abandoned;
  private Message response;
  private CompletableFuture<Event> awaited = new CompletableFuture<>();
  private Event last;

  /** The first event. For a method without a stream, it is the only one. */
  final CompletableFuture<Event> first = awaited;

  /** Sends the request. The limit applies until the first event. */
  Attempt(Connection connection, Call of) {
    super(connection, of.rules, of.token, 1);
    Rules rules = of.rules;
    long limitNs = of.limitNs();
    isStream = rules.isStream();
    if (isStream) {
      send(rules, of.request, of.trace, CallOptions.DEFAULT, 1);
      limit(first, limitNs);
    } else {
      send(
          rules,
          of.request,
          of.trace,
          CallOptions.DEFAULT.withDeadlineAfter(limitNs, TimeUnit.NANOSECONDS),
          1);
    }
  }

  /** The next event of a stream. The one before it must have arrived. */
  CompletableFuture<Event> next(long limitNs) {
    CompletableFuture<Event> next = new CompletableFuture<>();
    synchronized (this) {
      if (last != null) {
        return CompletableFuture.completedFuture(last);
      }
      awaited = next;
    }
    limit(next, limitNs);
    call.request(1);
    return next;
  }

  /** Ends an attempt that is no longer needed. That is not the node's fault. */
  void abandon() {
    abandoned = true;
    call.cancel("the caller has given up", null);
  }

  /** Notes that this node is the leader. */
  void cameFromLeader() {
    nodes.leaderIs(address());
  }

  @Override
  public void onMessage(Message message) {
    if (!isStream) {
      response = message;
      return;
    }
    judge(false);
    CompletableFuture<Event> waiting;
    synchronized (this) {
      waiting = awaited;
    }
    waiting.complete(new Event(message, null));
  }

  @Override
  public void onClose(Status status, Metadata trailers) {
    if (status.isOk() && (isStream || response != null)) {
      judge(false);
      end(new Event(response, null));
      return;
    }
    Status error = status.isOk() ? Status.INTERNAL.withDescription("no response") : status;
    Failure failure =
        closedWith(
            error,
            trailers,
            why -> !abandoned && (why.concernsOneNode() || isStream && why.retryCanHelp()));
    end(new Event(null, failure));
  }

  private void end(Event event) {
    CompletableFuture<Event> waiting;
    synchronized (this) {
      if (last != null) {
        return;
      }
      last = event;
      waiting = awaited;
    }
    waiting.complete(event);
  }

  private void limit(CompletableFuture<Event> event, long limitNs) {
    Future<?> timer =
        connection.after(
            limitNs,
            () -> {
              judge(true);
              String silent = address() + " sent nothing for " + limitNs / 1_000_000 + " ms";
              end(new Event(null, Failure.local(Status.Code.UNAVAILABLE, silent)));
              abandon();
            });
    event.thenRun(() -> timer.cancel(false));
  }
}
