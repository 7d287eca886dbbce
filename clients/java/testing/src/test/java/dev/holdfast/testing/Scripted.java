package dev.holdfast.testing;

import com.google.protobuf.Any;
import com.google.protobuf.Message;
import com.google.rpc.ErrorInfo;
import dev.holdfast.Holdfast;
import dev.holdfast.Settings;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.BatchRequest;
import dev.holdfast.v1.BatchResponse;
import dev.holdfast.v1.BatchServiceGrpc;
import dev.holdfast.v1.GetAccountResponse;
import io.grpc.ForwardingServerCall.SimpleForwardingServerCall;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Server;
import io.grpc.ServerCall;
import io.grpc.ServerCallHandler;
import io.grpc.ServerInterceptor;
import io.grpc.ServerServiceDefinition;
import io.grpc.Status;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import io.grpc.protobuf.StatusProto;
import io.grpc.stub.ServerCalls;
import io.grpc.stub.StreamObserver;
import io.grpc.util.MutableHandlerRegistry;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.BiConsumer;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;

/** A node whose answers a test decides, and a client of it. */
class Scripted {
  private final MutableHandlerRegistry registry = new MutableHandlerRegistry();
  private final Map<String, ServerServiceDefinition.Builder> services = new HashMap<>();
  final List<Message> received = new CopyOnWriteArrayList<>();

  /** The {@code traceparent} of each call that had one. */
  final List<String> traces = new CopyOnWriteArrayList<>();

  /** The address that responses name as the leader's, or null. */
  volatile String leader;

  Server server;
  String address;
  Settings settings;
  Holdfast holdfast;

  @BeforeEach
  void start() throws Exception {
    // Unless a test answers batches itself, their calls come again one by one.
    registry.addService(
        new BatchServiceGrpc.BatchServiceImplBase() {
          @Override
          public void batch(BatchRequest request, StreamObserver<BatchResponse> out) {
            out.onError(Status.PERMISSION_DENIED.asException());
          }
        });
    server =
        NettyServerBuilder.forAddress(new InetSocketAddress("127.0.0.1", 0))
            .fallbackHandlerRegistry(registry)
            .intercept(new Headers())
            .build()
            .start();
    address = "127.0.0.1:" + server.getPort();
    settings =
        new Settings().endpoints(address).adminEndpoints(address).timeout(Duration.ofMinutes(1));
    holdfast = settings.connect();
  }

  @AfterEach
  void stop() {
    holdfast.close();
    server.shutdownNow();
  }

  <Q extends Message, R> void on(
      MethodDescriptor<Q, R> method, BiConsumer<Q, StreamObserver<R>> handler) {
    var service =
        services.computeIfAbsent(method.getServiceName(), ServerServiceDefinition::builder);
    service.addMethod(
        method,
        ServerCalls.asyncServerStreamingCall(
            (request, out) -> {
              received.add(request);
              handler.accept(request, out);
            }));
    registry.addService(service.build());
  }

  static <R> void answer(StreamObserver<R> out, R response) {
    out.onNext(response);
    out.onCompleted();
  }

  static Exception error(Status.Code code, String reason, Map<String, String> metadata) {
    var info =
        ErrorInfo.newBuilder().setDomain("holdfast.v1").setReason(reason).putAllMetadata(metadata);
    return StatusProto.toStatusException(
        com.google.rpc.Status.newBuilder()
            .setCode(code.value())
            .addDetails(Any.pack(info.build()))
            .build());
  }

  void answerGetsAfter(CompletableFuture<Void> gate) {
    on(
        AccountServiceGrpc.getGetAccountMethod(),
        (request, out) ->
            gate.thenRun(
                () ->
                    answer(
                        out,
                        GetAccountResponse.newBuilder()
                            .setAccount(Account.newBuilder().setName(request.getName()))
                            .build())));
  }

  private final class Headers implements ServerInterceptor {
    @Override
    public <Q, R> ServerCall.Listener<Q> interceptCall(
        ServerCall<Q, R> call, Metadata headers, ServerCallHandler<Q, R> next) {
      Optional.ofNullable(headers.get(key("traceparent"))).ifPresent(traces::add);
      return next.startCall(
          new SimpleForwardingServerCall<>(call) {
            @Override
            public void sendHeaders(Metadata response) {
              if (leader != null) {
                response.put(key("holdfast-leader"), leader);
              }
              super.sendHeaders(response);
            }
          },
          headers);
    }

    private static Metadata.Key<String> key(String name) {
      return Metadata.Key.of(name, Metadata.ASCII_STRING_MARSHALLER);
    }
  }
}
