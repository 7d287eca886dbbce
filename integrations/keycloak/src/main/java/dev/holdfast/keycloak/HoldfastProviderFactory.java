package dev.holdfast.keycloak;

import dev.holdfast.Holdfast;
import dev.holdfast.Settings;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.keycloak.component.ComponentModel;
import org.keycloak.component.ComponentValidationException;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.RealmModel;
import org.keycloak.provider.ProviderConfigProperty;
import org.keycloak.storage.UserStorageProviderFactory;

/** Offers Holdfast under "User federation". All requests of a component share one client. */
public final class HoldfastProviderFactory implements UserStorageProviderFactory<HoldfastProvider> {
  static final String ATTRIBUTES = "attributes";

  /** {@code tls_ca} means the same as {@code HOLDFAST_TLS_CA}. */
  private static final List<ProviderConfigProperty> PROPERTIES =
      List.of(
          text("endpoints", "Endpoints", "The client ports of the nodes, as HOST:PORT,HOST:PORT."),
          text("realm", "Holdfast realm", "The realm of the accounts. Empty: default."),
          text("zone", "Zone", "Keycloak's zone. Reads go to the nodes there while they work."),
          text("region", "Region", "Keycloak's region. Empty: that of the zone's nodes."),
          text("tls_ca", "CA certificates", "A PEM file on Keycloak's machine. It turns TLS on."),
          text("tls_cert", "Certificate", "A PEM file. The certificate needs the role login."),
          text("tls_key", "Key", "The PEM file with the key of the certificate."),
          text("tls_server_name", "Server name", "The name in the nodes' certificates, if needed."),
          text("timeout", "Timeout", "How long a call may take, such as 10s."),
          text(ATTRIBUTES, "Attributes", "Further attributes to keep in Holdfast, with commas."));

  private record Client(Map<String, String> variables, Holdfast holdfast) {}

  private final Map<String, Client> clients = new ConcurrentHashMap<>();

  @Override
  public String getId() {
    return "holdfast";
  }

  @Override
  public String getHelpText() {
    return "Keeps users and their passwords in Holdfast.";
  }

  @Override
  public List<ProviderConfigProperty> getConfigProperties() {
    return PROPERTIES;
  }

  @Override
  public void validateConfiguration(
      KeycloakSession session, RealmModel realm, ComponentModel model) {
    try {
      connect(variables(model)).close();
      HoldfastUser.attributeNames(model);
    } catch (IllegalArgumentException invalid) {
      throw new ComponentValidationException(invalid.getMessage());
    }
    // With its default cache, Keycloak would miss a suspension until its next restart.
    if (model.get("cachePolicy", "DEFAULT").equals("DEFAULT")) {
      model.put("cachePolicy", "NO_CACHE");
    }
  }

  @Override
  public HoldfastProvider create(KeycloakSession session, ComponentModel model) {
    Map<String, String> variables = variables(model);
    Client client =
        clients.compute(
            model.getId(),
            (id, old) -> {
              if (old != null && old.variables().equals(variables)) {
                return old;
              }
              Client fresh = new Client(variables, connect(variables));
              if (old != null) {
                old.holdfast().close();
              }
              return fresh;
            });
    return new HoldfastProvider(session, model, client.holdfast());
  }

  @Override
  public void preRemove(KeycloakSession session, RealmModel realm, ComponentModel model) {
    Client client = clients.remove(model.getId());
    if (client != null) {
      client.holdfast().close();
    }
  }

  @Override
  public void close() {
    clients.values().forEach(client -> client.holdfast().close());
  }

  private static Holdfast connect(Map<String, String> variables) {
    return Settings.from(variables).caller("keycloak").connect();
  }

  private static Map<String, String> variables(ComponentModel model) {
    Map<String, String> variables = new HashMap<>();
    PROPERTIES.forEach(
        one ->
            variables.put(
                "HOLDFAST_" + one.getName().toUpperCase(Locale.ROOT), model.get(one.getName())));
    return variables;
  }

  private static ProviderConfigProperty text(String name, String label, String help) {
    return new ProviderConfigProperty(name, label, help, ProviderConfigProperty.STRING_TYPE, null);
  }
}
