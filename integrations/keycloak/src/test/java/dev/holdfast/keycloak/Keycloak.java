package dev.holdfast.keycloak;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.holdfast.Holdfast;
import dev.holdfast.junit.TestNode;
import dev.holdfast.testing.Cluster;
import dev.holdfast.testing.Processes;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * The real Keycloak on three nodes with TLS and roles. Most tests share one, which ends with the
 * JVM.
 */
final class Keycloak {
  static final ObjectMapper JSON = new ObjectMapper();
  static final String FORM = "application/x-www-form-urlencoded";
  private static final HttpClient HTTP =
      HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
  private static Keycloak shared;
  private static boolean wasStarted;

  final Path directory;

  /** Keycloak and Chromium would otherwise look for the machine's message bus. */
  final String noBus;

  final Mailbox mailbox = new Mailbox();
  final Cluster cluster;
  final Holdfast holdfast;
  private final Processes processes;
  private String adminToken;
  private String sharedDatabase;

  /** Keycloak's embedded database. */
  private final String database;

  /** The first server. With a pair, the pages of both link to it. */
  final String address;

  /** The second server of a pair, or else the only one. */
  final String otherAddress;

  private Keycloak(String folder, boolean isPair) throws Exception {
    directory = Path.of("target", folder).toAbsolutePath();
    noBus = "unix:path=" + directory.resolve("no-bus");
    database = "jdbc:h2:file:" + directory + "/database";
    assertEquals(0, new ProcessBuilder("rm", "-rf", directory.toString()).start().waitFor());
    processes = new Processes(Files.createDirectory(directory));
    processes.run(Map.of(), List.of("cp", "-R", System.getProperty("keycloak.home") + "/.", "."));
    Files.copy(Path.of(System.getProperty("provider.jar")), directory.resolve("providers/hf.jar"));
    address = "http://127.0.0.1:" + Processes.freePort();
    otherAddress = isPair ? "http://127.0.0.1:" + Processes.freePort() : address;
    String url = isPair ? startDatabase() : database;
    Process server = start(address, url);
    cluster = Cluster.trusting("issuer = '" + address + "/realms/master'", processes, 3);
    holdfast = cluster.settings().connect();
    for (String name : List.of("keycloak", "login.internal", "reader.internal")) {
      cluster.command("cert", "create-client", name);
    }
    cluster.command(
        "access",
        "set",
        "ops.internal=operator",
        "keycloak=login,pipeline",
        "login.internal=login",
        "reader.internal=reader",
        "*=");
    Processes.await("Keycloak", () -> !server.isAlive() || logIn());
    assertTrue(server.isAlive(), log());
    // The administrator's token and its session must outlast all tests on a busy machine.
    admin("PUT", "/master", Map.of("accessTokenLifespan", 14_400, "ssoSessionIdleTimeout", 14_400));
    logIn();
    if (isPair) {
      Process second = start(otherAddress, url);
      String page = otherAddress + "/realms/master";
      Processes.await(
          "the second server",
          () -> !second.isAlive() || send("GET", page, "", "Accept", "*/*").statusCode() == 200);
      assertTrue(second.isAlive(), log());
    }
  }

  /** Two servers that form a cluster, with one database and small pools of connections. */
  static Keycloak pair() throws Exception {
    return new Keycloak("pair", true);
  }

  /** Ends a pair. */
  void stop() {
    holdfast.close();
    processes.close();
  }

  private Process start(String own, String databaseUrl) throws IOException {
    List<String> jvm = new ArrayList<>(Processes.SMALL_JVM);
    List<String> command =
        new ArrayList<>(
            List.of(
                directory.resolve("bin/kc.sh").toString(),
                "start-dev",
                "--db-url=" + databaseUrl + ";NON_KEYWORDS=VALUE;WRITE_DELAY=0",
                "--db-username=sa",
                "--db-password=test",
                "--spi-theme--cache-themes=true",
                "--spi-theme--cache-templates=true",
                "--spi-theme--static-max-age=3600",
                "--spi-x509cert-lookup--provider=rfc9440",
                "--http-host=127.0.0.1",
                "--http-port=" + URI.create(own).getPort()));
    if (address.equals(otherAddress)) {
      command.add("--cache=local");
    } else {
      int port = Processes.freePort();
      jvm.add("-Djgroups.fd.port-offset=" + (Processes.freePort() - port));
      command.addAll(
          List.of(
              "--cache=ispn",
              "--cache-embedded-network-bind-address=127.0.0.1",
              "--cache-embedded-network-bind-port=" + port,
              "--hostname=" + address,
              "--db-pool-max-size=30",
              "--http-pool-max-threads=50"));
    }
    return processes.start(
        "keycloak",
        Map.of(
            "DBUS_SYSTEM_BUS_ADDRESS",
            noBus,
            "JAVA_OPTS",
            String.join(" ", jvm),
            "KC_BOOTSTRAP_ADMIN_USERNAME",
            "admin",
            "KC_BOOTSTRAP_ADMIN_PASSWORD",
            "admin"),
        command);
  }

  /** Returns the URL of a database that two servers can share. */
  private String startDatabase() throws Exception {
    String port = Integer.toString(Processes.freePort());
    processes.start(
        "database",
        Map.of(),
        Processes.java(
            "lib/lib/main/*",
            "-Dh2.bindAddress=127.0.0.1",
            "org.h2.tools.Server",
            "-tcp",
            "-tcpPort",
            port,
            "-ifNotExists",
            "-baseDir",
            directory.toString()));
    Processes.await(
        "the database",
        () -> Files.readString(directory.resolve("database.log")).contains("server running"));
    sharedDatabase = "jdbc:h2:tcp://127.0.0.1:" + port + "/./database";
    return sharedDatabase;
  }

