package dev.holdfast.keycloak;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Settings;
import dev.holdfast.v1.CredentialServiceGrpc;
import dev.holdfast.v1.GetLoginRecordRequest;
import java.lang.System.Logger.Level;
import java.time.Instant;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.keycloak.component.ComponentModel;
import org.keycloak.component.ComponentValidationException;
import org.keycloak.models.AbstractKeycloakTransaction;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.KeycloakSessionFactory;
import org.keycloak.models.ModelException;
import org.keycloak.models.RealmModel;
import org.keycloak.models.utils.KeycloakModelUtils;
import org.keycloak.models.utils.PostMigrationEvent;
import org.keycloak.provider.ProviderConfigProperty;
import org.keycloak.storage.UserStorageProvider;
import org.keycloak.storage.UserStorageProviderFactory;

/** Offers Holdfast under "User federation". All requests of a component share one client. */
public final class HoldfastProviderFactory implements UserStorageProviderFactory<HoldfastProvider> {
  static final String ID = "holdfast";
  static final String ATTRIBUTES = "attributes";
  private static final String CACHE_POLICY = "cachePolicy";
  private static final String NO_CACHE = "NO_CACHE";
  private static final String STARTING = "holdfast.starting";

  /** {@code tls_ca} means the same as {@code HOLDFAST_TLS_CA}. */
  private static final List<ProviderConfigProperty> PROPERTIES =
      List.of(
          text("endpoints", "Endpoints", "The client ports of the nodes, as HOST:PORT,HOST:PORT."),
          text("realm", "Holdfast realm", "The realm of the accounts. Empty: default."),
          text("cluster", "Cluster", "The ID that the cluster must have. Empty: the first seen."),
          text("zone", "Zone", "Keycloak's zone. Reads go to the nodes there while they work."),
          text("region", "Region", "Keycloak's region. Empty: that of the zone's nodes."),
          text("tls_ca", "CA certificates", "A PEM file on Keycloak's machine. It turns TLS on."),
          text("tls_cert", "Certificate", "A PEM file. It needs the roles login and pipeline."),
          text("tls_key", "Key", "The PEM file with the key of the certificate."),
          text("tls_server_name", "Server name", "The name in the nodes' certificates, if needed."),
          text("token_file", "Token file", "A file with a bearer token. It needs TLS."),
          text("timeout", "Timeout", "How long a call may take, such as 10s."),
          text(ATTRIBUTES, "Attributes", "Further attributes to keep in Holdfast, with commas."),
          text(
              ImportedRoles.SETTING,
              "Imported until",
              "Roles and groups that were imported until this time are granted. Also: now,"
                  + " never."),
          new ProviderConfigProperty(
              SessionStamp.SETTING,
              "End sessions",
              "Sessions and offline tokens end when Holdfast ends the account's sessions.",
              ProviderConfigProperty.BOOLEAN_TYPE,
              "true"));

  /** The factory and each running request hold it. The last of them closes it. */
  private record Client(
      Map<String, String> variables, Holdfast holdfast, Follower follower, AtomicInteger holders) {
    Client hold() {
      holders.incrementAndGet();
      return this;
    }

    void release() {
      if (holders.decrementAndGet() == 0) {
        holdfast.close();
      }
    }

    void retire() {
      follower.stop();
      release();
    }
  }

  private final Map<String, Client> clients = new ConcurrentHashMap<>();

  @Override
  public String getId() {
    return ID;
  }

  @Override
  public String getHelpText() {
    return "Keeps users and their credentials in Holdfast.";
  }

  @Override
  public List<ProviderConfigProperty> getConfigProperties() {
    return PROPERTIES;
  }

  @Override
  public void validateConfiguration(
      KeycloakSession session, RealmModel realm, ComponentModel model) {
    ComponentModel old = model.getId() == null ? null : realm.getComponent(model.getId());
    String until = model.get(ImportedRoles.SETTING, "");
    if (until.equals("now") || old == null && until.isEmpty()) {
      model.put(ImportedRoles.SETTING, Instant.now().toString());
    }
    try {
      AccountAdapter.attributeNames(model);
      ImportedRoles.trustedUntil(model);
      SessionStamp.validate(model);
      // An administrator must be able to turn the provider off while Holdfast is away.
      if (model.get("enabled", true) && session.getAttribute(STARTING) == null) {
        probe(model);
      }
    } catch (IllegalArgumentException | HoldfastException invalid) {
      throw new ComponentValidationException("{0}", invalid.getMessage());
    }
    // A cached user would miss a restriction or a new second factor.
    model.put(CACHE_POLICY, NO_CACHE);
  }

