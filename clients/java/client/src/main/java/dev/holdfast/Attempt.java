package dev.holdfast;

import com.google.protobuf.Message;
import io.grpc.Attributes;
import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.ClientStreamTracer;
import io.grpc.Context;
import io.grpc.Metadata;
import io.grpc.Status;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;

/**
 * One gRPC call to one node. It delivers responses one by one and only on demand, so a slow reader
 * of a stream slows down the node instead of filling the memory.
 */
final class Attempt extends ClientCall.Listener<Message> {
  private static final Metadata.Key<String> LEADER =
      Metadata.Key.of("holdfast-leader", Metadata.ASCII_STRING_MARSHALLER);
  private static final Metadata.Key<String> CALLER =
      Metadata.Key.of("holdfast-caller", Metadata.ASCII_STRING_MARSHALLER);
  private static final Metadata.Key<String> TRACEPARENT =
      Metadata.Key.of("traceparent", Metadata.ASCII_STRING_MARSHALLER);

  /** A message, a failure, or neither at the end of a stream. */
  record Event(Message message, Failure failure) {}

  private final Connection connection;
  private final Nodes nodes;
  private final Link link;

  /** Null unless the node was chosen because it is near. */
  private final Nearby.Visit visit;

  private final ClientCall<Message, Message> call;
  private final boolean isStream;
  private volatile boolean sent;
  private volatile boolean abandoned;
  private Message response;
  private CompletableFuture<Event> awaited = new CompletableFuture<>();
  private Event last;

  /** The first event. For a method without a stream, it is the only one. */
  final CompletableFuture<Event> first = awaited;

  /** Sends the request. The limit applies until the first event. */
  Attempt(Connection connection, Rules rules, Message request, String trace, long limitNs) {
    this.connection = connection;
    nodes = connection.nodesFor(rules);
    visit = connection.visit(rules);
    link = visit == null ? nodes.pick() : nodes.to(visit.address());
    isStream = rules.isStream();
    CallOptions options = CallOptions.DEFAULT.withStreamTracerFactory(new Sending());
    if (!isStream) {
      options = options.withDeadlineAfter(limitNs, TimeUnit.NANOSECONDS);
    }
    Metadata headers = new Metadata();
    if (!connection.caller.isEmpty()) {
      headers.put(CALLER, connection.caller);
    }
    if (!trace.isEmpty()) {
      headers.put(TRACEPARENT, trace);
    }
    // A batch serves many callers, so it must not end with the gRPC context of one of them.
    Context outer = Context.ROOT.attach();
    try {
      call = link.channel.newCall(rules.method(), options);
      call.start(this, headers);
      call.request(1);
      call.sendMessage(request);
      call.halfClose();
    } finally {
      Context.ROOT.detach(outer);
    }
    if (isStream) {
      limit(first, limitNs);
    }
  }

  String address() {
    return link.address;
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
    nodes.leaderIs(link.address);
  }

  @Override
  public void onHeaders(Metadata headers) {
    nodes.leaderIs(headers.get(LEADER));
  }

  @Override
  public void onMessage(Message message) {
    if (!isStream) {
      response = message;
      return;
    }
    endVisit(false);
    CompletableFuture<Event> waiting;
    synchronized (this) {
      waiting = awaited;
    }
    waiting.complete(new Event(message, null));
  }

  @Override
  public void onClose(Status status, Metadata trailers) {
    if (status.isOk() && (isStream || response != null)) {
      endVisit(false);
      end(new Event(response, null));
      return;
    }
    Status error = status.isOk() ? Status.INTERNAL.withDescription("no response") : status;
    Failure failure = Failure.of(error, trailers, link.address, sent);
    boolean failed =
        !abandoned && (failure.concernsOneNode() || isStream && failure.retryCanHelp());
    endVisit(failed);
    if (failed) {
      nodes.failed(link, sent);
    }
    if (!sent) {
      // gRPC would wait up to two minutes before it connects again. Calls have their own backoff.
      link.channel.resetConnectBackoff();
    }
    nodes.leaderIs(trailers.get(LEADER));
    end(new Event(null, failure));
  }

  private void endVisit(boolean failed) {
    if (visit != null) {
      visit.end(failed);
    }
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
              endVisit(true);
              nodes.failed(link, sent);
              String silent = link.address + " sent nothing for " + limitNs / 1_000_000 + " ms";
              end(new Event(null, Failure.local(Status.Code.UNAVAILABLE, silent)));
              abandon();
            });
    event.thenRun(() -> timer.cancel(false));
  }

  /** Notices that the call got a connection. Before that, it cannot have had an effect. */
  private final class Sending extends ClientStreamTracer.Factory {
    @Override
    public ClientStreamTracer newClientStreamTracer(
        ClientStreamTracer.StreamInfo info, Metadata headers) {
      return new ClientStreamTracer() {
        @Override
        public void streamCreated(Attributes attributes, Metadata created) {
          sent = true;
        }
      };
    }
  }
}
