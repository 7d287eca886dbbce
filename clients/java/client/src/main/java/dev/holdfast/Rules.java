package dev.holdfast;

import com.google.protobuf.ByteString;
import com.google.protobuf.DescriptorProtos.MethodOptions;
import com.google.protobuf.DescriptorProtos.ServiceOptions;
import com.google.protobuf.Descriptors;
import com.google.protobuf.ExtensionLite;
import com.google.protobuf.InvalidProtocolBufferException;
import com.google.protobuf.Message;
import dev.holdfast.v1.MethodRules;
import dev.holdfast.v1.MethodRules.Effect;
import dev.holdfast.v1.MethodRules.Route;
import dev.holdfast.v1.MethodRulesOuterClass;
import dev.holdfast.v1.ServiceRules;
import io.grpc.MethodDescriptor;
import io.grpc.MethodDescriptor.PrototypeMarshaller;
import io.grpc.protobuf.ProtoMethodDescriptorSupplier;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/**
 * How a method is called, as its options in the protocol say. So a new method needs no code here.
 *
 * @param timeout how long a call may take if the application sets no limit
 * @param attemptTimeout after this time another node is tried, because a node may be frozen
 */
record Rules(
    MethodDescriptor<Message, Message> method,
    Effect effect,
    Route route,
    boolean onAdminPort,
    boolean batchable,
    Duration timeout,
    Duration attemptTimeout) {

  // Some releases of protobuf, such as 4.31, lack the overloads that take the generated type.
  private static final ExtensionLite<MethodOptions, MethodRules> METHOD_RULES =
      MethodRulesOuterClass.methodRules;
  private static final ExtensionLite<ServiceOptions, ServiceRules> SERVICE_RULES =
      MethodRulesOuterClass.serviceRules;

  private static final Map<String, Rules> KNOWN = new ConcurrentHashMap<>();

  static Rules of(MethodDescriptor<? extends Message, ? extends Message> method) {
    return KNOWN.computeIfAbsent(method.getFullMethodName(), name -> read(method));
  }

  boolean isStream() {
    return method.getType() == MethodDescriptor.MethodType.SERVER_STREAMING;
  }

  Message response(ByteString encoded) throws InvalidProtocolBufferException {
    var marshaller = (PrototypeMarshaller<Message>) method.getResponseMarshaller();
    return marshaller.getMessagePrototype().getParserForType().parseFrom(encoded);
  }

  @SuppressWarnings("unchecked") // The public methods tie requests and responses to their method.
  private static Rules read(MethodDescriptor<?, ?> method) {
    if (!(method.getSchemaDescriptor() instanceof ProtoMethodDescriptorSupplier schema)
        || !schema.getMethodDescriptor().getOptions().hasExtension(METHOD_RULES)
        || !method.getType().clientSendsOneMessage()) {
      throw new IllegalArgumentException(
          method.getFullMethodName() + " is no method of Holdfast with a single request");
    }
    Descriptors.MethodDescriptor described = schema.getMethodDescriptor();
    MethodRules rules = described.getOptions().getExtension(METHOD_RULES);
    ServiceRules service = described.getService().getOptions().getExtension(SERVICE_RULES);
    // The deadline of a stream is that of its whole life. The client limits only its opening.
    long seconds = described.isServerStreaming() ? 0 : rules.getDeadlineS();
    boolean repeats =
        rules.getEffect() == Effect.EFFECT_READ || rules.getEffect() == Effect.EFFECT_ONCE;
    return new Rules(
        (MethodDescriptor<Message, Message>) method,
        rules.getEffect(),
        rules.getRoute(),
        service.getPort() == ServiceRules.Port.PORT_ADMIN,
        rules.getBatchable(),
        Duration.ofSeconds(Math.max(10, seconds)),
        Duration.ofSeconds(repeats ? Math.max(3, seconds / 3) : rules.getDeadlineSMax()));
  }
}
