package dev.holdfast.testing;

import static dev.holdfast.testing.OneNodeTest.assertReason;
import static dev.holdfast.testing.OneNodeTest.atOnce;
import static dev.holdfast.testing.OneNodeTest.errorOf;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.junit.HoldfastExtension;
import dev.holdfast.junit.TestNode;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.GetAccountResponse;
import dev.holdfast.v1.WatchAccountsRequest;
import io.grpc.Status;
import java.time.Duration;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;

/** Two real clusters, and a scripted node that names the wrong one as its leader. */
@ExtendWith(HoldfastExtension.class)
@Timeout(120)
class ClusterIdTest extends Scripted {
  @Test
  void anotherClusterAtAKnownAddressGetsNoWrite(TestNode foreign) throws Exception {
    TestNode own = new TestNode();
    try (Balancer tunnel = new Balancer(own.endpoint());
        Holdfast client = settings.endpoints(tunnel.address()).connect();
        Holdfast witness = foreign.settings().connect()) {
      try (own) {
        client.accounts().create("first", draft -> {});
      }
      tunnel.choose(foreign.endpoint());
      assertReason("WRONG_CLUSTER", () -> client.accounts().get("first"));
      assertReason("WRONG_CLUSTER", () -> client.watch(WatchAccountsRequest.getDefaultInstance()));
      for (var create : atOnce(30, at -> client.accounts().createAsync("stray", draft -> {}))) {
        assertEquals("WRONG_CLUSTER", ((HoldfastException) errorOf(create)).reason());
      }
      assertEquals(Optional.empty(), witness.accounts().get("stray"));
    }
  }

  @Test
  void aConfiguredIdIsCheckedFromTheFirstCall(TestNode foreign) {
    String id = UUID.randomUUID().toString();
    try (Holdfast client = foreign.settings().cluster(id).connect()) {
      var refusal =
          assertThrows(HoldfastException.Denied.class, () -> client.accounts().get("ada"));
      assertTrue(refusal.getMessage().contains(id), refusal.getMessage());
      assertFalse(refusal.isRetryable());
    }
  }

  @Test
  void aCallGoesOnWithTheOtherEndpoints(TestNode foreign) {
    AtomicBoolean refused = new AtomicBoolean();
    on(
        AccountServiceGrpc.getGetAccountMethod(),
        (request, out) -> {
          if (refused.get()) {
            answer(out, GetAccountResponse.getDefaultInstance());
          } else {
            out.onError(Status.UNAVAILABLE.asException());
          }
        });
    settings
        .endpoints(address + "," + foreign.endpoint())
        .cluster(UUID.randomUUID().toString())
        .onAttempt(one -> refused.compareAndSet(false, one.reason().equals("WRONG_CLUSTER")));
    try (Holdfast client = settings.connect()) {
      assertTrue(client.accounts().get("scripted").isPresent());
      server.shutdownNow();
      // Its own cluster is only away, so a retry may help.
      assertThrows(
          HoldfastException.Unavailable.class,
          () -> client.withTimeout(Duration.ofMillis(500)).accounts().get("scripted"));
    }
  }

  @Test
  void anAdvertisedAddressOfAnotherClusterIsNotUsed(TestNode foreign) throws Exception {
    answerGetsAfter(CompletableFuture.completedFuture(null));
    Set<String> called = ConcurrentHashMap.newKeySet();
    settings.cluster(UUID.randomUUID().toString()).onAttempt(one -> called.add(one.node()));
    try (Balancer named = new Balancer(foreign.endpoint());
        Holdfast client = settings.connect()) {
      leader = named.address();
      Processes.await(
          "a second probe",
          () -> client.accounts().get("scripted").isEmpty() || named.connections() > 1);
      assertEquals(Set.of(address), called);
    }
  }
}
