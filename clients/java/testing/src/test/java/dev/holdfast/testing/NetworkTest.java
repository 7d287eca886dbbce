package dev.holdfast.testing;

import static dev.holdfast.testing.OneNodeTest.errorOf;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Responses;
import dev.holdfast.junit.HoldfastExtension;
import dev.holdfast.junit.TestNode;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.ChangeServiceGrpc;
import dev.holdfast.v1.ListNodesResponse;
import dev.holdfast.v1.NodeServiceGrpc;
import dev.holdfast.v1.WatchAccountsRequest;
import dev.holdfast.v1.WatchAccountsResponse;
import io.grpc.Status;
import io.grpc.stub.StreamObserver;
import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Supplier;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;

/** Balancers, firewalls and outages. The scripted node is the one that is in trouble, or near. */
@ExtendWith(HoldfastExtension.class)
@Timeout(120)
class NetworkTest extends Scripted {
  private static Exception noLeader() {
    return error(Status.Code.UNAVAILABLE, "NO_LEADER", Map.of("outcome", "NOT_APPLIED"));
  }

  /** Only the scripted node has this account. */
  private static boolean reachesTheScript(Holdfast client) {
    return client.accounts().get("scripted").isPresent();
  }

  /** The scripted node says that the zone {@code a} has a node at this address. */
  private void listAsNear(Supplier<String> near) {
    on(
        NodeServiceGrpc.getListNodesMethod(),
        (request, out) -> {
          var list = ListNodesResponse.newBuilder();
          list.addNodesBuilder().setAddress(near.get()).getLocationBuilder().setZone("a");
          answer(out, list.build());
        });
  }

  @Test
  void aBalancerCanReplaceANodeWithoutAQuorum(TestNode node) throws Exception {
    try (Balancer balancer = new Balancer(address);
        Holdfast client = settings.endpoints(balancer.address()).connect()) {
      on(
          AccountServiceGrpc.getGetAccountMethod(),
          (request, out) -> {
            balancer.choose(node.endpoint());
            out.onError(noLeader());
          });
      assertFalse(reachesTheScript(client));
    }
  }

  @Test
  void aBalancerCanReplaceAFrozenNode(TestNode node) throws Exception {
    try (Balancer balancer = new Balancer(null);
        Holdfast client = settings.endpoints(balancer.address()).connect()) {
      var get = client.accounts().getAsync("absent");
      Processes.await("a connection", () -> balancer.connections() > 0);
      balancer.choose(node.endpoint());
      assertEquals(Optional.empty(), get.join());
    }
  }

  @Test
  void aSilentAddressThatANodeNamesGetsNoCall() throws Exception {
    answerGetsAfter(CompletableFuture.completedFuture(null));
    Set<String> called = ConcurrentHashMap.newKeySet();
    try (Balancer named = new Balancer(null);
        Balancer near = new Balancer(null);
        Holdfast client = settings.zone("a").onAttempt(one -> called.add(one.node())).connect()) {
      leader = named.address();
      listAsNear(near::address);
      Processes.await(
          "probes",
          () -> reachesTheScript(client) && named.connections() > 0 && near.connections() > 0);
      assertTrue(reachesTheScript(client));
      assertEquals(Set.of(address), called);
    }
  }

  @Test
  void anAddressThatAnswersGetsCallsUnlessOnlyEndpointsMay(TestNode node) throws Exception {
    answerGetsAfter(CompletableFuture.completedFuture(null));
    leader = node.endpoint();
    Processes.await("a call to the leader", () -> !reachesTheScript(holdfast));
    leader = null;
    AtomicReference<String> near = new AtomicReference<>(node.endpoint());
    listAsNear(near::get);
    try (Holdfast located = settings.zone("a").connect()) {
      Processes.await("a call to the near node", () -> !reachesTheScript(located));
    }

    try (Balancer other = new Balancer(node.endpoint());
        Holdfast client = settings.endpointsOnly(true).connect()) {
      leader = other.address();
      near.set(other.address());
      for (int round = 0; round < 50; round++) {
        assertTrue(reachesTheScript(client));
      }
      assertEquals(0, other.connections());
    }
  }

  @Test
  void aWatchOutlastsItsTimeoutUntilItIsClosed() throws Exception {
    AtomicReference<StreamObserver<WatchAccountsResponse>> stream = new AtomicReference<>();
    AtomicBoolean away = new AtomicBoolean();
    on(
        ChangeServiceGrpc.getWatchAccountsMethod(),
        (request, out) -> {
          if (away.get()) {
            out.onError(noLeader());
          } else {
            stream.set(out);
            out.onNext(WatchAccountsResponse.getDefaultInstance());
          }
        });
    Runnable outage =
        () -> {
          away.set(true);
          stream.get().onError(noLeader());
        };
    Holdfast hasty = holdfast.withTimeout(Duration.ofMillis(300));
    AtomicReference<Responses<WatchAccountsResponse>> opened = new AtomicReference<>();
    Processes.await(
        "a watch",
        () -> opened.compareAndSet(null, hasty.watch(WatchAccountsRequest.getDefaultInstance())));
    Responses<WatchAccountsResponse> changes = opened.get();
    changes.next().orElseThrow();

    try (Warnings warnings = new Warnings()) {
      outage.run();
      var next = changes.nextAsync();
      Processes.await("a timeout", () -> warnings.contain("keeps trying") || next.isDone());
      away.set(false);
      assertTrue(next.join().isPresent());
    }

    outage.run();
    assertTrue(((HoldfastException) errorOf(changes.failAfterTimeout().nextAsync())).isRetryable());
    changes.close();

    away.set(false);
    var patient = holdfast.watch(WatchAccountsRequest.getDefaultInstance());
    patient.next().orElseThrow();
    outage.run();
    int before = received.size();
    var last = patient.nextAsync();
    Processes.await("an attempt", () -> received.size() > before);
    patient.close();
    assertEquals(Optional.empty(), last.get(30, TimeUnit.SECONDS));
  }
}
