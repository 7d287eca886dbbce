package dev.holdfast;

import com.google.protobuf.InvalidProtocolBufferException;
import com.google.protobuf.Message;
import dev.holdfast.v1.BatchRequest;
import dev.holdfast.v1.BatchResponse;
import dev.holdfast.v1.BatchServiceGrpc;
import dev.holdfast.v1.BatchedAnswer;
import dev.holdfast.v1.BatchedCall;
import io.grpc.CallOptions;
import io.grpc.Metadata;
import io.grpc.Status;
import io.grpc.Status.Code;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReferenceArray;
import java.util.stream.IntStream;

/**
 * The attempts of several calls in one request. Each call gets its answer when that arrives, so a
 * slow one delays no other. If the node refuses the batch for good, its calls are sent alone.
 * A node that lacks the method is too old, so they fail.
 */
final class Batch extends Exchange {
  private static final Rules RULES = Rules.of(BatchServiceGrpc.getBatchMethod());

  /** The calls by their position. One whose attempt has ended is null. */
  private final AtomicReferenceArray<Call> open;

  /** They end the attempts that must not last as long as the batch. */
  private final List<Future<?>> timers = new ArrayList<>();

  private final Runnable onArrival;
  private boolean accepted;

  /** Sends boarded calls. {@code onArrival} runs when answers or an error have arrived. */
  Batch(Connection connection, List<Call> calls, Runnable onArrival) {
    super(connection, calls.get(0).rules, calls.get(calls.size() - 1).token, calls.size());
    this.onArrival = onArrival;
    open = new AtomicReferenceArray<>(calls.toArray(Call[]::new));
    var request = BatchRequest.newBuilder();
    long longestNs = 0;
    for (Call one : calls) {
      long limitNs = one.limitNs();
      longestNs = Math.max(longestNs, limitNs);
      one.sentWith(this);
      request.addCalls(
          BatchedCall.newBuilder()
              .setMethod(one.rules.method().getFullMethodName())
              .setRequest(one.encoded)
              .setTimeoutMs((int) Math.max(1, TimeUnit.NANOSECONDS.toMillis(limitNs)))
              .setTraceparent(one.trace));
    }
    limitSpreadReads(calls, longestNs);
    CallOptions options = CallOptions.DEFAULT.withDeadlineAfter(longestNs, TimeUnit.NANOSECONDS);
    send(RULES, request.build(), "", options, calls.size());
  }

  @Override
  public void onHeaders(Metadata headers) {
    super.onHeaders(headers);
    accepted = true;
  }

  @Override
  public void onMessage(Message message) {
    for (BatchedAnswer answer : ((BatchResponse) message).getAnswersList()) {
      int at = answer.getIndex();
      if (at < 0 || at >= open.length()) {
        call.cancel("the node has answered a call that the batch does not have", null);
        return;
      }
      Call one = open.getAndSet(at, null);
      if (one == null) {
        continue;
      }
      Attempt.Event event = asIfAlone(one.rules, answer);
      judge(event.failure() != null && event.failure().concernsOneNode());
      if (!answer.getLeader().isEmpty()) {
        nodes.leaderIs(answer.getLeader());
      }
      one.land(event);
    }
    onArrival.run();
  }

  @Override
  public void onClose(Status status, Metadata trailers) {
    timers.forEach(timer -> timer.cancel(false));
    List<Call> unanswered =
        IntStream.range(0, open.length())
            .mapToObj(at -> open.getAndSet(at, null))
            .filter(Objects::nonNull)
            .toList();
    if (unanswered.isEmpty()) {
      return;
    }
    // The calls of an accepted batch have begun, whatever its error says about the outcome.
    Failure failure =
        accepted || status.isOk()
            ? closedWith(brokenOff(status), new Metadata(), Failure::concernsOneNode)
            : closedWith(status, trailers, Failure::concernsOneNode);
    onArrival.run();
    if (failure.noEffect() && !failure.retryCanHelp() && failure.code() != Code.UNIMPLEMENTED) {
      unanswered.forEach(Call::leaveBatch);
    } else {
      unanswered.forEach(one -> one.land(new Attempt.Event(null, failure)));
    }
  }

  /** On a frozen node, a read must keep time for another even beside more patient reads. */
  private void limitSpreadReads(List<Call> calls, long longestNs) {
    for (int at = 0; at < calls.size(); at++) {
      Call one = calls.get(at);
      long limitNs = one.limitNs();
      // Most reads have about the same limit, and need no timer.
      if (connection.spreads(one.rules) && limitNs + limitNs / 4 < longestNs) {
        int position = at;
        timers.add(connection.after(limitNs, () -> expire(position)));
      }
    }
  }

  private void expire(int at) {
    Call one = open.getAndSet(at, null);
    if (one != null) {
      judge(true);
      Failure silent = Failure.local(Code.DEADLINE_EXCEEDED, "no response from " + address());
      one.land(new Attempt.Event(null, silent));
    }
  }

  private static Status brokenOff(Status status) {
    Status broken = status.getCode() == Code.DEADLINE_EXCEEDED ? status : Status.UNAVAILABLE;
    return broken
        .withCause(status.getCause())
        .withDescription(
            "the batch ended without an answer to this call: "
                + Objects.toString(status.getDescription(), status.getCode().name()));
  }

  private Attempt.Event asIfAlone(Rules rules, BatchedAnswer answer) {
    Status status;
    if (answer.getCode() == Code.OK.value()) {
      try {
        return new Attempt.Event(rules.response(answer.getResponse()), null);
      } catch (InvalidProtocolBufferException damaged) {
        status = Status.INTERNAL.withDescription("the response is damaged").withCause(damaged);
      }
    } else {
      status = Status.fromCodeValue(answer.getCode()).withDescription(answer.getMessage());
    }
    return new Attempt.Event(
        null, Failure.of(status, answer.getDetails().toByteArray(), address(), true));
  }
}
