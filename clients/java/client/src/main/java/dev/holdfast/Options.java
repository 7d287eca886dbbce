package dev.holdfast;

import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Message;
import dev.holdfast.v1.Consistency;
import dev.holdfast.v1.MethodRules.Effect;
import dev.holdfast.v1.RequestContext;
import java.time.Duration;
import java.util.function.Consumer;

/**
 * What a view of a client adds to each of its calls. Each part may be null.
 *
 * @param timeout null for the timeout of the method
 * @param trace null for the trace of the thread that makes the call, and empty for none
 */
record Options(
    Duration timeout,
    String trace,
    RequestContext context,
    Consistency consistency,
    String requestId,
    Consumer<String> onToken) {
  static final Options NONE = new Options(null, null, null, null, null, null);

  Options withTimeout(Duration limit) {
    return new Options(limit, trace, context, consistency, requestId, onToken);
  }

  Options withTrace(String parent) {
    return new Options(timeout, parent, context, consistency, requestId, onToken);
  }

  Options withContext(RequestContext audit) {
    return new Options(timeout, trace, audit, consistency, requestId, onToken);
  }

  Options withConsistency(Consistency wanted) {
    return new Options(timeout, trace, context, wanted, requestId, onToken);
  }

  Options withRequestId(String id) {
    return new Options(timeout, trace, context, consistency, id, onToken);
  }

  Options withOnToken(Consumer<String> listener) {
    return new Options(timeout, trace, context, consistency, requestId, listener);
  }

  Consistency.Builder consistencyBuilder() {
    return consistency == null ? Consistency.newBuilder() : consistency.toBuilder();
  }

  /** Sets the fields that the request has and leaves unset. All methods name them alike. */
  Message fill(Rules rules, Message request) {
    if (requestId != null
        && rules.effect() != Effect.EFFECT_READ
        && request.getDescriptorForType().findFieldByName("request_id") == null) {
      throw new IllegalArgumentException(rules.method().getBareMethodName() + " has no request ID");
    }
    Message filled = fill(request, "context", context);
    filled = fill(filled, "consistency", consistency);
    return fill(filled, "request_id", requestId);
  }

  private static Message fill(Message request, String name, Object value) {
    FieldDescriptor field =
        value == null ? null : request.getDescriptorForType().findFieldByName(name);
    return field == null || request.hasField(field)
        ? request
        : request.toBuilder().setField(field, value).build();
  }
}
