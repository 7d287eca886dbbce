package dev.holdfast;

import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.function.Function;
import java.util.function.Predicate;

/**
 * A result on its way to the application, which waits for it or gets a future.
 *
 * @param result completes on a thread that must not be blocked
 * @param read the call that an interrupt or a cancellation ends. Null for a change, whose outcome
 *     would then be unknown
 */
record Pending<T>(CompletableFuture<T> result, Call read, Hooks hooks) {
  static Throwable unwrap(Throwable error) {
    return error instanceof CompletionException ? error.getCause() : error;
  }

  <U> Pending<U> map(Function<T, U> convert) {
    return new Pending<>(result.thenApply(convert), read, hooks);
  }

  /** Converts the result of a call whose thing may be absent. */
  <U> Pending<Optional<U>> mapFound(Function<T, U> convert) {
    return map(found -> Optional.ofNullable(found).map(convert));
  }

  /** Goes on with further calls. An interrupt or a cancellation still ends only the first. */
  <U> Pending<U> then(Function<T, CompletableFuture<U>> next) {
    return new Pending<>(result.thenCompose(next), read, hooks);
  }

  Pending<Void> done() {
    return map(response -> null);
  }

  /** Treats a malformed value of this field as absent, because people type anything into forms. */
  Pending<T> absentIfInvalid(String field) {
    return absentIf(
        error ->
            error instanceof HoldfastException.Invalid
                && error.violations().keySet().equals(Set.of(field)));
  }

  /** Turns these refusals into null. An unknown outcome is no refusal. */
  Pending<T> absentIf(Predicate<HoldfastException> isExpected) {
    return new Pending<>(
        result.exceptionallyCompose(
            error ->
                unwrap(error) instanceof HoldfastException refused
                        && !(refused instanceof HoldfastException.OutcomeUnknown)
                        && isExpected.test(refused)
                    ? CompletableFuture.completedFuture(null)
                    : CompletableFuture.failedFuture(error)),
        read,
        hooks);
  }

  T await() {
    if (read != null) {
      try {
        // Only the wait matters here, because `join` reports a failure.
        result.exceptionally(error -> null).get();
      } catch (InterruptedException interrupted) {
        Thread.currentThread().interrupt();
        read.cancel();
      } catch (ExecutionException impossible) {
        throw new AssertionError(impossible);
      }
    }
    try {
      return result.join();
    } catch (CompletionException wrapped) {
      if (wrapped.getCause() instanceof HoldfastException error) {
        // The stack of the network thread would not show which call has failed.
        error.fillInStackTrace();
        throw error;
      }
      throw wrapped;
    }
  }

  CompletableFuture<T> handOver() {
    CompletableFuture<T> handed = new CompletableFuture<>();
    result.whenCompleteAsync(
        (value, error) -> {
          if (error == null) {
            handed.complete(value);
          } else {
            handed.completeExceptionally(unwrap(error));
          }
        },
        hooks.callbacks());
    if (read != null) {
      handed.whenComplete((value, error) -> read.cancel());
    }
    return handed;
  }
}
