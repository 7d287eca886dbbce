package dev.holdfast;

import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Message;
import java.nio.ByteBuffer;
import java.security.SecureRandom;
import java.util.UUID;

/** Gives a change the request ID that it lacks. A batch gets one for each of its changes. */
final class RequestIds {
  private static final SecureRandom RANDOM = new SecureRandom();

  /** The ID of the request. Empty for a batch. */
  String id = "";

  /** Whether the request has any ID. */
  boolean found;

  /** Whether the application has set an ID, which an earlier call may have used. */
  boolean given;

  /** A UUIDv7 with the current time. */
  static String draw() {
    byte[] bytes = new byte[10];
    RANDOM.nextBytes(bytes);
    ByteBuffer random = ByteBuffer.wrap(bytes);
    long high = System.currentTimeMillis() << 16 | 0x7000 | random.getShort() & 0xfff;
    return new UUID(high, random.getLong() >>> 2 | Long.MIN_VALUE).toString();
  }

  Message complete(Message request) {
    FieldDescriptor field = request.getDescriptorForType().findFieldByName("request_id");
    if (field != null) {
      found = true;
      id = (String) request.getField(field);
      if (!id.isEmpty()) {
        given = true;
        return request;
      }
      id = draw();
      return request.toBuilder().setField(field, id).build();
    }
    Message.Builder batch = request.toBuilder();
    request
        .getAllFields()
        .forEach(
            (part, value) -> {
              if (value instanceof Message one) {
                batch.setField(part, complete(one));
              } else if (part.getJavaType() == FieldDescriptor.JavaType.MESSAGE
                  && !part.isMapField()) {
                for (int at = 0; at < request.getRepeatedFieldCount(part); at++) {
                  batch.setRepeatedField(
                      part, at, complete((Message) request.getRepeatedField(part, at)));
                }
              }
            });
    id = "";
    return batch.build();
  }
}
