package dev.holdfast;

import com.google.protobuf.Message;
import dev.holdfast.Tokens.Token;
import io.grpc.Attributes;
import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.ClientStreamTracer;
import io.grpc.Context;
import io.grpc.Metadata;
import io.grpc.Status;
import java.util.function.Predicate;

/** One gRPC call to one node. It chooses the node, and notes what its answers say about nodes. */
abstract class Exchange extends ClientCall.Listener<Message> {
  private static final Metadata.Key<String> LEADER =
      Metadata.Key.of("holdfast-leader", Metadata.ASCII_STRING_MARSHALLER);
  private static final Metadata.Key<String> CALLER =
      Metadata.Key.of("holdfast-caller", Metadata.ASCII_STRING_MARSHALLER);
  private static final Metadata.Key<String> TRACEPARENT =
      Metadata.Key.of("traceparent", Metadata.ASCII_STRING_MARSHALLER);

  final Connection connection;
  final Nodes nodes;
  final Token token;
  volatile ClientCall<Message, Message> call;

  private final Link link;

  /** Null unless the node was chosen because it is near. */
  private final Nearby.Visit visit;

  private volatile boolean sent;

  /** Chooses a node for so many calls with these rules. */
  Exchange(Connection connection, Rules rules, Token token, int calls) {
    this.token = token;
    this.connection = connection;
    nodes = connection.nodesFor(rules);
    visit = connection.visit(rules, calls);
    link = visit == null ? nodes.pick() : nodes.to(visit.address());
  }

  /** Sends the request, and asks for this many responses. */
  final void send(Rules rules, Message request, String trace, CallOptions options, int responses) {
    Metadata headers = token.addTo(connection.cluster.headers());
    if (!connection.caller.isEmpty()) {
      headers.put(CALLER, connection.caller);
    }
    if (!trace.isEmpty()) {
      headers.put(TRACEPARENT, trace);
    }
    // A thread may send the calls of others, which must not end with its gRPC context.
    Context outer = Context.ROOT.attach();
    try {
      call = link.channel.newCall(rules.method(), options.withStreamTracerFactory(new Sending()));
      call.start(this, headers);
      call.request(responses);
      call.sendMessage(request);
      call.halfClose();
    } finally {
      Context.ROOT.detach(outer);
    }
  }

  final String address() {
    return link.address;
  }

  @Override
  public void onHeaders(Metadata headers) {
    hear(headers);
  }

  /** Notes that the node has answered, or that later attempts should go elsewhere. */
  final void judge(boolean failed) {
    if (visit != null) {
      visit.end(failed);
    }
    if (failed) {
      nodes.failed(link, sent);
    }
  }

  /** Notes the error with which the gRPC call has ended, and returns it. */
  final Failure closedWith(Status status, Metadata trailers, Predicate<Failure> blamesNode) {
    Failure failure = Failure.of(status, trailers, link.address, sent);
    judge(blamesNode.test(failure));
    if (!sent) {
      // gRPC would wait up to two minutes before it connects again. Calls have their own backoff.
      link.channel.resetConnectBackoff();
    }
    if (!failure.isWrongCluster()) {
      hear(trailers);
    }
    return failure;
  }

  private void hear(Metadata answer) {
    connection.cluster.hear(answer);
    nodes.leaderIs(answer.get(LEADER));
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
