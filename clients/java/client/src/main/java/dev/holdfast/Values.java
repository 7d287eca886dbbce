package dev.holdfast;

import com.google.protobuf.ByteString;
import com.google.protobuf.Descriptors;
import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Message;
import com.google.protobuf.Timestamp;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.Attribute;
import dev.holdfast.v1.StringList;
import java.math.BigDecimal;
import java.time.Duration;
import java.time.Instant;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/**
 * Converts between attributes and plain values: {@code String}, {@code Long}, {@code Double},
 * {@code Boolean}, {@code byte[]}, {@code Instant} and {@code List<String>}.
 */
public final class Values {
  private Values() {}

  /** The attributes of an account, by name. */
  public static Map<String, Object> of(Account account) {
    Map<String, Object> values = new TreeMap<>();
    account.getAttributesMap().forEach((name, attribute) -> values.put(name, of(attribute)));
    return values;
  }

  /** The value of an attribute. Null if it has a type that only a later release knows. */
  public static Object of(Attribute attribute) {
    return switch (attribute.getValueCase()) {
      case STRING_VALUE -> attribute.getStringValue();
      case INT64_VALUE -> attribute.getInt64Value();
      case DOUBLE_VALUE -> attribute.getDoubleValue();
      case BOOL_VALUE -> attribute.getBoolValue();
      case BYTES_VALUE -> attribute.getBytesValue().toByteArray();
      case TIMESTAMP_VALUE -> instant(attribute.getTimestampValue());
      case STRING_LIST_VALUE -> List.copyOf(attribute.getStringListValue().getValuesList());
      case VALUE_NOT_SET -> null;
    };
  }

  /** The attribute with this value. An {@code Integer} or a {@code Float} is widened. */
  public static Attribute attribute(Object value) {
    Attribute.Builder attribute = Attribute.newBuilder();
    if (value instanceof String text) {
      attribute.setStringValue(text);
    } else if (value instanceof Long || value instanceof Integer) {
      attribute.setInt64Value(((Number) value).longValue());
    } else if (value instanceof Double || value instanceof Float) {
      attribute.setDoubleValue(((Number) value).doubleValue());
    } else if (value instanceof Boolean flag) {
      attribute.setBoolValue(flag);
    } else if (value instanceof byte[] bytes) {
      attribute.setBytesValue(ByteString.copyFrom(bytes));
    } else if (value instanceof Instant time) {
      attribute.setTimestampValue(timestamp(time));
    } else if (value instanceof Collection<?> all
        && all.stream().allMatch(String.class::isInstance)) {
      attribute.setStringListValue(
          StringList.newBuilder().addAllValues(all.stream().map(String.class::cast).toList()));
    } else {
      throw new IllegalArgumentException(
          "an attribute is a String, Long, Double, Boolean, byte[], Instant or List<String>, not "
              + (value == null ? "null" : "this " + value.getClass().getName()));
    }
    return attribute.build();
  }

  /**
   * The fields of an account that are set, as maps, lists and plain values that any JSON library
   * can write. Names are in camel case, and times are ISO 8601 text.
   */
  public static Map<String, Object> toMap(Account account) {
    return fieldsOf(account);
  }

  /** A time of the protocol. */
  public static Instant instant(Timestamp time) {
    return Instant.ofEpochSecond(time.getSeconds(), time.getNanos());
  }

  /** Null for a time that is not set. */
  static Instant instantOrNull(Timestamp time) {
    return time.equals(Timestamp.getDefaultInstance()) ? null : instant(time);
  }

  static Timestamp timestamp(Instant time) {
    return Timestamp.newBuilder()
        .setSeconds(time.getEpochSecond())
        .setNanos(time.getNano())
        .build();
  }

  /** Other languages may store a counter as a double, so an equal number of any type will do. */
  static <T> T as(Class<T> type, Object value) {
    if (!type.isInstance(value) && value instanceof Number number) {
      List<Number> others = List.of(number.longValue(), number.intValue(), number.doubleValue());
      for (Number other : others) {
        if (type.isInstance(other) && exact(other).compareTo(exact(number)) == 0) {
          return type.cast(other);
        }
      }
    }
    return type.cast(value);
  }

  private static Map<String, Object> fieldsOf(Message message) {
    Map<String, Object> fields = new LinkedHashMap<>();
    message
        .getAllFields()
        .forEach(
            (field, value) ->
                fields.put(
                    field.getJsonName(),
                    field.isMapField() ? entriesOf((List<?>) value) : plain(value)));
    return fields;
  }

  private static Map<Object, Object> entriesOf(List<?> entries) {
    Map<Object, Object> map = new TreeMap<>();
    for (Object one : entries) {
      Message entry = (Message) one;
      List<FieldDescriptor> parts = entry.getDescriptorForType().getFields();
      map.put(entry.getField(parts.get(0)), plain(entry.getField(parts.get(1))));
    }
    return map;
  }

  private static Object plain(Object value) {
    if (value instanceof Attribute attribute) {
      return attribute.hasTimestampValue() ? plain(attribute.getTimestampValue()) : of(attribute);
    } else if (value instanceof Timestamp time) {
      return instant(time).toString();
    } else if (value instanceof Message message) {
      return fieldsOf(message);
    } else if (value instanceof List<?> list) {
      return list.stream().map(Values::plain).toList();
    }
    return value instanceof Descriptors.EnumValueDescriptor constant ? constant.getName() : value;
  }

  private static BigDecimal exact(Number number) {
    return number instanceof Double real
        ? new BigDecimal(real)
        : new BigDecimal(number.longValue());
  }

  static Duration duration(com.google.protobuf.Duration length) {
    return Duration.ofSeconds(length.getSeconds(), length.getNanos());
  }

  static com.google.protobuf.Duration duration(Duration length) {
    return com.google.protobuf.Duration.newBuilder()
        .setSeconds(length.getSeconds())
        .setNanos(length.getNano())
        .build();
  }
}
