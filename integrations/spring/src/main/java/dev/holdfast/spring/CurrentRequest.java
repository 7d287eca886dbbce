package dev.holdfast.spring;

import dev.holdfast.HoldfastException;
import io.grpc.Status.Code;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;

/** What the starter has learnt during the HTTP request that this thread serves. */
final class CurrentRequest {
  static final ThreadLocal<CurrentRequest> OF_THREAD = new ThreadLocal<>();

  /** The IDs of its sessions, by their keys. The cluster has only the keys. */
  final Map<String, String> sessionIds = new ConcurrentHashMap<>();

  /** Null outside a request. */
  volatile HttpServletRequest request;

  volatile HttpServletResponse response;

  /** Whether an account has logged in. */
  volatile boolean hasAdmitted;

  private final Map<Class<?>, Object> parts = new ConcurrentHashMap<>();
  private volatile HoldfastException outage;

  /** Outside a request, nothing is remembered. */
  static CurrentRequest get() {
    return Objects.requireNonNullElseGet(OF_THREAD.get(), CurrentRequest::new);
  }

  /**
   * A missing or expired token counts, because its renewal ends that. A missing role does not. A
   * cluster that a restore has replaced counts, as does the restored cluster until the application
   * is restarted.
   */
  static boolean isOutage(Throwable failure) {
    return failure instanceof HoldfastException.Unavailable
        || failure instanceof HoldfastException.OutcomeUnknown
        || failure instanceof HoldfastException refused
            && (refused.code() == Code.UNAUTHENTICATED
                || refused.reason().equals("CLUSTER_REPLACED")
                || refused.reason().equals("WRONG_CLUSTER"));
  }

  /** The request's only object of this class. */
  <T> T part(Class<T> type, Supplier<T> first) {
    return type.cast(parts.computeIfAbsent(type, absent -> first.get()));
  }

  boolean hasMetOutage() {
    return outage != null;
  }

  /**
   * What a controller gets if a login could not be checked. Spring would take an {@code
   * AuthenticationException} for a refusal, even as a cause.
   */
  RuntimeException forController(RuntimeException unchecked) {
    if (outage != null) {
      return outage;
    }
    var failure = new IllegalStateException(unchecked.getMessage());
    failure.addSuppressed(unchecked);
    return failure;
  }

  /** Fails at once after an outage, because Spring asks for the session again and again. */
  <T> T call(Supplier<T> calls) {
    if (outage != null) {
      throw outage;
    }
    try {
      return calls.get();
    } catch (HoldfastException failure) {
      if (isOutage(failure)) {
        outage = failure;
      }
      throw failure;
    }
  }

  void run(Runnable calls) {
    call(
        () -> {
          calls.run();
          return null;
        });
  }
}
