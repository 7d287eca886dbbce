package dev.holdfast;

import dev.holdfast.v1.MethodRules.Effect;
import java.util.List;

/**
 * Sends the concurrent attempts of all batchable methods together.
 *
 * <p>Reads and changes each have a {@link Lane}, which decides when calls leave. Only the sending
 * changes: each call keeps its deadline, its request ID, its trace and its retries.
 */
final class Gatherer {
  /** A larger request goes alone, so a full batch is within the lowest limit of a node. */
  private static final int REQUEST_BYTES_MAX = 4 << 10;

  private final Connection connection;
  private final boolean enabled;

  /** Reads may go to another node than changes, and should not wait for their disk. */
  private final Lane<Call> reads;

  private final Lane<Call> changes;

  Gatherer(Connection connection, boolean enabled) {
    this.connection = connection;
    this.enabled = enabled;
    reads = lane();
    changes = lane();
  }

  /** Takes over the next attempt of a call. Returns false if it has to go alone. */
  boolean offer(Call call) {
    if (!enabled
        || !call.rules.batchable()
        || call.encoded.size() > REQUEST_BYTES_MAX
        // The wait in the lane must leave the node time to answer.
        || call.limitNs() < 2 * Lane.WAIT_NS_MAX) {
      return false;
    }
    (call.rules.effect() == Effect.EFFECT_READ ? reads : changes).add(call);
    return true;
  }

  private Lane<Call> lane() {
    return new Lane<>(System::nanoTime, (work, ns) -> connection.after(ns, work), this::send);
  }

  private void send(List<Call> taken, Runnable onArrival) {
    List<Call> calls = taken.stream().filter(Call::board).toList();
    if (calls.isEmpty()) {
      onArrival.run();
    } else if (calls.size() == 1) {
      Call lone = calls.get(0);
      lone.send()
          .thenAccept(
              event -> {
                // The slot must be free before the caller makes its next call.
                onArrival.run();
                lone.land(event);
              });
    } else {
      try {
        new Batch(connection, calls, onArrival);
      } catch (IllegalStateException | IllegalArgumentException noChannel) {
        onArrival.run();
        calls.forEach(call -> call.land(connection.unsent(noChannel)));
      }
    }
  }
}
