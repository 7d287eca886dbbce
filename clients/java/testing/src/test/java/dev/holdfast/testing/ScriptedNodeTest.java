package dev.holdfast.testing;

import static dev.holdfast.testing.OneNodeTest.atOnce;
import static dev.holdfast.testing.OneNodeTest.errorOf;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.Any;
import com.google.protobuf.ByteString;
import com.google.protobuf.Message;
import com.google.rpc.ErrorInfo;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.HoldfastException.OutcomeUnknown;
import dev.holdfast.Settings;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.BatchGetAccountsRequest;
import dev.holdfast.v1.BatchGetAccountsResponse;
import dev.holdfast.v1.ChangeServiceGrpc;
import dev.holdfast.v1.CreateAccountRequest;
import dev.holdfast.v1.CreateAccountResponse;
import dev.holdfast.v1.CreateRealmRequest;
import dev.holdfast.v1.GetAccountRequest;
import dev.holdfast.v1.GetAccountResponse;
import dev.holdfast.v1.RealmServiceGrpc;
import dev.holdfast.v1.WatchAccountsRequest;
import dev.holdfast.v1.WatchAccountsResponse;
import io.grpc.MethodDescriptor;
import io.grpc.Server;
import io.grpc.ServerServiceDefinition;
import io.grpc.Status;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import io.grpc.protobuf.StatusProto;
import io.grpc.stub.ServerCalls;
import io.grpc.stub.StreamObserver;
import io.grpc.util.MutableHandlerRegistry;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.BiConsumer;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** Failures that a real node shows only by chance. */
class ScriptedNodeTest {
  private final MutableHandlerRegistry registry = new MutableHandlerRegistry();
  private final Map<String, ServerServiceDefinition.Builder> services = new HashMap<>();
  private final List<Message> received = new CopyOnWriteArrayList<>();
  private Server server;
  private Settings settings;
  private Holdfast holdfast;

