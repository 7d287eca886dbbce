package dev.holdfast.testing;

import static dev.holdfast.testing.OneNodeTest.atOnce;
import static dev.holdfast.testing.OneNodeTest.errorOf;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.Message;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException.OutcomeUnknown;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.BatchRequest;
import dev.holdfast.v1.BatchResponse;
import dev.holdfast.v1.BatchServiceGrpc;
import dev.holdfast.v1.BatchedAnswer;
import dev.holdfast.v1.BatchedCall;
import dev.holdfast.v1.CreateAccountResponse;
import dev.holdfast.v1.DeleteAccountResponse;
import io.grpc.Status;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Which calls share a batch is a matter of timing, so each test calls until some have. */
@Timeout(120)
class BatchesTest extends Scripted {
  private static final String CREATE = "holdfast.v1.AccountService/CreateAccount";
  private static final String DELETE = "holdfast.v1.AccountService/DeleteAccount";

  private static final int ROUNDS_MAX = 100;

  private static boolean isMixed(BatchRequest batch) {
    return batch.getCallsList().stream()
        .map(BatchedCall::getMethod)
        .toList()
        .containsAll(List.of(CREATE, DELETE));
  }

  private List<BatchRequest> batches() {
    return received.stream()
        .filter(BatchRequest.class::isInstance)
        .map(BatchRequest.class::cast)
        .toList();
  }

  private static BatchResponse success(int index) {
    return BatchResponse.newBuilder()
        .addAnswers(BatchedAnswer.newBuilder().setIndex(index))
        .build();
  }

  /** The errors of concurrent changes, with null for a success. */
  private List<Throwable> deleteUntilBatched() {
    List<Throwable> errors = new ArrayList<>();
    for (int round = 0; batches().isEmpty(); round++) {
      assertTrue(round < ROUNDS_MAX, "there was no batch");
      atOnce(20, at -> holdfast.accounts().deleteAsync("a" + at))
          .forEach(call -> errors.add(errorOf(call)));
    }
    return errors;
  }

  private void answerDeletes() {
    on(
        AccountServiceGrpc.getDeleteAccountMethod(),
        (request, out) -> answer(out, DeleteAccountResponse.getDefaultInstance()));
  }

  @Test
  void callsOfDifferentMethodsShareABatchAndKeepTheirTraces() {
    on(
        AccountServiceGrpc.getCreateAccountMethod(),
        (request, out) -> answer(out, CreateAccountResponse.getDefaultInstance()));
    answerDeletes();
    on(
        BatchServiceGrpc.getBatchMethod(),
        (request, out) -> {
          IntStream.range(0, request.getCallsCount()).forEach(at -> out.onNext(success(at)));
          out.onCompleted();
        });
    String trace = "00-" + "1a".repeat(16) + "-" + "2b".repeat(8) + "-01";
    try (Holdfast client = settings.traceparent(() -> trace).connect()) {
      client.accounts().delete("lone");
      assertEquals(List.of(), batches());
      for (int round = 0; batches().stream().noneMatch(BatchesTest::isMixed); round++) {
        assertTrue(round < ROUNDS_MAX, "no batch had both methods");
        atOnce(
                150,
                at ->
                    CompletableFuture.allOf(
                        client
                            .accounts()
                            .createAsync(at % 50 == 0 ? "a".repeat(5_000) : "a", draft -> {}),
                        client.accounts().deleteAsync("a")))
            .forEach(CompletableFuture::join);
      }
    }
    for (BatchRequest batch : batches()) {
      assertTrue(batch.getCallsCount() <= 100);
      for (BatchedCall call : batch.getCallsList()) {
        assertEquals(trace, call.getTraceparent());
        assertTrue(call.getTimeoutMs() > 0 && call.getRequest().size() < 5_000);
      }
    }
  }

  @Test
  void anAnswerDoesNotWaitForTheOthersOfItsBatch() throws Exception {
    on(AccountServiceGrpc.getGetAccountMethod(), (request, out) -> {});
    on(BatchServiceGrpc.getBatchMethod(), (request, out) -> out.onNext(success(1)));
    List<CompletableFuture<Optional<Account>>> gets = new ArrayList<>();
    try (Holdfast client = settings.closeTimeout(Duration.ZERO).connect()) {
      Processes.await(
          "an answer",
          () ->
              gets.addAll(atOnce(20, at -> client.accounts().getAsync("a")))
                  && gets.stream().anyMatch(CompletableFuture::isDone));
      gets.stream()
          .filter(CompletableFuture::isDone)
          .forEach(get -> assertTrue(get.join().isPresent()));
    }
  }

  @Test
  void theCallsOfARefusedBatchGoAlone() {
    answerDeletes();
    on(
        BatchServiceGrpc.getBatchMethod(),
        (request, out) -> out.onError(ScriptedNodeTest.missingRole()));
    deleteUntilBatched().forEach(error -> assertNull(error));
    var alone = received.stream().map(Message::toByteString).toList();
    for (BatchRequest batch : batches()) {
      for (BatchedCall call : batch.getCallsList()) {
        assertTrue(alone.contains(call.getRequest()), "the request ID has changed");
      }
    }
  }

  @Test
  void aNodeWithoutBatchesIsTooOld() {
    answerDeletes();
    on(
        BatchServiceGrpc.getBatchMethod(),
        (request, out) -> out.onError(Status.UNIMPLEMENTED.asException()));
    List<Throwable> errors = deleteUntilBatched().stream().filter(Objects::nonNull).toList();
    assertEquals(batches().stream().mapToInt(BatchRequest::getCallsCount).sum(), errors.size());
    errors.forEach(OlderServerTest::assertSaysSo);
  }

  @Test
  void aBatchThatBreaksOffLeavesUnknownOutcomesWhateverItsErrorSays() {
    on(
        AccountServiceGrpc.getDeleteAccountMethod(),
        (request, out) -> out.onError(ScriptedNodeTest.missingRole()));
    AtomicInteger unanswered = new AtomicInteger();
    on(
        BatchServiceGrpc.getBatchMethod(),
        (request, out) -> {
          if (unanswered.compareAndSet(0, request.getCallsCount() - 1)) {
            out.onNext(success(0));
          }
          out.onError(ScriptedNodeTest.missingRole());
        });
    long unknown = deleteUntilBatched().stream().filter(OutcomeUnknown.class::isInstance).count();
    assertTrue(unknown >= unanswered.get(), unknown + " of " + unanswered);
  }
}
