package dev.holdfast.kafka;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.protobuf.ByteString;
import java.util.Base64;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import org.apache.kafka.connect.errors.ConnectException;

/**
 * The topics that a cursor stands for, and their name in erasure receipts. Each offset has both, so
 * that a receipt never vouches for topics that get no more tombstones.
 */
record Destination(String prefix, String consumer) {
  /** The default name of all connectors in release 0.3.0, whose offsets have only a cursor. */
  static final String FIRST_CONSUMER = "kafka";

  private static final String PREFIX = "prefix";
  private static final String CONSUMER = "consumer";

  /** Where a task writes that finds this offset, which may be null. */
  static Destination of(Options options, Map<String, ?> offset) {
    String prefix = options.getString(Options.PREFIX);
    String consumer = options.getString(Options.CONSUMER);
    boolean continues = isFor(prefix, offset);
    if (consumer == null) {
      consumer =
          continues
              ? Objects.toString(offset.get(CONSUMER), FIRST_CONSUMER)
              : defaultConsumer(Objects.toString(options.originals().get("name"), ""), prefix);
    }
    if (offset != null && !continues && consumer.equals(offset.get(CONSUMER))) {
      throw new ConnectException(
          "the consumer %s stands for the topics %s.*; restore %s, or choose another %s"
              .formatted(consumer, offset.get(PREFIX), Options.PREFIX, Options.CONSUMER));
    }
    return new Destination(prefix, consumer);
  }

  /** How far these topics have come. Empty: they need a snapshot. */
  ByteString cursorIn(Map<String, ?> offset) {
    return isFor(prefix, offset) ? Records.cursorOf(offset) : ByteString.EMPTY;
  }

  Map<String, String> offset(ByteString cursor) {
    return Map.of(
        "cursor",
        Base64.getEncoder().encodeToString(cursor.toByteArray()),
        PREFIX,
        prefix,
        CONSUMER,
        consumer);
  }

  private static boolean isFor(String prefix, Map<String, ?> offset) {
    return offset != null && prefix.equals(Objects.toString(offset.get(PREFIX), prefix));
  }

  private static String defaultConsumer(String connector, String prefix) {
    if (connector.equals("holdfast") && prefix.equals("holdfast")) {
      return FIRST_CONSUMER;
    }
    return "kafka-%.48s-%.8s"
        .formatted(
            prefix.toLowerCase(Locale.ROOT).replace('.', '-'),
            UUID.nameUUIDFromBytes((connector + "/" + prefix).getBytes(UTF_8)));
  }
}
