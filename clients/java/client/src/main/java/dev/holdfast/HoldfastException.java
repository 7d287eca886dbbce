package dev.holdfast;

import com.google.protobuf.Message;
import io.grpc.Status.Code;
import java.time.Duration;
import java.util.Map;
import java.util.Optional;

/**
 * A call has failed. Unless this is an {@link OutcomeUnknown}, the call has changed nothing and
 * never will. The client has already retried as long as that could help.
 */
public sealed class HoldfastException extends RuntimeException {
  private static final long serialVersionUID = 1;

  private final Code code;
  private final String reason;
  private final boolean retryable;
  private final Duration retryAfter;

  @SuppressWarnings("serial") // Map.copyOf returns a serializable map.
  private final Map<String, String> metadata;

  @SuppressWarnings("serial")
  private final Map<String, String> violations;

  HoldfastException(Failure failure, String suffix) {
    super(describe(failure) + suffix);
    code = failure.code();
    reason = failure.reason();
    retryable = failure.retryCanHelp();
    retryAfter = failure.retryAfter();
    metadata = Map.copyOf(failure.metadata());
    violations = Map.copyOf(failure.violations());
  }

  /** The exception for a call without effect. */
  static HoldfastException of(Failure failure) {
    return switch (failure.code()) {
      case NOT_FOUND -> new NotFound(failure);
      case ALREADY_EXISTS -> new AlreadyExists(failure);
      case ABORTED, FAILED_PRECONDITION -> new Conflict(failure);
      case INVALID_ARGUMENT, OUT_OF_RANGE -> new Invalid(failure);
      case PERMISSION_DENIED, UNAUTHENTICATED -> new Denied(failure);
      case UNAVAILABLE, DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED -> new Unavailable(failure);
      default -> new HoldfastException(failure, "");
    };
  }

  /** The gRPC code. */
  public Code code() {
    return code;
  }

  /**
   * A reason of errors.proto, such as {@code ETAG_MISMATCH}, or {@code CLIENT_CLOSED}. Otherwise it
   * is empty if no node has answered.
   */
  public String reason() {
    return reason;
  }

  /** Facts that belong to the reason, such as {@code missing_role}. */
  public Map<String, String> metadata() {
    return metadata;
  }

  /** The invalid fields of the request, and what is wrong with each. */
  public Map<String, String> violations() {
    return violations;
  }

  /** Whether the same request may succeed later. */
  public boolean isRetryable() {
    return retryable;
  }

  /** How long the cluster asks to wait before a retry. */
  public Optional<Duration> retryAfter() {
    return Optional.ofNullable(retryAfter);
  }

  private static String describe(Failure failure) {
    StringBuilder text = new StringBuilder();
    text.append(failure.reason().isEmpty() ? failure.code() : failure.reason());
    text.append(": ").append(failure.message());
    failure
        .violations()
        .forEach(
            (field, why) -> {
              if (!failure.message().contains(why)) {
                text.append("; ").append(field).append(": ").append(why);
              }
            });
    return text.toString();
  }

  /** The account, item, credential or realm does not exist. */
  public static final class NotFound extends HoldfastException {
    private static final long serialVersionUID = 1;

    NotFound(Failure failure) {
      super(failure, "");
    }
  }

  /** The ID, identifier or key is taken. */
  public static final class AlreadyExists extends HoldfastException {
    private static final long serialVersionUID = 1;

    AlreadyExists(Failure failure) {
      super(failure, "");
    }
  }

  /** The etag is stale, or the current state forbids the call. */
  public static final class Conflict extends HoldfastException {
    private static final long serialVersionUID = 1;

    Conflict(Failure failure) {
      super(failure, "");
    }
  }

  /** The request is invalid, or its cursor has expired. */
  public static final class Invalid extends HoldfastException {
    private static final long serialVersionUID = 1;

    Invalid(Failure failure) {
      super(failure, "");
    }
  }

  /** The caller lacks a role, or its certificate or token is missing or not valid. */
  public static final class Denied extends HoldfastException {
    private static final long serialVersionUID = 1;

    Denied(Failure failure) {
      super(failure, "");
    }
  }

  /** The cluster could not be reached or had no room, or the client is full or closed. */
  public static final class Unavailable extends HoldfastException {
    private static final long serialVersionUID = 1;

    Unavailable(Failure failure) {
      super(failure, "");
    }
  }

  /** The change may have happened, or may still happen. */
  public static final class OutcomeUnknown extends HoldfastException {
    private static final long serialVersionUID = 1;

    private final String requestId;
    private final transient Rules rules;
    private final transient Message request;

    OutcomeUnknown(Failure failure, Rules rules, Message request, String requestId) {
      super(
          failure,
          "; the outcome is unknown"
              + (requestId.isEmpty() ? "" : ", so repeat the request with the ID " + requestId));
      this.requestId = requestId;
      this.rules = rules;
      this.request = request;
    }

    /** The ID of the request. Empty for a batch, and for a method without request IDs. */
    public String requestId() {
      return requestId;
    }

    /**
     * The request as it was sent, with its IDs. It may contain secrets, so log only {@link
     * Messages#redact} of it.
     */
    public Message request() {
      return request;
    }

    /**
     * Sends the same request again, and returns the method's response. A change with a request ID
     * takes effect at most once.
     */
    public Message repeat(Holdfast holdfast) {
      return holdfast.call(rules.method(), request);
    }
  }
}
