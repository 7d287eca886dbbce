package dev.holdfast.kafka;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertLinesMatch;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import dev.holdfast.Accounts;
import dev.holdfast.Holdfast;
import dev.holdfast.testing.Cluster;
import dev.holdfast.testing.Processes;
import dev.holdfast.v1.GetErasureReceiptRequest;
import dev.holdfast.v1.GetErasureReceiptResponse;
import dev.holdfast.v1.PrivacyServiceGrpc;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.IntStream;
import java.util.stream.LongStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.CleanupMode;
import org.junit.jupiter.api.io.TempDir;

class KafkaIT {
  private static final int ACCOUNTS = 200;

  /** The revisions of each account's changes, in the order in which a consumer saw them. */
  private final Map<String, List<Long>> revisions = new HashMap<>();

  /** The revision in the last record of each account. Null after a tombstone. */
  private final Map<String, Long> current = new HashMap<>();

  @TempDir(cleanup = CleanupMode.ON_SUCCESS)
  static Path directory;

  private static Processes processes;
  private static Cluster cluster;
  private static Kafka kafka;
  private static Holdfast holdfast;

  @BeforeAll
  static void start() throws Exception {
    processes = new Processes(directory);
    cluster = new Cluster(processes, 3, Cluster.With.ROOT_KEY);
    kafka = new Kafka(processes, cluster);
    holdfast = cluster.settings().connect();
  }

  @AfterAll
  static void stop() {
    processes.close();
    if (holdfast != null) {
      holdfast.close();
    }
  }

  @Test
  void eachChangeArrivesOnceWhileWorkerAndLeaderAreKilled() throws Exception {
    Accounts accounts = holdfast.accounts();
    IntStream.range(0, ACCOUNTS)
        .mapToObj(at -> accounts.createAsync("a" + at, draft -> draft.email(at + "@example.com")))
        .toList()
        .forEach(CompletableFuture::join);
    kafka.runPage("holdfast.json");
    try (var copies = kafka.consumer("holdfast.accounts")) {
      Processes.await("the snapshot", () -> read(copies) && current.size() == ACCOUNTS);

      AtomicBoolean enough = new AtomicBoolean();
      var writer =
          CompletableFuture.runAsync(
              () -> {
                for (long count = 0; !enough.get(); count++) {
                  long value = count;
                  accounts.update("a" + count % ACCOUNTS, draft -> draft.set("count", value));
                }
              },
              work -> new Thread(work).start());
      try (var changes = kafka.consumer("holdfast.changes")) {
        awaitMore(changes);
        cluster.start(cluster.killLeader());
        awaitMore(changes);
        Processes.kill(kafka.worker);
        cluster.start(cluster.killLeader());

        // While the worker is away, a receipt has to wait for it.
        accounts.create("erased", draft -> draft.email("erased@example.com"));
        cluster.command("account", "purge", "erased", "--actor", "test", "--reason", "asked");
        assertEquals(List.of("kafka"), receipt(holdfast).getPendingConsumersList());
        kafka.startWorker();
        Processes.await("the purge", () -> read(changes) && revisions.containsKey("erased"));
        awaitMore(changes);
        enough.set(true);
        writer.join();

        Map<String, Long> exported = export(cluster, directory);
        Processes.await(
            "the last change",
            () ->
                read(changes)
                    && exported.keySet().stream()
                        .allMatch(
                            id ->
                                exported.get(id) == 1
                                    || revisions.get(id).contains(exported.get(id))));
        exported.forEach(
            (id, last) ->
                assertEquals(
                    LongStream.rangeClosed(2, last).boxed().toList(),
                    revisions.getOrDefault(id, List.of()),
                    id));
        assertEquals(List.of(1L, 2L), revisions.get("erased"));
        System.out.println(
            "changes that arrived exactly once: "
                + revisions.values().stream().mapToInt(List::size).sum());

        exported.put("erased", null);
        Processes.await("the last account", () -> read(copies) && current.equals(exported));
        Processes.await(
            "the acknowledgement",
            () -> receipt(holdfast).getAcknowledgedConsumersList().contains("kafka"));

        current.clear();
        kafka.runPage("offsets");
        Processes.await("a new snapshot", () -> read(copies) && current.equals(exported));
        assertTrue(current.containsKey("erased"));
        assertNull(current.get("erased"));
      } finally {
        enough.set(true);
      }
    }
  }

  @Test
  void aNewPrefixGetsASnapshotAndTheReceiptWaitsForTheOldTopics() throws Exception {
    Holdfast shop = realm("shop");
    shop.accounts()
        .create(
            "large",
            draft ->
                IntStream.range(0, 13).forEach(at -> draft.set("note" + at, "\1".repeat(15_000))));
    for (String prefix : List.of("before", "after")) {
      copy("shop", prefix, Map.of("erased", 1L, "large", 1L));
    }
    cluster.command("account", "purge", "erased", "--reason", "asked", "--realm", "shop");
    Processes.await("the acknowledgement", () -> receipt(shop).getAcknowledgedConsumersCount() > 0);
    assertLinesMatch(List.of("kafka-after-.*"), receipt(shop).getAcknowledgedConsumersList());
    assertLinesMatch(List.of("kafka-before-.*"), receipt(shop).getPendingConsumersList());
  }

