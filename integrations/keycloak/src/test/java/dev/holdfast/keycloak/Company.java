package dev.holdfast.keycloak;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.holdfast.Holdfast;
import dev.holdfast.Settings;
import dev.holdfast.junit.TestNode;
import dev.holdfast.testing.Processes;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.UUID;

/**
 * A node with scheduled backups, and all that logs people in to it: a library, a Spring application
 * and a realm of Keycloak.
 */
final class Company implements AutoCloseable {
  /** The collection of the library's sessions. */
  static final String SESSIONS = "devices";

  /** A collection of tokens, which are no sessions. */
  static final String TOKENS = "api_tokens";

  final Realm realm;
  final Map<String, String> variables;
  Holdfast holdfast;

  private final Processes processes;
  private final String client = freeAddress();
  private final String admin = freeAddress();
  private final String shop = freeAddress();
  private Process application;
  private Process node;

  Company(Path directory) throws Exception {
    processes = new Processes(directory);
    Files.createDirectory(directory.resolve("place"));
    Path key = Files.writeString(directory.resolve("backup.key"), "ab".repeat(32));
    variables =
        Map.of(
            "HOLDFAST_ENDPOINTS",
            client,
            "HOLDFAST_ADMIN_ENDPOINTS",
            admin,
            "HOLDFAST_BACKUP_KEY_FILE",
            key.toString(),
            "HOLDFAST_TIMEOUT",
            "2m");
    serve(configure(true));
    run("holdfast collection set " + SESSIONS + " --sessions --default-ttl 30m");
    run("holdfast collection set " + TOKENS + " --unique-keys true --tokens true");
    run(Processes.block(Path.of("../../docs/spring.md"), "sh", "collection set"));
    // The cluster keeps no log from before its own first backup.
    Processes.await(
        "a backup", () -> run("holdfast backup list place --output json").contains("rows_digest"));
    startApplication();

    realm = new Realm(Keycloak.shared(), "company", "company");
    realm.create(List.of());
    ObjectNode component = realm.keycloak().component("company", "keycloak");
    ObjectNode settings = component.putObject("config");
    settings.putArray("endpoints").add(client);
    settings.putArray("timeout").add("60s");
    realm.admin("POST", "/components", component);
  }

  /** The home page of the Spring application. */
  String shop() {
    return "http://" + shop + "/";
  }

  /** Runs commands that have to succeed, and returns their output. */
  String run(String script) throws Exception {
    String program = "holdfast() { command '" + TestNode.program() + "' \"$@\"; }\n";
    return processes.run(variables, List.of("bash", "-eo", "pipefail", "-c", program + script));
  }

  /** Replaces the cluster with its backups, as docs/backups.md says. Returns what that printed. */
  String restore() throws Exception {
    node.destroy();
    assertEquals(0, node.waitFor());
    Processes.kill(application);
    holdfast.close();
    String id = configure(false);
    String said = run("holdfast backup restore place --replace --config " + id + ".toml");
    serve(id);
    startApplication();
    JsonNode component = realm.admin("GET", "/components/company", "");
    component.withObject("/config").putArray("cluster").add(id);
    realm.admin("PUT", "/components/company", component);
    return said;
  }

  @Override
  public void close() {
    holdfast.close();
    processes.close();
  }

  /** Writes the file ID.toml for the only node of a new cluster, and returns the ID. */
  private String configure(boolean isFounder) throws Exception {
    String id = UUID.randomUUID().toString();
    String ports =
        "client = '%s', admin = '%s', peer = '%s'".formatted(client, admin, freeAddress());
    Files.writeString(
        processes.directory().resolve(id + ".toml"),
        """
        node = { id = 1, data_dir = '%1$s', host = '127.0.0.1' }
        cluster = { id = '%1$s'%2$s }
        listen = { %3$s, metrics = '%4$s' }
        limits = { memory_budget_mib = 512 }
        disk = { ballast_mib = 0 }
        backup = { place = '%5$s/place', key_file = '%5$s/backup.key', log_interval_seconds = 1 }
        """
            .formatted(
                id,
                isFounder ? ", initial_members = [{ id = 1, " + ports + " }]" : "",
                ports,
                freeAddress(),
                processes.directory()));
    return id;
  }

  private void serve(String id) throws Exception {
    var command = List.of(TestNode.program(), "serve", "--config", id + ".toml");
    node = processes.start("node", Map.of(), command);
    holdfast = Settings.from(variables).connect();
    Processes.await("the node", () -> !node.isAlive() || holdfast.accounts().get("any").isEmpty());
    assertTrue(node.isAlive(), log("node"));
  }

  private void startApplication() throws Exception {
    application =
        processes.start(
            "spring",
            Map.of(),
            Processes.java(
                System.getProperty("java.class.path"),
                Shop.class.getName(),
                "--server.address=127.0.0.1",
                "--server.port=" + shop.split(":")[1],
                "--holdfast.endpoints=" + client,
                "--holdfast.timeout=1m"));
    Processes.await(
        "Spring", () -> !application.isAlive() || new Visit().status(shop() + "login") == 200);
    assertTrue(application.isAlive(), log("spring"));
  }

  private String log(String name) throws Exception {
    return Files.readString(processes.directory().resolve(name + ".log"));
  }

  private static String freeAddress() throws Exception {
    return "127.0.0.1:" + Processes.freePort();
  }
}