  @BeforeEach
  void start() throws Exception {
    server =
        NettyServerBuilder.forAddress(new InetSocketAddress("127.0.0.1", 0))
            .fallbackHandlerRegistry(registry)
            .build()
            .start();
    String address = "127.0.0.1:" + server.getPort();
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

  static Exception missingRole() {
    return error(
        Status.Code.PERMISSION_DENIED,
        "ROLE_MISSING",
        Map.of("outcome", "UNKNOWN", "this_call", "NOT_APPLIED"));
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

  @Test
  void aZoneChangesNothingWithANodeThatCannotListTheOthers() {
    answerGetsAfter(CompletableFuture.completedFuture(null));
    on(
        ChangeServiceGrpc.getWatchAccountsMethod(),
        (request, out) -> out.onNext(WatchAccountsResponse.getDefaultInstance()));
    try (Holdfast located = settings.zone("a").connect()) {
      located.watch(WatchAccountsRequest.getDefaultInstance()).close();
      assertTrue(located.accounts().get("ada").isPresent());
    }
    assertEquals(2, received.size());
  }

  @Test
  void anUnknownOutcomeSurvivesALaterRefusalAndCanBeResolved() {
    CompletableFuture<Void> mended = new CompletableFuture<>();
    on(
        AccountServiceGrpc.getCreateAccountMethod(),
        (request, out) -> {
          if (mended.isDone()) {
            answer(out, CreateAccountResponse.newBuilder().setRevision(1).build());
          } else {
            out.onError(received.size() == 1 ? Status.UNAVAILABLE.asException() : missingRole());
          }
        });
    var unknown =
        assertThrows(
            OutcomeUnknown.class,
            () -> holdfast.accounts().create(draft -> draft.set("pin", "secret")));
    assertEquals(7, UUID.fromString(unknown.requestId()).version());
    assertTrue(unknown.getMessage().contains(unknown.requestId()));
    assertFalse(unknown.toString().contains("secret"));
    mended.complete(null);
    assertEquals(1, ((CreateAccountResponse) unknown.repeat(holdfast)).getRevision());
    assertEquals(Set.of(unknown.request()), Set.copyOf(received));
  }

  @Test
  void aRecordedRefusalDecidesTheOutcomeOfEarlierAttempts() {
    on(
        AccountServiceGrpc.getCreateAccountMethod(),
        (request, out) ->
            out.onError(
                received.size() == 1
                    ? Status.UNAVAILABLE.asException()
                    : error(
                        Status.Code.ALREADY_EXISTS,
                        "ACCOUNT_EXISTS",
                        Map.of("outcome", "NOT_APPLIED"))));
    assertThrows(HoldfastException.AlreadyExists.class, () -> holdfast.accounts().create(d -> {}));
  }

  @Test
  void aRefusalSaysNothingAboutAnIdThatTheApplicationHasSet() {
    on(AccountServiceGrpc.getCreateAccountMethod(), (request, out) -> out.onError(missingRole()));
    var request = CreateAccountRequest.newBuilder().setRequestId("used before").build();
    assertThrows(
        OutcomeUnknown.class,
        () -> holdfast.call(AccountServiceGrpc.getCreateAccountMethod(), request));
  }

  @Test
  void aChangeWithoutAnIdIsRepeatedOnlyWhileItHadNoEffect() {
    on(
        RealmServiceGrpc.getCreateRealmMethod(),
        (request, out) ->
            out.onError(
                received.size() == 1
                    ? error(Status.Code.UNAVAILABLE, "NO_LEADER", Map.of("outcome", "NOT_APPLIED"))
                    : Status.UNAVAILABLE.asException()));
    assertThrows(
        OutcomeUnknown.class,
        () ->
            holdfast.call(
                RealmServiceGrpc.getCreateRealmMethod(), CreateRealmRequest.getDefaultInstance()));
    assertEquals(2, received.size());
  }

  @Test
  void callsThatWaitShareBatches() {
    CompletableFuture<Void> gate = new CompletableFuture<>();
    answerGetsAfter(gate);
    on(
        AccountServiceGrpc.getBatchGetAccountsMethod(),
        (request, out) ->
            answer(
                out,
                BatchGetAccountsResponse.newBuilder()
                    .addAllNotFoundNames(request.getNamesList())
                    .build()));
    var gets = atOnce(202, at -> holdfast.accounts().getAsync("a" + at));
    gate.complete(null);
    gets.forEach(CompletableFuture::join);
    assertTrue(
        received.stream()
            .anyMatch(
                one ->
                    one instanceof BatchGetAccountsRequest batch && batch.getNamesCount() == 100));
    // Four, unless a busy machine has made the client repeat an attempt.
    assertTrue(received.size() < 20, "calls: " + received.size());
  }

  @Test
  void aNodeWithoutBatchesGetsSingleCalls() {
    CompletableFuture<Void> gate = new CompletableFuture<>();
    answerGetsAfter(gate);
    var gets = atOnce(20, at -> holdfast.accounts().getAsync("a" + at));
    gate.complete(null);
    gets.forEach(get -> assertTrue(get.join().isPresent()));
    assertEquals(
        20, received.stream().filter(GetAccountRequest.class::isInstance).distinct().count());
  }

  @Test
  void callsBeyondTheLimitFailAndClosingEndsTheOthers() throws Exception {
    on(AccountServiceGrpc.getCreateAccountMethod(), (request, out) -> {});
    Holdfast small = settings.callsMax(3).connect();
    var creates = atOnce(4, at -> small.accounts().createAsync(draft -> {}));
    var full = assertInstanceOf(HoldfastException.Unavailable.class, errorOf(creates.get(3)));
    assertTrue(full.getMessage().contains("callsMax"));
    Processes.await("the first call", () -> !received.isEmpty());
    small.close();
    assertInstanceOf(OutcomeUnknown.class, errorOf(creates.get(0)));
    assertInstanceOf(HoldfastException.class, errorOf(creates.get(2)));
    assertThrows(HoldfastException.class, () -> small.accounts().get("ada"));
  }

  @Test
  void aWatchResumesAfterItsLastCursorUntilThatHasExpired() throws Exception {
    on(
        ChangeServiceGrpc.getWatchAccountsMethod(),
        (request, out) -> {
          String cursor = request.getCursor().toStringUtf8();
          if (cursor.equals("xxx")) {
            out.onError(
                error(
                    Status.Code.OUT_OF_RANGE, "CURSOR_EXPIRED", Map.of("outcome", "NOT_APPLIED")));
            return;
          }
          out.onNext(
              WatchAccountsResponse.newBuilder()
                  .setCursor(ByteString.copyFromUtf8(cursor + "x"))
                  .build());
          // The first stream breaks, the second ends, and the third falls silent.
          if (cursor.isEmpty()) {
            out.onError(Status.UNAVAILABLE.asException());
          } else if (cursor.equals("x")) {
            out.onCompleted();
          }
        });
    List<String> cursors = new ArrayList<>();
    try (var changes = holdfast.watch(WatchAccountsRequest.getDefaultInstance())) {
      var expired =
          assertThrows(
              HoldfastException.Invalid.class,
              () -> {
                while (true) {
                  cursors.add(changes.next().orElseThrow().getCursor().toStringUtf8());
                }
              });
      assertEquals("CURSOR_EXPIRED", expired.reason());
    }
    assertEquals(List.of("x", "xx", "xxx"), cursors);
  }

  @Test
  void wrongSettingsAreExplained() {
    Map.of(
            "HOLDFAST_ENDPOINTS",
            "127.0.0.1",
            "HOLDFAST_TIMEOUT",
            "soon",
            "HOLDFAST_TLS_CA",
            "missing.pem",
            "HOLDFAST_ADMIN_ENDPOINTS",
            "https://127.0.0.1:1")
        .forEach(
            (name, value) -> {
              Map<String, String> variables = new HashMap<>();
              variables.put("HOLDFAST_ENDPOINTS", "127.0.0.1:" + server.getPort());
              variables.put(name, value);
              String why =
                  assertThrows(
                          IllegalArgumentException.class, () -> Settings.from(variables).connect())
                      .getMessage();
              assertTrue(why.contains(name) || why.contains(value), why);
            });
    assertThrows(IllegalArgumentException.class, () -> new Settings().connect());
  }
}
