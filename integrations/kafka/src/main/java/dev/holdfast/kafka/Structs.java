package dev.holdfast.kafka;

import com.google.protobuf.ByteString;
import com.google.protobuf.Descriptors.Descriptor;
import com.google.protobuf.Descriptors.EnumValueDescriptor;
import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.MapEntry;
import com.google.protobuf.Message;
import com.google.protobuf.Timestamp;
import dev.holdfast.Values;
import java.util.Collection;
import java.util.Date;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.connect.data.Field;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaBuilder;
import org.apache.kafka.connect.data.Struct;

/**
 * Turns messages of the protocol into Connect's structs, so that every converter can write them.
 * All fields are optional, so a schema with a new field is compatible with the one before it.
 */
final class Structs {
  private Structs() {}

  static Schema schemaOf(Descriptor type, Set<String> without) {
    SchemaBuilder struct = SchemaBuilder.struct().name(type.getFullName()).optional();
    for (FieldDescriptor field : type.getFields()) {
      if (without.contains(field.getName())) {
        continue;
      }
      Schema schema;
      if (field.isMapField()) {
        Schema value = schemaOf(field.getMessageType().findFieldByName("value"));
        schema = SchemaBuilder.map(Schema.STRING_SCHEMA, value).optional().build();
      } else if (field.isRepeated()) {
        schema = SchemaBuilder.array(schemaOf(field)).optional().build();
      } else {
        schema = schemaOf(field);
      }
      struct.field(field.getName(), schema);
    }
    return struct.build();
  }

  private static Schema schemaOf(FieldDescriptor field) {
    return switch (field.getJavaType()) {
      case INT -> Schema.OPTIONAL_INT32_SCHEMA;
      case LONG -> Schema.OPTIONAL_INT64_SCHEMA;
      case FLOAT -> Schema.OPTIONAL_FLOAT32_SCHEMA;
      case DOUBLE -> Schema.OPTIONAL_FLOAT64_SCHEMA;
      case BOOLEAN -> Schema.OPTIONAL_BOOLEAN_SCHEMA;
      case STRING, ENUM -> Schema.OPTIONAL_STRING_SCHEMA;
      case BYTE_STRING -> Schema.OPTIONAL_BYTES_SCHEMA;
      case MESSAGE ->
          field.getMessageType() == Timestamp.getDescriptor()
              ? org.apache.kafka.connect.data.Timestamp.builder().optional().build()
              : schemaOf(field.getMessageType(), Set.of());
    };
  }

  static Struct of(Schema schema, Message message) {
    Struct struct = new Struct(schema);
    for (Field field : schema.fields()) {
      FieldDescriptor source = message.getDescriptorForType().findFieldByName(field.name());
      if (!source.hasPresence() || message.hasField(source)) {
        struct.put(field, value(field.schema(), message.getField(source)));
      }
    }
    return struct;
  }

  private static Object value(Schema schema, Object value) {
    if (schema.type() == Schema.Type.MAP) {
      Map<Object, Object> map = new LinkedHashMap<>();
      for (Object one : (List<?>) value) {
        MapEntry<?, ?> entry = (MapEntry<?, ?>) one;
        map.put(entry.getKey(), value(schema.valueSchema(), entry.getValue()));
      }
      return map;
    } else if (value instanceof List<?> list) {
      return list.stream().map(one -> value(schema.valueSchema(), one)).toList();
    } else if (value instanceof Timestamp time) {
      return Date.from(Values.instant(time));
    } else if (value instanceof Message message) {
      return of(schema, message);
    } else if (value instanceof EnumValueDescriptor constant) {
      return constant.getName();
    }
    return value instanceof ByteString bytes ? bytes.toByteArray() : value;
  }

  /** An upper bound of a value's size in JSON, which is the longest of the usual formats. */
  static long jsonBytesMax(Object value) {
    long bytes = 3;
    if (value instanceof String text) {
      for (int at = 0; at < text.length(); at++) {
        bytes += jsonBytesMax(text.charAt(at));
      }
    } else if (value instanceof Struct struct) {
      for (Field field : struct.schema().fields()) {
        bytes += field.name().length() + 3 + jsonBytesMax(struct.get(field));
      }
    } else if (value instanceof Map<?, ?> map) {
      bytes += jsonBytesMax(map.keySet()) + jsonBytesMax(map.values());
    } else if (value instanceof Collection<?> all) {
      for (Object one : all) {
        bytes += jsonBytesMax(one);
      }
    } else if (value instanceof byte[] raw) {
      bytes += (raw.length + 2L) / 3 * 4;
    } else {
      bytes += value == null ? 2 : 24;
    }
    return bytes;
  }

  private static int jsonBytesMax(char unit) {
    if (unit < ' ' || Character.isSurrogate(unit)) {
      return 6;
    }
    if (unit >= 0x800) {
      return 3;
    }
    return unit >= 0x80 || unit == '"' || unit == '\\' ? 2 : 1;
  }
}
