package dev.holdfast;

import com.google.protobuf.ByteString;
import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Message;
import io.grpc.Status.Code;
import java.util.List;
import java.util.Map;

/**
 * Finds text that UTF-8 cannot hold. Protobuf would send half a surrogate pair as a question mark,
 * and so store another value or name another item.
 */
final class Texts {
  private Texts() {}

  /** Why this request must not be sent, or null. */
  static Failure refusal(Message request, ByteString encoded) {
    String field = mayHaveSubstitute(encoded) ? brokenField(request) : null;
    if (field == null) {
      return null;
    }
    String why = "has half a surrogate pair, which is no Unicode text";
    return new Failure(
        Code.INVALID_ARGUMENT, "", field + " " + why, Map.of(), Map.of(field, why), null, true);
  }

  /** Looks for a question mark or the start of U+FFFD, which is far cheaper than reflection. */
  private static boolean mayHaveSubstitute(ByteString encoded) {
    for (int at = 0; at < encoded.size(); at++) {
      byte one = encoded.byteAt(at);
      if (one == '?' || one == (byte) 0xef) {
        return true;
      }
    }
    return false;
  }

  private static String brokenField(Message message) {
    for (Map.Entry<FieldDescriptor, Object> field : message.getAllFields().entrySet()) {
      Object all = field.getValue();
      for (Object value : all instanceof List<?> values ? values : List.of(all)) {
        if (value instanceof String text && isBroken(text)) {
          return field.getKey().getName();
        }
        String inner = value instanceof Message part ? brokenField(part) : null;
        if (inner != null) {
          return field.getKey().getName() + "." + inner;
        }
      }
    }
    return null;
  }

  static boolean isBroken(String text) {
    for (int at = 0; at < text.length(); ) {
      int point = text.codePointAt(at);
      if (point >= Character.MIN_SURROGATE && point <= Character.MAX_SURROGATE) {
        return true;
      }
      at += Character.charCount(point);
    }
    return false;
  }
}
