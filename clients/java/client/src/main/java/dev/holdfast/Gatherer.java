package dev.holdfast;

import dev.holdfast.v1.MethodRules.Effect;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;

/**
 * Sends the concurrent attempts of all batchable methods together.
 *
 * <p>A lone call is sent at once. A batch takes the calls that were made until the request before
 * it had its first answer, so batches grow with the load. That wait is short and limited, so a slow
 * request holds up no other for long. Only the sending changes: each call keeps its deadline, its
 * request ID, its trace and its retries.
 */
final class Gatherer {
  private static final int CALLS_MAX = 100;

  /** A larger request goes alone, so a full batch is within the lowest limit of a node. */
  private static final int REQUEST_BYTES_MAX = 4 << 10;

  /** How long calls wait for each call of the request before theirs. A light load hardly waits. */
  private static final long WAIT_NS_PER_CALL = TimeUnit.MICROSECONDS.toNanos(500);

  private static final long WAIT_NS_MAX = TimeUnit.MILLISECONDS.toNanos(5);

  /** A node that lacks the method may be upgraded after this time. */
  private static final long PAUSE_NS = TimeUnit.MINUTES.toNanos(1);

  private final Connection connection;
  private final boolean enabled;

  /** Reads may go to another node than changes, and should not wait for their disk. */
  private final Lane reads = new Lane();

  private final Lane changes = new Lane();
  private volatile long pausedUntilNs = System.nanoTime();

  Gatherer(Connection connection, boolean enabled) {
    this.connection = connection;
    this.enabled = enabled;
  }

  /** Takes over the next attempt of a call. Returns false if it has to go alone. */
  boolean offer(Call call) {
    if (!enabled
        || !call.rules.batchable()
        || call.encoded.size() > REQUEST_BYTES_MAX
        || pausedUntilNs - System.nanoTime() > 0) {
      return false;
    }
    (call.rules.effect() == Effect.EFFECT_READ ? reads : changes).add(call);
    return true;
  }

  /** Sends calls alone for a while, because a node is older than release 0.4.0. */
  void pause() {
    pausedUntilNs = System.nanoTime() + PAUSE_NS;
  }

  /** The calls that go to the same node. It never holds more than one batch. */
  private final class Lane {
    private List<Call> waiting = new ArrayList<>();

    /** The calls of the latest request, until that has an answer. Otherwise null. */
    private List<Call> ahead;

    void add(Call call) {
      List<Call> leaving;
      synchronized (this) {
        waiting.add(call);
        if (ahead != null && waiting.size() < CALLS_MAX) {
          if (waiting.size() == 1) {
            List<Call> awaited = ahead;
            long waitNs = Math.min(WAIT_NS_MAX, WAIT_NS_PER_CALL * awaited.size());
            connection.after(waitNs, () -> follow(awaited));
          }
          return;
        }
        leaving = take();
      }
      send(leaving);
    }

    /** Sends the calls that wait for this request, unless they have left already. */
    private void follow(List<Call> awaited) {
      List<Call> leaving;
      synchronized (this) {
        if (ahead != awaited) {
          return;
        }
        if (waiting.isEmpty()) {
          ahead = null;
          return;
        }
        leaving = take();
      }
      send(leaving);
    }

    private List<Call> take() {
      ahead = waiting;
      waiting = new ArrayList<>();
      return ahead;
    }

    private void send(List<Call> taken) {
      List<Call> calls = taken.stream().filter(Call::board).toList();
      if (calls.isEmpty()) {
        follow(taken);
      } else if (calls.size() == 1) {
        Call lone = calls.get(0);
        lone.send()
            .thenAccept(
                event -> {
                  // The lane must be free before the caller makes its next call.
                  follow(taken);
                  lone.land(event);
                });
      } else {
        try {
          new Batch(connection, calls, () -> follow(taken));
        } catch (IllegalStateException | IllegalArgumentException noChannel) {
          calls.forEach(call -> call.land(connection.unsent(noChannel)));
        }
      }
    }
  }
}
