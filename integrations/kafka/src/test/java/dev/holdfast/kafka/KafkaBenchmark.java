package dev.holdfast.kafka;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.Holdfast;
import dev.holdfast.testing.Cluster;
import dev.holdfast.testing.Processes;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/**
 * Measures how fast the connector catches up, with one node, a real broker and a real worker. Each
 * round pauses the connector, creates accounts, and resumes it. The clock stops when a consumer has
 * read the last committed change. It runs only if it is named.
 */
class KafkaBenchmark {
  private static final int CHANGES = Integer.getInteger("changes", 100_000);
  private static final int ROUNDS = Integer.getInteger("rounds", 3);
  private static final int WRITES_AT_ONCE = 2_000;
  private static final int PAYLOAD_BYTES = 256;
  private static final String CONNECTOR = "/connectors/holdfast";

  @Test
  void measure(@TempDir Path directory) throws Exception {
    try (Processes processes = new Processes(directory)) {
      Cluster cluster = new Cluster(processes, 1, Cluster.With.ROOT_KEY);
      // The worker gets the optimizing compiler, which the JVMs of tests lack.
      Kafka kafka = new Kafka(processes, cluster, "-XX:TieredStopAtLevel=4");
      kafka.runPage("holdfast.json");
      // Accounts that exist before the feed has begun would come as a snapshot.
      try (var positions = kafka.consumer("holdfast.position")) {
        Processes.await("the feed", () -> !positions.poll(Duration.ofSeconds(1)).isEmpty());
      }
      try (Holdfast holdfast = cluster.settings().connect()) {
        create(holdfast, "first", 1);
        try (var changes = kafka.consumer("holdfast.changes")) {
          read(changes, 1);
          System.out.println(
              "| round | writes per second | changes per second | worker's CPU, us"
                  + " | broker's CPU, us | node's CPU, us |");
          for (int round = 0; round <= ROUNDS; round++) {
            round(round, holdfast, kafka, cluster.nodes().get(0), changes);
          }
        }
      }
    }
  }

  private static void round(
      int round, Holdfast holdfast, Kafka kafka, Process node, KafkaConsumer<?, ?> changes)
      throws Exception {
    kafka.shell("curl --fail -X PUT http://127.0.0.1:8083" + CONNECTOR + "/pause");
    Processes.await(
        "the pause",
        () -> kafka.get(CONNECTOR + "/status").at("/tasks/0/state").asText().equals("PAUSED"));
    long beginNs = System.nanoTime();
    create(holdfast, "r" + round, CHANGES);
    double writeRate = CHANGES * 1e9 / (System.nanoTime() - beginNs);

    List<Process> servers = List.of(kafka.worker, kafka.brokerProcess, node);
    long[] before = cpuNs(servers.stream());
    beginNs = System.nanoTime();
    kafka.shell("curl --fail -X PUT http://127.0.0.1:8083" + CONNECTOR + "/resume");
    read(changes, CHANGES);
    double rate = CHANGES * 1e9 / (System.nanoTime() - beginNs);
    long[] after = cpuNs(servers.stream());
    System.out.printf("| %s | %.0f | %.0f |", round == 0 ? "warm-up" : round, writeRate, rate);
    for (int at = 0; at < after.length; at++) {
      System.out.printf(" %.1f |", (after[at] - before[at]) / 1e3 / CHANGES);
    }
    System.out.println();
  }

  private static long[] cpuNs(Stream<Process> servers) {
    return servers.mapToLong(one -> Processes.cpuNs(List.of(one.toHandle()))).toArray();
  }

  private static void create(Holdfast holdfast, String prefix, int count) {
    for (int first = 0; first < count; first += WRITES_AT_ONCE) {
      IntStream.range(first, Math.min(count, first + WRITES_AT_ONCE))
          .mapToObj(at -> prefix + "-" + at)
          .map(
              id ->
                  holdfast
                      .accounts()
                      .createAsync(
                          id,
                          draft ->
                              draft
                                  .email(id + "@example.com")
                                  .set("payload", new byte[PAYLOAD_BYTES])))
          .toList()
          .forEach(CompletableFuture::join);
    }
  }

  private static void read(KafkaConsumer<?, ?> changes, int count) {
    long deadlineNs = System.nanoTime() + Duration.ofMinutes(8).toNanos();
    int seen = 0;
    while (seen < count) {
      assertTrue(System.nanoTime() - deadlineNs < 0, "only " + seen + " changes have arrived");
      seen += changes.poll(Duration.ofSeconds(1)).count();
    }
    assertEquals(count, seen);
  }
}
