package dev.holdfast;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.function.BiConsumer;
import java.util.function.LongSupplier;
import java.util.function.ObjLongConsumer;

/**
 * A queue of calls that limits its requests in flight.
 *
 * <p>A batch costs a node about as much as 30 cached reads. So under load, the backlog should form
 * here, where it makes the next batch larger. Calls leave together when a slot is free, and keep it
 * until their first answer. Waiting for the last answer would let one slow call hold up all others.
 */
final class Lane<T> {
  private static final int CALLS_MAX = 100;

  /** With two, the node works on one request while the client reads the answers of the other. */
  private static final int SLOTS = 2;

  /** How long a request keeps its slot at most, because its node may be frozen. */
  static final long WAIT_NS_MAX = TimeUnit.MILLISECONDS.toNanos(10);

  private final LongSupplier clockNs;
  private final ObjLongConsumer<Runnable> timer;
  private final BiConsumer<List<T>, Runnable> sender;

  /** The requests that have a slot, oldest first. */
  private final Deque<Departure> inFlight = new ArrayDeque<>();

  private List<T> waiting = new ArrayList<>();
  private boolean hasTimer;

  /**
   * Makes an empty lane.
   *
   * @param timer runs work after so many nanoseconds
   * @param sender sends calls in one request, and runs its second argument at the first answer
   */
  Lane(
      LongSupplier clockNs, ObjLongConsumer<Runnable> timer, BiConsumer<List<T>, Runnable> sender) {
    this.clockNs = clockNs;
    this.timer = timer;
    this.sender = sender;
  }

  void add(T call) {
    advance(() -> waiting.add(call));
  }

  /** Changes the state, and sends the calls that may then leave. */
  private void advance(Runnable change) {
    Departure leaving;
    synchronized (this) {
      change.run();
      leaving = waiting.isEmpty() ? null : depart();
    }
    if (leaving != null) {
      sender.accept(leaving.calls, () -> advance(() -> inFlight.remove(leaving)));
    }
  }

  /** Takes the waiting calls. Null: they must wait for a slot. */
  private Departure depart() {
    long nowNs = clockNs.getAsLong();
    inFlight.removeIf(one -> one.slotUntilNs - nowNs <= 0);
    boolean hasSlot = inFlight.size() < SLOTS;
    // A full batch needs no slot, because waiting cannot make it larger.
    if (!hasSlot && waiting.size() < CALLS_MAX) {
      if (!hasTimer) {
        hasTimer = true;
        timer.accept(
            () -> advance(() -> hasTimer = false), inFlight.getFirst().slotUntilNs - nowNs);
      }
      return null;
    }
    Departure leaving = new Departure(waiting, nowNs + WAIT_NS_MAX);
    waiting = new ArrayList<>();
    if (hasSlot) {
      inFlight.addLast(leaving);
    }
    return leaving;
  }

  /** Calls that leave together. */
  private final class Departure {
    final List<T> calls;
    final long slotUntilNs;

    Departure(List<T> calls, long slotUntilNs) {
      this.calls = calls;
      this.slotUntilNs = slotUntilNs;
    }
  }
}
