package dev.holdfast;

import com.google.protobuf.Descriptors.EnumValueDescriptor;
import com.google.protobuf.MessageOrBuilder;
import java.util.List;
import java.util.stream.Collectors;

/** Generated messages for logs. Their own {@code toString} shows secrets, and is final. */
public final class Messages {
  private Messages() {}

  /**
   * The fields that are set, on one line. Only flags and enums have their values, because even the
   * name of an item may contain a token.
   */
  public static String redact(MessageOrBuilder message) {
    return message.getAllFields().entrySet().stream()
        .map(field -> field.getKey().getName() + "=" + textOf(field.getValue()))
        .collect(Collectors.joining(", ", message.getDescriptorForType().getName() + "{", "}"));
  }

  private static String textOf(Object value) {
    if (value instanceof MessageOrBuilder part) {
      return redact(part);
    }
    if (value instanceof List<?> values) {
      return values.stream().map(Messages::textOf).toList().toString();
    }
    return value instanceof Boolean || value instanceof EnumValueDescriptor
        ? value.toString()
        : "<hidden>";
  }
}
