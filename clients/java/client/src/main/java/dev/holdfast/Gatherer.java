package dev.holdfast;

import com.google.protobuf.Message;
import io.grpc.Status.Code;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;

/**
 * Combines the attempts of concurrent calls into batches.
 *
 * <p>No call waits for a batch to fill. While fewer than two batches of its kind are in progress,
 * it is sent at once. Otherwise it joins the next batch, which leaves when one returns. So batches
 * grow with the load, and each read is as fresh as a call of its own.
 *
 * <p>A batch never makes a call fail that would have succeeded alone. If the cluster refuses a
 * batch, its calls are sent alone, with the same request IDs.
 */
final class Gatherer {
  /** With two, the cluster can work on one while the other is in transit. */
  private static final int FLIGHTS_MAX = 2;

  private static final int CALLS_MAX = 100;
  private static final int BYTES_MAX = 1 << 20;
  private static final long PAUSE_NS = TimeUnit.MINUTES.toNanos(1);

  private record Key(Batch batch, String parent) {}

  private static final class Lane {
    final Deque<Call> waiting = new ArrayDeque<>();
    int flights;
  }

  private final Connection connection;
  private final boolean enabled;
  private final Map<Key, Lane> lanes = new HashMap<>();

  /** The kinds of batch that the cluster's release or the caller's roles do not allow. */
  private final Map<Batch, Long> pausedUntilNs = new ConcurrentHashMap<>();

  Gatherer(Connection connection, boolean enabled) {
    this.connection = connection;
    this.enabled = enabled;
  }

  /** Takes over the next attempt of a call. Returns false if it has to go alone. */
  boolean offer(Call call) {
    Key key = enabled ? keyOf(call.request) : null;
    if (key == null) {
      return false;
    }
    synchronized (this) {
      Lane lane = lanes.computeIfAbsent(key, missing -> new Lane());
      // Calls that have expired while the cluster was away must not pile up.
      while (!lane.waiting.isEmpty() && lane.waiting.peek().result.isDone()) {
        lane.waiting.poll();
      }
      lane.waiting.add(call);
      if (lane.flights == FLIGHTS_MAX) {
        return true;
      }
      lane.flights++;
    }
    fly(key);
    return true;
  }

  private Key keyOf(Message request) {
    for (Batch batch : Batch.ALL) {
      String name = batch.nameIn(request);
      if (name != null) {
        Long untilNs = pausedUntilNs.get(batch);
        int end = name.indexOf('/', "realms/".length());
        return untilNs != null && untilNs - System.nanoTime() > 0
            ? null
            : new Key(batch, end < 0 ? name : name.substring(0, end));
      }
    }
    return null;
  }

  /** Sends the next batch, and the one after it when that has returned. */
  private void fly(Key key) {
    while (true) {
      List<Call> calls = board(key);
      if (calls.isEmpty()) {
        return;
      }
      var flight =
          calls.size() == 1
              ? calls.get(0).send()
              : connection.attempt(
                  key.batch().rules(),
                  key.batch()
                      .combine(key.parent(), calls.stream().map(call -> call.request).toList()),
                  "",
                  calls.stream().mapToLong(Call::limitNs).max().orElseThrow(),
                  attempt -> calls.forEach(call -> call.sentWith(attempt)));
      if (!flight.isDone()) {
        flight.thenAccept(
            event -> {
              land(key.batch(), calls, event);
              fly(key);
            });
        return;
      }
      // A loop, because a long queue of attempts that fail at once would overflow the stack.
      land(key.batch(), calls, flight.join());
    }
  }

  private synchronized List<Call> board(Key key) {
    Lane lane = lanes.get(key);
    List<Call> calls = new ArrayList<>();
    long bytes = 0;
    while (calls.size() < CALLS_MAX && bytes < BYTES_MAX && !lane.waiting.isEmpty()) {
      Call call = lane.waiting.poll();
      if (call.board()) {
        calls.add(call);
        bytes += call.request.getSerializedSize();
      }
    }
    if (calls.isEmpty() && --lane.flights == 0) {
      lanes.remove(key);
    }
    return calls;
  }

  private void land(Batch batch, List<Call> calls, Attempt.Event event) {
    Failure failure = event.failure();
    if (calls.size() == 1 || failure != null && failure.retryCanHelp()) {
      calls.forEach(call -> call.land(event));
    } else if (failure == null) {
      batch.distribute(event.message(), calls);
    } else {
      if (failure.code() == Code.UNIMPLEMENTED || failure.code() == Code.PERMISSION_DENIED) {
        pausedUntilNs.put(batch, System.nanoTime() + PAUSE_NS);
      }
      calls.forEach(call -> call.leaveBatch(failure.noEffect()));
    }
  }
}
