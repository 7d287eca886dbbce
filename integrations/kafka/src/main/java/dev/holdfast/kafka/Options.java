package dev.holdfast.kafka;

import dev.holdfast.Holdfast;
import dev.holdfast.Settings;
import java.time.Duration;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import org.apache.kafka.common.config.AbstractConfig;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.config.ConfigDef.Importance;
import org.apache.kafka.common.config.ConfigDef.Type;
import org.apache.kafka.common.config.ConfigException;

/** The connector's configuration. {@code holdfast.tls.ca} means {@code HOLDFAST_TLS_CA}. */
final class Options extends AbstractConfig {
  static final String ENDPOINTS = "holdfast.endpoints";
  static final String CLUSTER = "holdfast.cluster";
  static final String REALM = "holdfast.realm";
  static final String CONSUMER = "holdfast.consumer";
  static final String TOKEN_FILE = "holdfast.token.file";
  static final String LOGINS = "holdfast.logins";
  static final String PREFIX = "topic.prefix";
  static final String RECORD_BYTES_MAX = "record.bytes.max";
  static final String ACKNOWLEDGE_MS = "acknowledge.interval.ms";

  static final ConfigDef DEFINITION =
      new ConfigDef()
          .define(
              ENDPOINTS,
              Type.STRING,
              ConfigDef.NO_DEFAULT_VALUE,
              Importance.HIGH,
              "The client ports of the nodes, as HOST:PORT,HOST:PORT.")
          .define(
              CLUSTER,
              Type.STRING,
              "",
              matching("([0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12})?"),
              Importance.LOW,
              "The ID of the cluster. Empty: the first one that answers.")
          .define(REALM, Type.STRING, "default", Importance.MEDIUM, "The realm to follow.")
          .define(
              CONSUMER,
              Type.STRING,
              null,
              (name, value) -> {
                if (value != null) {
                  matching("[a-z0-9_-]{1,63}").ensureValid(name, value);
                }
              },
              Importance.MEDIUM,
              "The connector's name in Holdfast's status, metrics and erasure receipts."
                  + " The default follows from the connector's name and the prefix.")
          .define(
              "holdfast.zone",
              Type.STRING,
              "",
              Importance.LOW,
              "The workers' zone. The connector reads from a node there if it can.")
          .define(
              "holdfast.region",
              Type.STRING,
              "",
              Importance.LOW,
              "The workers' region. Empty: that of the zone's nodes.")
          .define(
              "holdfast.tls.ca",
              Type.STRING,
              "",
              Importance.HIGH,
              "The PEM file with the authorities that sign the nodes' certificates. It turns TLS"
                  + " on.")
          .define(
              "holdfast.tls.cert",
              Type.STRING,
              "",
              Importance.HIGH,
              "The PEM file with the connector's certificate, which needs the role pipeline.")
          .define(
              "holdfast.tls.key",
              Type.STRING,
              "",
              Importance.HIGH,
              "The PEM file with the key of that certificate.")
          .define(
              "holdfast.tls.server.name",
              Type.STRING,
              "",
              Importance.LOW,
              "The name in the nodes' certificates, if it differs from the host of the endpoint.")
          .define(
              TOKEN_FILE,
              Type.STRING,
              "",
              Importance.MEDIUM,
              "The file with a bearer token, which needs TLS and the role pipeline.")
          .define(
              LOGINS,
              Type.BOOLEAN,
              false,
              Importance.MEDIUM,
              "Whether logins, failed logins and the end of sessions go to PREFIX.logins.")
          .define(
              PREFIX,
              Type.STRING,
              "holdfast",
              matching("[A-Za-z0-9._-]{1,240}"),
              Importance.HIGH,
              "The topics are PREFIX.accounts, PREFIX.changes and PREFIX.position.")
          .define(
              RECORD_BYTES_MAX,
              Type.INT,
              null,
              (name, value) -> {
                if (value != null) {
                  ConfigDef.Range.atLeast(64 << 10).ensureValid(name, value);
                }
              },
              Importance.LOW,
              "A larger account comes without its attributes."
                  + " Default: producer.override.max.request.size, or 1 MiB.")
          .define(
              ACKNOWLEDGE_MS,
              Type.LONG,
              10_000L,
              ConfigDef.Range.atLeast(1_000),
              Importance.LOW,
              "How often the connector tells Holdfast what Kafka has stored.");

  Options(Map<String, String> properties) {
    super(DEFINITION, properties, false);
  }

  int recordBytesMax() {
    Object producer = originals().getOrDefault("producer.override.max.request.size", 1 << 20);
    return Objects.requireNonNullElse(
        getInt(RECORD_BYTES_MAX), Integer.valueOf(producer.toString().strip()));
  }

  Holdfast connect(String caller) {
    Map<String, String> variables = new HashMap<>();
    values()
        .forEach(
            (name, value) ->
                variables.put(
                    name.toUpperCase(Locale.ROOT).replace('.', '_'), Objects.toString(value, "")));
    try {
      // Connect gives a task only a few seconds to stop, and the next one acknowledges again.
      return Settings.from(variables).caller(caller).closeTimeout(Duration.ZERO).connect();
    } catch (IllegalArgumentException invalid) {
      throw new ConfigException(invalid.getMessage());
    }
  }

  /** The key under which Connect stores the cursor. */
  Map<String, String> partition() {
    return Map.of("realm", getString(REALM));
  }

  private static ConfigDef.Validator matching(String pattern) {
    return (name, value) -> {
      if (!(value instanceof String text) || !text.matches(pattern)) {
        throw new ConfigException(name, value, "it must match " + pattern);
      }
    };
  }
}
