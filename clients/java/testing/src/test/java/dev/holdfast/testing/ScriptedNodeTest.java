package dev.holdfast.testing;

import static dev.holdfast.testing.OneNodeTest.atOnce;
import static dev.holdfast.testing.OneNodeTest.errorOf;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.ByteString;
import com.google.protobuf.Message;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.HoldfastException.OutcomeUnknown;
import dev.holdfast.Settings;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.ChangeServiceGrpc;
import dev.holdfast.v1.Consistency;
import dev.holdfast.v1.CreateAccountRequest;
import dev.holdfast.v1.CreateAccountResponse;
import dev.holdfast.v1.CreateRealmRequest;
import dev.holdfast.v1.GetAccountRequest;
import dev.holdfast.v1.RealmServiceGrpc;
import dev.holdfast.v1.RequestContext;
import dev.holdfast.v1.UpdateAccountRequest;
import dev.holdfast.v1.UpdateAccountResponse;
import dev.holdfast.v1.WatchAccountsRequest;
import dev.holdfast.v1.WatchAccountsResponse;
import io.grpc.Status;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.Test;

/** Failures that a real node shows only by chance. */
class ScriptedNodeTest extends Scripted {
  static Exception missingRole() {
    return error(
        Status.Code.PERMISSION_DENIED,
        "ROLE_MISSING",
        Map.of("outcome", "UNKNOWN", "this_call", "NOT_APPLIED"));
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
  void viewsAddTheirContextAndConsistency() {
    ByteString position = ByteString.copyFrom(new byte[] {-1, -2});
    answerGetsAfter(CompletableFuture.completedFuture(null));
    on(
        AccountServiceGrpc.getUpdateAccountMethod(),
        (request, out) ->
            answer(out, UpdateAccountResponse.newBuilder().setConsistencyToken(position).build()));
    AtomicReference<String> token = new AtomicReference<>();
    Holdfast view =
        holdfast
            .withContext("desk", "ticket")
            .withStaleness(Duration.ofSeconds(9))
            .onToken(token::set);
    view.accounts().update("ada", draft -> draft.set("x", 1));
    view.atLeast(token.get()).accounts().get("ada");
    List<Message> sent = received.stream().distinct().toList();
    assertFalse(((GetAccountRequest) sent.get(0)).hasConsistency());
    assertEquals(
        RequestContext.newBuilder().setActor("desk").setReason("ticket").build(),
        ((UpdateAccountRequest) sent.get(1)).getContext());
    Consistency asked = ((GetAccountRequest) sent.get(2)).getConsistency();
    assertEquals(position, asked.getAtLeastToken());
    assertEquals(9, asked.getStale().getMaxStaleness().getSeconds());
  }

  @Test
  void callsBeyondTheLimitFailAndClosingEndsTheOthers() throws Exception {
    on(AccountServiceGrpc.getCreateAccountMethod(), (request, out) -> {});
    Holdfast small = settings.callsMax(3).closeTimeout(Duration.ofMillis(50)).connect();
    var creates = atOnce(4, at -> small.accounts().createAsync(draft -> {}));
    var full = assertInstanceOf(HoldfastException.Unavailable.class, errorOf(creates.get(3)));
    assertTrue(full.getMessage().contains("callsMax"));
    Processes.await("the first call", () -> !received.isEmpty());
    small.close();
    assertInstanceOf(OutcomeUnknown.class, errorOf(creates.get(0)));
    var waiting = assertInstanceOf(HoldfastException.class, errorOf(creates.get(2)));
    assertEquals("CLIENT_CLOSED", waiting.reason());
    var late = assertThrows(HoldfastException.Unavailable.class, () -> small.accounts().get("ada"));
    assertEquals("CLIENT_CLOSED", late.reason());
    assertFalse(late.isRetryable());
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
            "HOLDFAST_ENDPOINTS_ONLY",
            "yes",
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