  /** This read fails unless the cluster answers, has the realm, and grants the role login. */
  private static void probe(ComponentModel model) {
    try (Holdfast holdfast = connect(variables(model))) {
      holdfast.find(
          CredentialServiceGrpc.getGetLoginRecordMethod(),
          GetLoginRecordRequest.newBuilder()
              .setName(holdfast.accountName(UUID.randomUUID().toString()))
              .build());
    }
  }

  @Override
  public void postInit(KeycloakSessionFactory sessions) {
    sessions.register(
        event -> {
          if (event instanceof PostMigrationEvent) {
            KeycloakModelUtils.runJobInTransaction(
                sessions,
                session ->
                    session
                        .realms()
                        .getRealmsWithProviderTypeStream(UserStorageProvider.class)
                        .toList()
                        .forEach(realm -> resume(session, realm)));
          } else if (event instanceof RealmModel.RealmPostCreateEvent created) {
            // Keycloak does not call onCreate for the components of a realm that it imports.
            RealmModel realm = created.getCreatedRealm();
            components(realm)
                .toList()
                .forEach(model -> observeDefaults(created.getKeycloakSession(), realm, model));
          }
        });
  }

  private void resume(KeycloakSession session, RealmModel realm) {
    session.getContext().setRealm(realm);
    for (ComponentModel model : components(realm).toList()) {
      if (!NO_CACHE.equals(model.get(CACHE_POLICY))) {
        // Release 0.3.0 allowed a cache. Keycloak must start even if Holdfast does not answer.
        session.setAttribute(STARTING, true);
        realm.updateComponent(new ComponentModel(model));
      }
      observeDefaults(session, realm, model);
      followAfterCommit(session, model);
    }
  }

  @Override
  public void onCreate(KeycloakSession session, RealmModel realm, ComponentModel model) {
    Users.evict(session, realm);
    observeDefaults(session, realm, model);
    followAfterCommit(session, model);
  }

  @Override
  public void onUpdate(
      KeycloakSession session, RealmModel realm, ComponentModel old, ComponentModel model) {
    onCreate(session, realm, model);
  }

  @Override
  public HoldfastProvider create(KeycloakSession session, ComponentModel model) {
    Datastore.require(session);
    if (!NO_CACHE.equals(model.get(CACHE_POLICY))) {
      throw new ModelException("save the provider " + model.getName() + " to turn its cache off");
    }
    Client client = hold(session.getKeycloakSessionFactory(), model);
    session.enlistForClose(client::release);
    return new HoldfastProvider(
        session, model, client.holdfast(), client.follower().followedUntil());
  }

  /** The realm's enabled components of this provider. */
  static Stream<ComponentModel> components(RealmModel realm) {
    return realm
        .getStorageProviders(UserStorageProvider.class)
        .filter(model -> ID.equals(model.getProviderId()) && model.get("enabled", true));
  }

  /** This needs no client, so it works while Holdfast is away or the settings are wrong. */
  static void observeDefaults(KeycloakSession session, RealmModel realm, ComponentModel model) {
    var offline = new HoldfastProvider(session, model, null, Instant.EPOCH);
    new Defaults(new Rows(offline, realm)).observe();
  }

  private void followAfterCommit(KeycloakSession session, ComponentModel model) {
    session
        .getTransactionManager()
        .enlistAfterCompletion(
            new AbstractKeycloakTransaction() {
              @Override
              protected void commitImpl() {
                try {
                  hold(session.getKeycloakSessionFactory(), model).release();
                } catch (IllegalArgumentException invalid) {
                  System.getLogger(HoldfastProviderFactory.class.getName())
                      .log(
                          Level.ERROR,
                          "the provider " + model.getName() + " cannot start",
                          invalid);
                }
              }

              @Override
              protected void rollbackImpl() {
                // Nothing has started.
              }
            });
  }

  private Client hold(KeycloakSessionFactory sessions, ComponentModel model) {
    Map<String, String> variables = variables(model);
    Client client =
        clients.compute(
            model.getId(),
            (id, old) -> {
              if (old != null && old.variables().equals(variables)) {
                return old.hold();
              }
              Holdfast holdfast = connect(variables);
              if (old != null) {
                old.retire();
              }
              Pool.check(clients.size() + (old == null ? 1 : 0));
              var follower = new Follower(sessions, new ComponentModel(model), holdfast);
              return new Client(variables, holdfast, follower, new AtomicInteger(1)).hold();
            });
    client.follower().start();
    return client;
  }

  @Override
  public void preRemove(KeycloakSession session, RealmModel realm, ComponentModel model) {
    Client client = clients.remove(model.getId());
    if (client != null) {
      client.retire();
    }
  }

  @Override
  public void close() {
    clients.values().forEach(Client::retire);
  }

  private static Holdfast connect(Map<String, String> variables) {
    return Settings.from(variables).caller("keycloak").connect();
  }

  static Map<String, String> variables(ComponentModel model) {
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
