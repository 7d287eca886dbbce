package dev.holdfast.keycloak;

import static dev.holdfast.keycloak.People.PASSWORD;
import static dev.holdfast.keycloak.People.user;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.holdfast.Holdfast;
import dev.holdfast.passwords.Hashing;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Stream;

/**
 * A realm of Keycloak and the ways into it, through one server. {@code store} is its realm in
 * Holdfast, or null.
 */
record Realm(Keycloak keycloak, String name, String store, String server) {
  Realm(Keycloak keycloak, String name, String store) {
    this(keycloak, name, store, keycloak.address);
  }

  /** Creates the realm once. The realm "social" is the identity provider of the others. */
  static Realm of(String name, boolean hasProvider) throws Exception {
    Realm realm = new Realm(Keycloak.shared(), name, hasProvider ? name : null);
    if (!realm
        .keycloak
        .admin("GET", "?briefRepresentation=true", "")
        .findValuesAsText("realm")
        .contains(name)) {
      realm.create(List.of());
      if (hasProvider) {
        realm.keycloak.cluster.command("realm", "create", name);
        realm.command("realm", "update", "--login-failures-max", "5", "--login-lockout", "1h");
        realm.admin("POST", "/components", realm.keycloak.component(name, "keycloak"));
      }
    }
    return realm;
  }

  /** Creates the realm with these rows in the tables of federated users. */
  void create(List<?> rows) throws Exception {
    keycloak.admin(
        "POST",
        "",
        """
        {"realm": "%1$s", "enabled": true, "registrationAllowed": true,
         "resetPasswordAllowed": true, "federatedUsers": %4$s,
         "passwordPolicy": "hashAlgorithm(pbkdf2-sha256) and hashIterations(10)",
         "smtpServer": {"host": "127.0.0.1", "port": "%3$s", "from": "shop@example.com",
                        "allowutf8": "true"},
         "roles": {"realm": [{"name": "editor"}, {"name": "clerk"}],
                   "client": {"Back-Office": [{"name": "auditor"}]}},
         "groups": [{"name": "staff", "realmRoles": ["clerk"]}],
         "clients": [{"clientId": "Back-Office"},
           {"clientId": "web", "publicClient": true, "directAccessGrantsEnabled": true,
            "redirectUris": ["%2$s/*"]}],
         "identityProviders": [{"alias": "google", "providerId": "oidc", "storeToken": true,
           "trustEmail": true, "config": {"clientId": "web", "clientSecret": "none",
             "clientAuthMethod": "client_secret_post", "disableUserInfo": "true",
             "syncMode": "IMPORT",
             "authorizationUrl": "%2$s/realms/social/protocol/openid-connect/auth",
             "tokenUrl": "%2$s/realms/social/protocol/openid-connect/token"}}]}
        """
            .formatted(name, keycloak.address, keycloak.mailbox.port(), Keycloak.json(rows)));
    String steps = "/authentication/flows/browser/executions";
    for (JsonNode step : admin("GET", steps, "")) {
      if (step.path("providerId").asText().matches("webauthn.*|.*recovery.*")) {
        admin("PUT", steps, ((ObjectNode) step).put("requirement", "ALTERNATIVE"));
      }
    }
    admin(
        "PUT",
        "/users/profile",
        ((ObjectNode) admin("GET", "/users/profile", ""))
            .put("unmanagedAttributePolicy", "ENABLED"));
  }

  JsonNode admin(String method, String path, Object body) throws Exception {
    return keycloak.admin(method, "/" + name + path, body);
  }

  String refusal(String method, String path, Object body) {
    return keycloak.refusal(method, "/" + name + path, body);
  }

  String command(String... arguments) throws Exception {
    return keycloak.cluster.command(
        Stream.concat(Stream.of(arguments), Stream.of("--realm", store)).toArray(String[]::new));
  }

  Holdfast holdfast() {
    return keycloak.holdfast.inRealm(store);
  }

  /** Imports exported users into the realm's store. */
  void load(Map<?, ?>... users) throws Exception {
    if (store == null) {
      admin("POST", "/partialImport", Map.of("ifResourceExists", "FAIL", "users", users));
      return;
    }
    Path file = Files.createTempFile(keycloak.directory, "users", ".json");
    Files.writeString(file, Keycloak.json(Map.of("realm", name, "users", users)));
    command("import", file.toString(), "--from", "keycloak");
  }

