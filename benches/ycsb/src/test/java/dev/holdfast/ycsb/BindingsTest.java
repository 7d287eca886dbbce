package dev.holdfast.ycsb;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import dev.holdfast.Holdfast;
import dev.holdfast.junit.TestNode;
import dev.holdfast.testing.Processes;
import dev.holdfast.v1.Account;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Runs YCSB's own program against real servers. */
class BindingsTest {
  private static final Pattern COUNT = Pattern.compile("\\[(\\w+)], Return=(\\w+), (\\d+)");

  /** With {@code dataintegrity}, YCSB verifies each value that it reads. */
  private static final String COMMAND =
      "site.ycsb.Client -threads 4"
          + " -p workload=site.ycsb.workloads.CoreWorkload -p dataintegrity=true"
          + " -p recordcount=20 -p operationcount=100"
          + " -p readproportion=0 -p updateproportion=0 -p readmodifywriteproportion=1 ";

  @Test
  void holdfastReturnsWhatYcsbWroteAndReportsFailures(@TempDir Path directory) throws Exception {
    try (TestNode node = new TestNode();
        Processes processes = new Processes(directory);
        Holdfast holdfast = node.settings().connect()) {
      assertEquals(
          Map.of("READ NOT_FOUND", 100, "VERIFY ERROR", 100, "UPDATE ACCOUNT_NOT_FOUND", 100),
          ycsb(processes, node, "-t"));
      assertEquals(Map.of("INSERT OK", 20), ycsb(processes, node, "-load"));
      assertEquals(
          Map.of("READ OK", 100, "VERIFY OK", 100, "UPDATE OK", 100), ycsb(processes, node, "-t"));

      List<Account> records = holdfast.accounts().list().toList();
      records.forEach(record -> assertEquals(10, record.getAttributesCount()));
      assertEquals(20 + 100, records.stream().mapToLong(Account::getRevision).sum());
    }
  }

  @Test
  void postgresReturnsWhatYcsbWrote(@TempDir Path directory) throws Exception {
    String withServer = "/usr/bin/pg_virtualenv";
    assumeTrue(Files.exists(Path.of(withServer)), "this test needs Debian's PostgreSQL");
    String script =
        """
        url="jdbc:postgresql://localhost:$PGPORT/postgres?user=$PGUSER&password=$PGPASSWORD"
        for phase in -load -t; do "$@" -p "db.url=$url" $phase; done
        """;
    List<String> command = new ArrayList<>(List.of(withServer, "-t", "sh", "-ec", script, "sh"));
    command.addAll(java("-db dev.holdfast.ycsb.PostgresBinding"));
    try (Processes processes = new Processes(directory)) {
      assertEquals(
          Map.of("INSERT OK", 20, "READ OK", 100, "VERIFY OK", 100, "UPDATE OK", 100),
          counts(processes.run(Map.of("PGPORT", String.valueOf(Processes.freePort())), command)));
    }
  }

  private static Map<String, Integer> ycsb(Processes processes, TestNode node, String phase)
      throws Exception {
    return counts(
        processes.run(
            Map.of("HOLDFAST_ENDPOINTS", node.endpoint(), "HOLDFAST_TIMEOUT", "1m"),
            java("-db dev.holdfast.ycsb.HoldfastBinding -p table=default " + phase)));
  }

  private static List<String> java(String options) {
    return Processes.java(System.getProperty("java.class.path"), (COMMAND + options).split(" "));
  }

  /** How often each operation has ended with each status. */
  private static Map<String, Integer> counts(String report) {
    Map<String, Integer> counts =
        COUNT
            .matcher(report)
            .results()
            .collect(
                Collectors.toMap(
                    line -> line.group(1) + " " + line.group(2),
                    line -> Integer.valueOf(line.group(3))));
    assertNotEquals(Map.of(), counts, report);
    return counts;
  }
}
