package dev.holdfast;

import dev.holdfast.Tokens.Token;
import dev.holdfast.v1.ListNodesRequest;
import dev.holdfast.v1.ListNodesResponse;
import dev.holdfast.v1.NodeServiceGrpc;
import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.Status;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;

/** One connection to an address, and whether a node has answered on it. */
final class Link {
  private static final long PROBE_NS_MAX = TimeUnit.SECONDS.toNanos(5);

  /** The time between a probe without an answer and the next one. */
  private static final long PROBE_PAUSE_NS = TimeUnit.SECONDS.toNanos(2);

  /** During an election all attempts fail, and a handshake for each would slow it down. */
  private static final long AGE_NS_MIN = TimeUnit.MILLISECONDS.toNanos(250);

  /** Calls with a short timeout would otherwise never let a slow handshake finish. */
  private static final long HANDSHAKE_NS_MAX = TimeUnit.SECONDS.toNanos(2);

  final String address;
  final ManagedChannel channel;

  private final Connection connection;
  private final long openedNs = System.nanoTime();
  private CompletableFuture<Boolean> answered;
  private volatile long probeEndedNs;

  Link(String address, ManagedChannel channel, Connection connection) {
    this.address = address;
    this.channel = channel;
    this.connection = connection;
  }

  /** Whether a failed attempt is a reason to replace the connection. */
  boolean isOldEnoughToReplace(boolean sent) {
    return System.nanoTime() - openedNs >= (sent ? AGE_NS_MIN : HANDSHAKE_NS_MAX);
  }

  /** Whether the probe got no answer, and a new connection may try again. */
  synchronized boolean isGivenUp() {
    return answered != null
        && !answered.getNow(true)
        && System.nanoTime() - probeEndedNs >= PROBE_PAUSE_NS;
  }

  /**
   * Asks once whether a node of this cluster is there. An open socket is no proof, because a proxy
   * may own it.
   */
  synchronized CompletableFuture<Boolean> probe(Executor background) {
    if (answered == null) {
      CompletableFuture<Boolean> result = new CompletableFuture<>();
      answered = result;
      background.execute(() -> connection.tokens.get(null, token -> ask(token, result)));
    }
    return answered;
  }

  private void ask(Token token, CompletableFuture<Boolean> result) {
    if (token.failure() != null) {
      probeEndedNs = System.nanoTime();
      result.complete(false);
      return;
    }
    ClientCall<ListNodesRequest, ListNodesResponse> call =
        channel.newCall(
            NodeServiceGrpc.getListNodesMethod(),
            CallOptions.DEFAULT.withDeadlineAfter(PROBE_NS_MAX, TimeUnit.NANOSECONDS));
    call.start(
        new ClientCall.Listener<>() {
          @Override
          public void onClose(Status status, Metadata trailers) {
            probeEndedNs = System.nanoTime();
            // A refusal is an answer, too: admin ports lack the method.
            result.complete(!Failure.of(status, trailers, address, true).concernsOneNode());
          }
        },
        token.addTo(connection.cluster.headers()));
    call.request(1);
    call.sendMessage(ListNodesRequest.getDefaultInstance());
    call.halfClose();
  }
}
