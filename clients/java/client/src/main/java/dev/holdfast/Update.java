package dev.holdfast;

import java.time.Duration;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BiFunction;
import java.util.function.Function;
import java.util.function.Supplier;

/**
 * Reads something, and stores a change that depends on it. If another caller has changed it in
 * between, the update begins again. All rounds together have one timeout and one trace.
 *
 * @param <S> what is read
 * @param <T> the result
 */
final class Update<S, T> {

  private final Holdfast holdfast;
  private final long deadlineNs;

  /** The reasons that mean that another caller was faster. */
  private final Set<String> races;

  private final Function<Holdfast, Pending<S>> reading;
  private final BiFunction<Supplier<Holdfast>, S, Pending<T>> storing;

  /** {@code storing} asks for its client after the edit, which may have used up time. */
  Update(
      Holdfast holdfast,
      Set<String> races,
      Function<Holdfast, Pending<S>> reading,
      BiFunction<Supplier<Holdfast>, S, Pending<T>> storing) {
    this.holdfast = holdfast.forRounds();
    deadlineNs = holdfast.deadlineNs();
    this.races = races;
    this.reading = reading;
    this.storing = storing;
  }

  /** Runs the edit on this thread. */
  T await() {
    for (int round = 1; ; round++) {
      S read = reading.apply(withTimeLeft()).await();
      try {
        return storing.apply(this::withTimeLeft, read).await();
      } catch (HoldfastException conflict) {
        long waitNs = Call.backoffNs(round);
        if (!mayRepeat(conflict, waitNs)) {
          throw conflict;
        }
        LockSupport.parkNanos(waitNs);
      }
    }
  }

  /** Runs the edit as a callback. */
  CompletableFuture<T> handOver() {
    return holdfast.pending(round(1, holdfast.callbacks())).handOver();
  }

  private CompletableFuture<T> round(int round, Executor callbacks) {
    return reading
        .apply(withTimeLeft())
        .result()
        .thenComposeAsync(read -> storing.apply(this::withTimeLeft, read).result(), callbacks)
        .exceptionallyCompose(
            error -> {
              long waitNs = Call.backoffNs(round);
              if (!mayRepeat(Pending.unwrap(error), waitNs)) {
                return CompletableFuture.failedFuture(error);
              }
              return CompletableFuture.completedFuture(round + 1)
                  .thenComposeAsync(
                      next -> round(next, callbacks),
                      CompletableFuture.delayedExecutor(waitNs, TimeUnit.NANOSECONDS, callbacks));
            });
  }

  private Holdfast withTimeLeft() {
    return holdfast.withTimeout(Duration.ofNanos(Math.max(1, deadlineNs - System.nanoTime())));
  }

  private boolean mayRepeat(Throwable error, long waitNs) {
    return error instanceof HoldfastException conflict
        && !(error instanceof HoldfastException.OutcomeUnknown)
        && races.contains(conflict.reason())
        && deadlineNs - waitNs - System.nanoTime() > 0;
  }
}