  @Test
  void aDeletedRealmLeavesTombstonesAndEndsTheTask() throws Exception {
    realm("closed");
    copy("closed", "closed", Map.of("erased", 1L));
    cluster.command("realm", "delete", "closed", "--confirm", "closed", "--grace", "0s");
    Processes.await(
        "the end", () -> kafka.get("/connectors/closed/status").at("/tasks/0").has("trace"));
    String status = kafka.get("/connectors/closed/status").toString();
    assertTrue(status.contains("closed.accounts has only tombstones"), status);
    try (var copies = kafka.consumer("closed.accounts")) {
      Processes.await("the tombstone", () -> read(copies) && current.get("erased") == null);
    }
  }

  @Test
  void loginEventsArriveOnTheirOwnTopic() throws Exception {
    Holdfast site = realm("site");
    cluster.command("realm update --login-events true --realm site".split(" "));
    cluster.command(
        "collection set web --sessions --default-ttl 1h --session-events true --realm site"
            .split(" "));
    kafka.save(
        "site", Map.of(Options.REALM, "site", Options.PREFIX, "site", Options.LOGINS, "true"));
    try (var copies = kafka.consumer("site.accounts")) {
      Processes.await("the snapshot", () -> read(copies) && current.containsKey("erased"));
    }

    var login = site.logins().findById("erased").orElseThrow();
    var sessions = site.sessions("web");
    site.logins().failed(login, "password");
    sessions.end(sessions.begin(login, "sso", "{}").token().text());
    sessions.begin(login, "sso", "{}");
    sessions.endEverywhere("erased");

    List<JsonNode> events = new ArrayList<>();
    try (var logins = kafka.consumer("site.logins")) {
      Processes.await(
          "the login events",
          () -> {
            for (var record : logins.poll(Duration.ofMillis(200))) {
              assertEquals("erased", record.key());
              events.add(Kafka.JSON.readTree(record.value()));
            }
            return events.size() >= 5;
          });
    }
    assertEquals(
        List.of("LOGIN_FAILED", "LOGGED_IN", "SESSION_ENDED", "LOGGED_IN", "SESSIONS_ENDED"),
        events.stream().map(one -> one.get("kind").asText().replace("CHANGE_KIND_", "")).toList());
    assertEquals(5, events.stream().map(one -> one.at("/login/event_id")).distinct().count());
    assertEquals("password", events.get(0).at("/login/method").asText());
    assertEquals("SESSION_END_CAUSE_LOGOUT", events.get(2).at("/login/cause").asText());
  }

  @Test
  void wrongSettingsAreRefusedOnSaving() throws Exception {
    for (var wrong :
        Map.of(Options.REALM, "dflt", Options.ENDPOINTS, "127.0.0.1:" + Processes.freePort())
            .entrySet()) {
      String answer = kafka.configure("wrong", Map.ofEntries(wrong));
      assertTrue(answer.contains(":400") && answer.contains(wrong.getKey() + ": "), answer);
    }
  }

  /** A new realm with the account "erased". */
  private static Holdfast realm(String name) throws Exception {
    cluster.command("realm", "create", name);
    holdfast.inRealm(name).accounts().create("erased", draft -> draft.email("erased@example.com"));
    return holdfast.inRealm(name);
  }

  /** Points the realm's connector at a prefix, and waits for these revisions there. */
  private void copy(String realm, String prefix, Map<String, Long> expected) throws Exception {
    kafka.save(
        realm,
        Map.of(Options.REALM, realm, Options.PREFIX, prefix, Options.ACKNOWLEDGE_MS, "1000"));
    current.clear();
    try (var copies = kafka.consumer(prefix + ".accounts")) {
      Processes.await("the snapshot", () -> read(copies) && current.equals(expected));
    }
  }

  private void awaitMore(KafkaConsumer<String, String> changes) throws Exception {
    int wanted = 100 + revisions.values().stream().mapToInt(List::size).sum();
    Processes.await(
        "more changes",
        () -> read(changes) && revisions.values().stream().mapToInt(List::size).sum() >= wanted);
  }

  private boolean read(KafkaConsumer<String, String> consumer) throws Exception {
    for (var record : consumer.poll(Duration.ofMillis(200))) {
      Long revision = null;
      if (record.value() != null) {
        revision = Kafka.JSON.readTree(record.value()).get("revision").asLong();
      }
      if (record.topic().endsWith("changes")) {
        revisions.computeIfAbsent(record.key(), id -> new ArrayList<>()).add(revision);
      } else {
        current.put(record.key(), revision);
      }
    }
    return true;
  }

  private static Map<String, Long> export(Cluster cluster, Path directory) throws Exception {
    cluster.command("export", "export.jsonl");
    Map<String, Long> exported = new HashMap<>();
    for (String line : Files.readAllLines(directory.resolve("export.jsonl"))) {
      JsonNode account = Kafka.JSON.readTree(line);
      exported.put(account.get("account_id").asText(), account.get("revision").asLong());
    }
    assertEquals(ACCOUNTS, exported.size());
    return exported;
  }

  private static GetErasureReceiptResponse receipt(Holdfast holdfast) {
    return holdfast.call(
        PrivacyServiceGrpc.getGetErasureReceiptMethod(),
        GetErasureReceiptRequest.newBuilder().setName(holdfast.accountName("erased")).build());
  }
}
