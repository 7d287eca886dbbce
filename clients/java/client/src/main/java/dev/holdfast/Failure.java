package dev.holdfast;

import com.google.protobuf.Any;
import com.google.protobuf.InvalidProtocolBufferException;
import com.google.rpc.BadRequest;
import com.google.rpc.ErrorInfo;
import com.google.rpc.RetryInfo;
import io.grpc.Metadata;
import io.grpc.Status;
import io.grpc.Status.Code;
import java.time.Duration;
import java.util.EnumSet;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Set;

/**
 * Why one attempt failed, and whether another one can help.
 *
 * @param reason empty if the error does not come from Holdfast
 * @param retryAfter null if the node did not suggest a retry
 * @param noEffect whether this attempt changed nothing and never will
 */
record Failure(
    Code code,
    String reason,
    String message,
    Map<String, String> metadata,
    Map<String, String> violations,
    Duration retryAfter,
    boolean noEffect) {

  private static final Metadata.Key<byte[]> DETAILS =
      Metadata.Key.of("grpc-status-details-bin", Metadata.BINARY_BYTE_MARSHALLER);

  /** A broken connection, a dead or frozen node, a reset stream, or a proxy. */
  private static final Set<Code> OF_ONE_NODE =
      EnumSet.of(
          Code.UNAVAILABLE, Code.UNKNOWN, Code.INTERNAL, Code.CANCELLED, Code.DEADLINE_EXCEEDED);

  private static final Set<Code> BEFORE_HANDLER =
      EnumSet.of(Code.UNIMPLEMENTED, Code.UNAUTHENTICATED, Code.PERMISSION_DENIED);

  private static final String WRONG_CLUSTER = "WRONG_CLUSTER";

  /** An answer lacks a field that every supported server sets. */
  static final Failure OLDER_SERVER =
      local(Code.UNIMPLEMENTED, "the server is older than this library; upgrade the servers first");

  static final Failure CLOSED =
      new Failure(
          Code.UNAVAILABLE,
          "CLIENT_CLOSED",
          "the client is closed",
          Map.of(),
          Map.of(),
          null,
          true);

  /** A failure that the client itself has detected. */
  static Failure local(Code code, String message) {
    return new Failure(code, "", message, Map.of(), Map.of(), null, true);
  }

  /** The failure of a gRPC call. {@code sent} is false if it never had a connection. */
  static Failure of(Status status, Metadata trailers, String address, boolean sent) {
    return of(
        status, trailers.containsKey(DETAILS) ? trailers.get(DETAILS) : new byte[0], address, sent);
  }

  /** The same, with the details as an encoded {@code google.rpc.Status}. */
  static Failure of(Status status, byte[] details, String address, boolean sent) {
    ErrorInfo info = null;
    Duration retryAfter = null;
    Map<String, String> violations = new LinkedHashMap<>();
    try {
      for (Any detail : com.google.rpc.Status.parseFrom(details).getDetailsList()) {
        if (detail.is(ErrorInfo.class)) {
          info = detail.unpack(ErrorInfo.class);
        } else if (detail.is(RetryInfo.class)) {
          retryAfter = Values.duration(detail.unpack(RetryInfo.class).getRetryDelay());
        } else if (detail.is(BadRequest.class)) {
          detail
              .unpack(BadRequest.class)
              .getFieldViolationsList()
              .forEach(one -> violations.put(one.getField(), one.getDescription()));
        }
      }
    } catch (InvalidProtocolBufferException damaged) {
      info = null;
    }
    Code code = status.getCode();
    String message = status.getDescription() == null ? code.name() : status.getDescription();
    if (code == Code.UNIMPLEMENTED) {
      message += " (if this is the right port, " + OLDER_SERVER.message + ")";
    }
    if (info != null && info.getDomain().equals("holdfast.v1")) {
      return ofNode(code, info.getReason(), message, info.getMetadataMap(), violations, retryAfter);
    }
    message = address + ": " + message.lines().findFirst().orElse("") + causes(status.getCause());
    return new Failure(
        code, "", message, Map.of(), Map.of(), null, !sent || BEFORE_HANDLER.contains(code));
  }

  boolean retryCanHelp() {
    if (reason.isEmpty()) {
      return concernsOneNode() || code == Code.RESOURCE_EXHAUSTED;
    }
    return !reason.equals("REQUEST_ID_EXPIRED")
        && !reason.equals(CLOSED.reason)
        && (code == Code.UNAVAILABLE
            || code == Code.DEADLINE_EXCEEDED
            || !noEffect
            || retryAfter != null);
  }

  /** Whether another node may succeed at once. */
  boolean concernsOneNode() {
    return OF_ONE_NODE.contains(code) || isWrongCluster();
  }

  boolean isTokenExpired() {
    return reason.equals("TOKEN_EXPIRED");
  }

  boolean isWrongCluster() {
    return reason.equals(WRONG_CLUSTER);
  }

  /** Whether the cluster has decided the outcome of the request ID, for all its attempts. */
  boolean settles() {
    // A passing failure, or the refusal of another cluster, says nothing about earlier attempts.
    return "NOT_APPLIED".equals(metadata.get("outcome"))
        && !retryCanHelp()
        && !concernsOneNode()
        && !BEFORE_HANDLER.contains(code)
        && code != Code.RESOURCE_EXHAUSTED
        && !reason.equals("REQUEST_ID_EXPIRED");
  }

  private static Failure ofNode(
      Code code,
      String reason,
      String message,
      Map<String, String> metadata,
      Map<String, String> violations,
      Duration retryAfter) {
    boolean noEffect =
        "NOT_APPLIED".equals(metadata.get("outcome"))
            || "NOT_APPLIED".equals(metadata.get("this_call"))
            || reason.equals(WRONG_CLUSTER);
    return new Failure(code, reason, message, metadata, violations, retryAfter, noEffect);
  }

  /** The innermost cause says most, such as "Connection refused" or "NotAfter". */
  private static String causes(Throwable cause) {
    String innermost = "";
    for (Throwable next = cause; next != null; next = next.getCause()) {
      if (next.getMessage() != null) {
        innermost = ": " + next.getMessage();
      }
    }
    return innermost;
  }
}