  void trustImports() throws Exception {
    if (store != null) {
      JsonNode component = admin("GET", "/components/" + store, "");
      component.withObject("/config").putArray("imported_until").add("now");
      admin("PUT", "/components/" + store, component);
    }
  }

  /** Returns the flow's steps. */
  JsonNode createFlow(String alias, String requirement, String... providers) throws Exception {
    admin(
        "POST",
        "/authentication/flows",
        Map.of("alias", alias, "providerId", "basic-flow", "topLevel", true));
    String path = "/authentication/flows/" + alias + "/executions";
    for (String provider : providers) {
      admin("POST", path + "/execution", Map.of("provider", provider));
    }
    JsonNode steps = admin("GET", path, "");
    for (JsonNode step : steps) {
      admin("PUT", path, ((ObjectNode) step).put("requirement", requirement));
    }
    return steps;
  }

  /** The user's path in the admin API. */
  String path(String user) throws Exception {
    return "/users/"
        + admin("GET", "/users?exact=true&username=" + user, "").get(0).get("id").asText();
  }

  /** Does what the switch "Enabled" of the admin console does. */
  void enable(String... users) throws Exception {
    for (String user : users) {
      admin("PUT", path(user), Map.of("enabled", true));
    }
  }

  List<String> names(String path) throws Exception {
    return admin("GET", path, "").findValuesAsText("username");
  }

  Visit open(String page, String parameters) throws Exception {
    return new Visit().open(address(page, parameters));
  }

  String address(String page, String parameters) {
    return server
        + "/realms/"
        + name
        + "/protocol/openid-connect/"
        + page
        + "?client_id=web&response_type=code&redirect_uri="
        + keycloak.address
        + "/realms/"
        + name
        + parameters;
  }

  Visit form(String user) throws Exception {
    return form(user, PASSWORD, "");
  }

  Visit form(String user, String password, String parameters) throws Exception {
    return open("auth", parameters).submit("username", user, "password", password);
  }

  Visit social(String user) throws Exception {
    return form(user, PASSWORD, "&kc_idp_hint=google");
  }

  /** Creates the person at the identity provider, and returns the links of an export. */
  static List<?> link(String user) throws Exception {
    Realm social = of("social", false);
    social.load(user(user, "id", "social-" + user));
    return List.of(
        Map.of("identityProvider", "google", "userId", "social-" + user, "userName", user));
  }

  /** Uses "Forgot password", and opens the link if one is sent. */
  Visit reset(String typed) throws Exception {
    keycloak.mailbox.links.clear();
    Visit visit = open("forgot-credentials", "").submit("username", typed);
    for (String link : keycloak.mailbox.links.values()) {
      visit.open(link);
    }
    return visit;
  }

  JsonNode tokens(String user, String password) throws Exception {
    return tokens("grant_type=password&username=" + user + "&password=" + password);
  }

  /** The password grant: "in" or "refused". Further parameters may follow the password. */
  String grant(String user, String password) throws Exception {
    return outcome(tokens(user, password));
  }

  String refresh(JsonNode tokens) throws Exception {
    assertTrue(tokens.has("refresh_token"), "Keycloak answered the login with " + tokens);
    return outcome(
        tokens(
            "grant_type=refresh_token&refresh_token=" + tokens.required("refresh_token").asText()));
  }

  /** The roles in an access token, sorted. */
  static String roles(JsonNode tokens) throws Exception {
    assertTrue(tokens.has("access_token"), tokens.toString());
    Set<String> roles = new TreeSet<>();
    Keycloak.JSON
        .readTree(Hashing.decode(tokens.get("access_token").asText().split("\\.")[1]))
        .findValues("roles")
        .forEach(list -> list.forEach(role -> roles.add(role.asText())));
    return String.join(" ", roles);
  }

  private JsonNode tokens(String form) throws Exception {
    var response = Keycloak.token(server, name, "client_id=web&" + form);
    assertTrue(response.statusCode() < 500, response.body());
    return Keycloak.JSON.readTree(response.body());
  }

  private static String outcome(JsonNode tokens) {
    return tokens.has("access_token") ? "in" : "refused";
  }

  @Override
  public String toString() {
    return name;
  }
}
