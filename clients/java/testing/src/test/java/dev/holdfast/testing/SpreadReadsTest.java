package dev.holdfast.testing;

import static dev.holdfast.testing.OneNodeTest.atOnce;
import static dev.holdfast.testing.Scripted.answer;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.Message;
import dev.holdfast.Holdfast;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.BatchRequest;
import dev.holdfast.v1.BatchResponse;
import dev.holdfast.v1.BatchServiceGrpc;
import dev.holdfast.v1.BatchedAnswer;
import dev.holdfast.v1.DeleteAccountResponse;
import dev.holdfast.v1.GetAccountResponse;
import dev.holdfast.v1.ListNodesResponse;
import dev.holdfast.v1.NodeEndpoint;
import dev.holdfast.v1.NodeServiceGrpc;
import io.grpc.MethodDescriptor;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/**
 * Which of three voters get the reads. The first leads. A busy machine can make one seem slow for a
 * while, so the tests of shares repeat their load until it was even.
 */
@Timeout(120)
class SpreadReadsTest {
  private static final int READS_PER_CHANGE = 5;

  private final List<Scripted> voters = List.of(new Scripted(), new Scripted(), new Scripted());
  private volatile Scripted frozen;
  private Holdfast client;

  @BeforeEach
  void start() throws Exception {
    var list = ListNodesResponse.newBuilder();
    for (Scripted voter : voters) {
      voter.start();
      voter.leader = voters.get(0).address;
      list.addNodes(NodeEndpoint.newBuilder().setAddress(voter.address));
    }
    ListNodesResponse nodes = list.build();
    serve(NodeServiceGrpc.getListNodesMethod(), request -> nodes);
    serve(AccountServiceGrpc.getGetAccountMethod(), get -> GetAccountResponse.getDefaultInstance());
    serve(
        AccountServiceGrpc.getDeleteAccountMethod(),
        delete -> DeleteAccountResponse.getDefaultInstance());
    serve(BatchServiceGrpc.getBatchMethod(), SpreadReadsTest::successes);
    client = voters.get(0).settings.spreadReads(true).closeTimeout(Duration.ZERO).connect();
    Processes.await(
        "reads at all voters",
        () -> {
          client.accounts().get("a");
          return voters.stream().allMatch(voter -> calls(voter, "GetAccount") > 0);
        });
  }

  @AfterEach
  void stop() {
    client.close();
    voters.forEach(Scripted::stop);
  }

  private <Q extends Message, R> void serve(MethodDescriptor<Q, R> method, Function<Q, R> respond) {
    for (Scripted voter : voters) {
      voter.on(
          method,
          (request, out) -> {
            // It freezes at its first batch. After a lost single call, it might never get one.
            if (voter != frozen || !hasBatch(voter)) {
              answer(out, respond.apply(request));
            }
          });
    }
  }

  private static boolean hasBatch(Scripted voter) {
    return voter.received.stream().anyMatch(BatchRequest.class::isInstance);
  }

  private static BatchResponse successes(BatchRequest batch) {
    var response = BatchResponse.newBuilder();
    for (int at = 0; at < batch.getCallsCount(); at++) {
      response.addAnswers(BatchedAnswer.newBuilder().setIndex(at));
    }
    return response.build();
  }

  /** The calls of a method that a voter has got, alone or in batches. */
  private static long calls(Scripted voter, String method) {
    return voter.received.stream()
        .flatMap(
            request ->
                request instanceof BatchRequest batch
                    ? batch.getCallsList().stream().map(call -> call.getMethod() + "Request")
                    : Stream.of(request.getDescriptorForType().getName()))
        .filter(name -> name.endsWith(method + "Request"))
        .count();
  }

  /** Makes so many calls one after the other, of which seven in a hundred are changes. */
  private CompletableFuture<?> callInTurn(int caller, int left) {
    if (left == 0) {
      return CompletableFuture.completedFuture(null);
    }
    CompletableFuture<?> call =
        (caller + left * 37) % 100 < 7
            ? client.accounts().deleteAsync("a")
            : client.accounts().getAsync("a");
    return call.thenCompose(done -> callInTurn(caller, left - 1));
  }

  @Test
  void theVotersAreEquallyBusyWithTheLeadersChanges() throws Exception {
    Processes.await(
        "even shares",
        () -> {
          voters.forEach(voter -> voter.received.clear());
          atOnce(128, caller -> CompletableFuture.allOf(callInTurn(caller, 50)))
              .forEach(CompletableFuture::join);
          List<Long> work = new ArrayList<>();
          for (Scripted voter : voters) {
            work.add(calls(voter, "GetAccount") + READS_PER_CHANGE * calls(voter, "DeleteAccount"));
          }
          return Collections.max(work) < 1.1 * Collections.min(work);
        });
  }

  @Test
  void aLeaderWithManyChangesIsStillMeasured() throws Exception {
    Processes.await(
        "a few reads at the leader",
        () -> {
          voters.get(0).received.clear();
          for (int round = 0; round < 100; round++) {
            client.accounts().delete("a");
            client.accounts().get("a");
          }
          long reads = calls(voters.get(0), "GetAccount");
          return reads >= 2 && reads <= 4;
        });
  }

  @Test
  void aFrozenVoterFailsNoReadEvenBesideMorePatientOnes() {
    frozen = voters.get(1);
    Holdfast hasty = client.withTimeout(Duration.ofMillis(2_900));
    do {
      atOnce(400, at -> (at % 2 == 0 ? hasty : client).accounts().getAsync("a"))
          .forEach(read -> assertTrue(read.join().isPresent()));
    } while (!hasBatch(frozen));
  }
}