  static synchronized Keycloak shared() throws Exception {
    if (!wasStarted) {
      wasStarted = true;
      shared = new Keycloak("servers", false);
    }
    assertNotNull(shared, "Keycloak did not start for an earlier test");
    return shared;
  }

  static String json(Object value) {
    return value instanceof String text ? text : JSON.valueToTree(value).toString();
  }

  static HttpResponse<String> send(String method, String url, String body, String... headers)
      throws Exception {
    return HTTP.send(
        HttpRequest.newBuilder(URI.create(url))
            .headers(headers)
            .timeout(Duration.ofMinutes(3))
            .method(method, HttpRequest.BodyPublishers.ofString(body))
            .build(),
        HttpResponse.BodyHandlers.ofString());
  }

  /** Calls the admin API. A refusal is an IllegalStateException with the status and the answer. */
  JsonNode admin(String method, String path, Object body) throws Exception {
    var response =
        send(
            method,
            address + "/admin/realms" + path,
            json(body),
            "Content-Type",
            "application/json",
            "Authorization",
            "Bearer " + adminToken);
    if (response.statusCode() >= 300) {
      throw new IllegalStateException(response.statusCode() + " " + response.body());
    }
    return JSON.readTree(response.body());
  }

  /** The answer to a call that must fail as a bad request. */
  String refusal(String method, String path, Object body) {
    String answer =
        assertThrows(IllegalStateException.class, () -> admin(method, path, body)).getMessage();
    assertTrue(answer.startsWith("400"), answer);
    return answer;
  }

  HttpResponse<String> token(String realm, String form) throws Exception {
    return token(address, realm, form);
  }

  static HttpResponse<String> token(String server, String realm, String form) throws Exception {
    return send(
        "POST",
        server + "/realms/" + realm + "/protocol/openid-connect/token",
        form,
        "Content-Type",
        FORM);
  }

  /** The provider's component for a realm of Holdfast, with the certificate of this caller. */
  ObjectNode component(String realm, String caller) {
    ObjectNode component =
        JSON.createObjectNode()
            .put("id", realm)
            .put("name", realm)
            .put("providerId", "holdfast")
            .put("providerType", "org.keycloak.storage.UserStorageProvider");
    ObjectNode config = component.putObject("config");
    Map.of(
            "endpoints",
            cluster.endpoints(),
            "realm",
            realm,
            "timeout",
            "60s",
            "attributes",
            "seats,news,tags",
            "tls_ca",
            directory + "/ca.pem",
            "tls_cert",
            directory + "/" + caller + ".pem",
            "tls_key",
            directory + "/" + caller + ".key")
        .forEach((name, value) -> config.putArray(name).add(value));
    return component;
  }

  /** The commands of docs/keycloak.md that contain this text. */
  static String page(String text) throws Exception {
    return Processes.block(Path.of("../../docs/keycloak.md"), "bash", text);
  }

  void runPage(String text) throws Exception {
    run(page(text));
  }

  /** Runs commands of a page, with this cluster and its files in place of the examples. */
  void run(String script) throws Exception {
    run(cluster.variables(), script);
  }

  /** The same, where {@code holdfast} calls the cluster of these variables. */
  void run(Map<String, String> target, String script) throws Exception {
    Map<String, String> variables = new HashMap<>(target);
    variables.putAll(
        Map.of(
            "KC_OPTS",
            String.join(" ", Processes.SMALL_JVM),
            "SERVER",
            address,
            "PROGRAM",
            TestNode.program()));
    String tools =
        """
        kcadm.sh() { bin/kcadm.sh "$@" --config kcadm.json; }
        holdfast() { command "$PROGRAM" "$@"; }
        [ -e kcadm.json ] ||
          kcadm.sh config credentials --realm master --user admin --password admin --server $SERVER
        """;
    processes.run(
        variables,
        List.of(
            "bash",
            "-eo",
            "pipefail",
            "-c",
            tools
                + script
                    .replace("127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103", cluster.endpoints())
                    .replace("/etc/holdfast", directory.toString())));
  }

  /** Counts a user's attributes and links in a copy of the database. No API shows orphaned rows. */
  int rowsOf(String userId) throws Exception {
    processes.run(Map.of(), List.of("cp", "database.mv.db", "database-copy.mv.db"));
    String query =
        "select count(*) from (select user_id from fed_user_attribute"
            + " union all select user_id from broker_link) where user_id = '"
            + userId
            + "'";
    return Integer.parseInt(sql(database + "-copy", query).lines().toList().get(1));
  }

  /** Runs a statement in the database of a pair. A single server locks its database. */
  void execute(String statement) throws Exception {
    sql(sharedDatabase, statement);
  }

  private String sql(String url, String statement) throws Exception {
    return processes.run(
        Map.of(),
        Processes.java(
            "lib/lib/main/*",
            "org.h2.tools.Shell",
            "-url",
            url,
            "-user",
            "sa",
            "-password",
            "test",
            "-sql",
            statement));
  }

  String log() throws IOException {
    return Files.readString(directory.resolve("keycloak.log"));
  }

  void assertNoSecretIsLogged() throws IOException {
    for (String secret :
        List.of("correct horse", People.PASSWORD, People.SECRET, "$argon2", "$pbkdf2")) {
      assertFalse(log().contains(secret), secret);
    }
  }

  private boolean logIn() throws Exception {
    adminToken =
        JSON.readTree(
                token(
                        "master",
                        "grant_type=password&client_id=admin-cli&username=admin&password=admin")
                    .body())
            .path("access_token")
            .asText();
    return !adminToken.isEmpty();
  }
}
