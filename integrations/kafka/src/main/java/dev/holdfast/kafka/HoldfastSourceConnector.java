package dev.holdfast.kafka;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.v1.WatchAccountsRequest;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.config.Config;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.config.ConfigException;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.source.ConnectorTransactionBoundaries;
import org.apache.kafka.connect.source.ExactlyOnceSupport;
import org.apache.kafka.connect.source.SourceConnector;

/** Copies a realm to Kafka: first its accounts, then its changes. One task keeps their order. */
public final class HoldfastSourceConnector extends SourceConnector {
  static final String VERSION =
      String.valueOf(HoldfastSourceConnector.class.getPackage().getImplementationVersion());

  private Map<String, String> properties;

  @Override
  public String version() {
    return VERSION;
  }

  @Override
  public ConfigDef config() {
    return Options.DEFINITION;
  }

  /** Opens the feed once, which needs the right addresses, realm and role. */
  @Override
  public Config validate(Map<String, String> given) {
    Config config = super.validate(given);
    if (config.configValues().stream().anyMatch(one -> !one.errorMessages().isEmpty())) {
      return config;
    }
    try (Holdfast holdfast = new Options(given).connect(Destination.FIRST_CONSUMER)) {
      holdfast
          .withTimeout(Duration.ofSeconds(10))
          .watch(WatchAccountsRequest.getDefaultInstance())
          .close();
    } catch (HoldfastException | ConfigException error) {
      String setting = settingOf(error, new Options(given));
      config.configValues().stream()
          .filter(one -> one.name().equals(setting))
          .forEach(one -> one.addErrorMessage(setting + ": " + error.getMessage()));
    }
    return config;
  }

  private static String settingOf(RuntimeException error, Options options) {
    if (error instanceof HoldfastException.Denied denied) {
      String file = options.getString(Options.TOKEN_FILE);
      String identity = file == null || file.isBlank() ? "holdfast.tls.cert" : Options.TOKEN_FILE;
      return denied.reason().equals("WRONG_CLUSTER") ? Options.CLUSTER : identity;
    }
    return error instanceof HoldfastException refusal && refusal.reason().startsWith("REALM_")
        ? Options.REALM
        : Options.ENDPOINTS;
  }

  @Override
  public ConnectorTransactionBoundaries canDefineTransactionBoundaries(Map<String, String> given) {
    return ConnectorTransactionBoundaries.SUPPORTED;
  }

  @Override
  public void start(Map<String, String> given) {
    // This checks the addresses and the TLS files, and calls no node.
    new Options(given).connect(Destination.FIRST_CONSUMER).close();
    properties = given;
  }

  @Override
  public Class<? extends Task> taskClass() {
    return HoldfastSourceTask.class;
  }

  @Override
  public List<Map<String, String>> taskConfigs(int tasksMax) {
    return List.of(properties);
  }

  @Override
  public ExactlyOnceSupport exactlyOnceSupport(Map<String, String> given) {
    return ExactlyOnceSupport.SUPPORTED;
  }

  @Override
  public boolean alterOffsets(Map<String, String> given, Map<Map<String, ?>, Map<String, ?>> all) {
    all.forEach(
        (partition, offset) -> {
          if (offset != null && !new Options(given).partition().equals(partition)) {
            throw new ConnectException("the partition must be " + new Options(given).partition());
          }
          Records.cursorOf(offset);
        });
    return true;
  }

  @Override
  public void stop() {
    properties = null;
  }
}
