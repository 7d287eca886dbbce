package dev.holdfast.testing;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.zaxxer.hikari.HikariDataSource;
import dev.holdfast.Holdfast;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.GetAccountRequest;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.sql.DriverManager;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/**
 * Reads random accounts by ID from 256 threads: with the library, with plain gRPC stubs, and with
 * JDBC and a pool from PostgreSQL. Each store has one node, and its data in memory. The three take
 * turns, so that other work on the machine slows them alike. It runs only if it is named.
 */
class ClientBenchmark {
  private static final int CALLERS = 256;
  private static final int ACCOUNTS = 10_000;
  private static final int PAYLOAD_BYTES = 256;
  private static final int POOL_SIZE = 16;
  private static final int READS = Integer.getInteger("reads", 100_000);
  private static final int ROUNDS = Integer.getInteger("rounds", 5);

  /** Returns the length of the account's payload. */
  private interface Read {
    int of(String id) throws Exception;
  }

  private record Way(String name, Process server, Read read) {}

  private final ExecutorService threads = Executors.newFixedThreadPool(CALLERS);

  @Test
  void measure(@TempDir Path directory) throws Exception {
    try (Processes processes = new Processes(directory);
        HikariDataSource pool = new HikariDataSource()) {
      Process postgres = postgres(processes, pool);
      Cluster cluster = new Cluster(processes, 1);
      ManagedChannel channel =
          Grpc.newChannelBuilder(cluster.endpoints(), InsecureChannelCredentials.create()).build();
      var stub = AccountServiceGrpc.newBlockingStub(channel);
      try (Holdfast holdfast = cluster.settings().connect()) {
        OneNodeTest.atOnce(
                ACCOUNTS,
                at ->
                    holdfast
                        .accounts()
                        .createAsync(
                            "a" + at,
                            draft ->
                                draft
                                    .email(at + "@example.com")
                                    .username("user" + at)
                                    .set("payload", new byte[PAYLOAD_BYTES])))
            .forEach(CompletableFuture::join);
        Process node = cluster.nodes().get(0);
        compare(
            List.of(
                new Way("library", node, id -> length(holdfast.accounts().get(id).orElseThrow())),
                new Way(
                    "plain stubs",
                    node,
                    id ->
                        length(
                            stub.withDeadlineAfter(2, TimeUnit.MINUTES)
                                .getAccount(
                                    GetAccountRequest.newBuilder()
                                        .setName(holdfast.accountName(id))
                                        .build())
                                .getAccount())),
                new Way("JDBC", postgres, id -> select(pool, id))));
      } finally {
        channel.shutdownNow();
        threads.shutdownNow();
      }
    }
  }

  private void compare(List<Way> ways) throws Exception {
    System.out.println("| round | way | reads per second | client's CPU, us | server's CPU, us |");
    // The rounds before the first are for the JVM's compiler.
    for (int round = -1; round <= ROUNDS; round++) {
      for (Way way : ways) {
        long clientNs = Processes.cpuNs(List.of(ProcessHandle.current()));
        long serverNs = Processes.cpuNs(family(way.server()));
        long beginNs = System.nanoTime();
        AtomicInteger left = new AtomicInteger(READS);
        Callable<Void> caller =
            () -> {
              while (left.getAndDecrement() > 0) {
                assertEquals(
                    PAYLOAD_BYTES,
                    way.read().of("a" + ThreadLocalRandom.current().nextInt(ACCOUNTS)));
              }
              return null;
            };
        for (var done : threads.invokeAll(Collections.nCopies(CALLERS, caller))) {
          done.get();
        }
        System.out.printf(
            "| %s | %s | %.0f | %.1f | %.1f |%n",
            round < 1 ? "warm-up" : round,
            way.name(),
            READS * 1e9 / (System.nanoTime() - beginNs),
            (Processes.cpuNs(List.of(ProcessHandle.current())) - clientNs) / 1e3 / READS,
            (Processes.cpuNs(family(way.server())) - serverNs) / 1e3 / READS);
      }
    }
  }

  private static List<ProcessHandle> family(Process server) {
    List<ProcessHandle> all = new ArrayList<>(server.descendants().toList());
    all.add(server.toHandle());
    return all;
  }

  private static int length(Account account) {
    return account.getAttributesOrThrow("payload").getBytesValue().size();
  }

  private static int select(HikariDataSource pool, String id) throws Exception {
    try (var connection = pool.getConnection();
        var query =
            connection.prepareStatement(
                "SELECT email, username, version, payload FROM accounts WHERE id = ?")) {
      query.setString(1, id);
      try (var row = query.executeQuery()) {
        row.next();
        return row.getBytes("payload").length;
      }
    }
  }

  private static Process postgres(Processes processes, HikariDataSource pool) throws Exception {
    String programs = processes.run(Map.of(), List.of("pg_config", "--bindir")).strip();
    // PostgreSQL refuses to run as root.
    String user = "";
    if (System.getProperty("user.name").equals("root")) {
      Files.setPosixFilePermissions(
          processes.directory(), PosixFilePermissions.fromString("rwxr-xr-x"));
      processes.run(Map.of(), List.of("install", "-d", "-o", "postgres", "postgres"));
      user = "runuser -u postgres -- ";
    }
    int port = Processes.freePort();
    processes.run(
        Map.of(),
        List.of((user + programs + "/initdb -N -A trust -U bench -D postgres").split(" ")));
    Process server =
        processes.start(
            "postgres",
            Map.of(),
            List.of(
                (user
                        + programs
                        + "/postgres -D postgres -h 127.0.0.1 --unix_socket_directories= -p "
                        + port)
                    .split(" ")));
    String address = "jdbc:postgresql://127.0.0.1:" + port + "/postgres?user=bench&sslmode=disable";
    Processes.await(
        "PostgreSQL",
        () -> {
          DriverManager.getConnection(address).close();
          return true;
        });
    pool.setJdbcUrl(address);
    pool.setMaximumPoolSize(POOL_SIZE);
    pool.setConnectionTimeout(TimeUnit.MINUTES.toMillis(5));
    try (var connection = pool.getConnection();
        var statement = connection.createStatement()) {
      System.out.println("PostgreSQL " + connection.getMetaData().getDatabaseProductVersion());
      statement.execute(
          Files.readString(Path.of("../../../benches/scenarios/settings/schema_bare.sql")));
      statement.execute(
          """
          INSERT INTO accounts (id, email, username, payload)
          SELECT 'a' || n, n || '@example.com', 'user' || n, decode(repeat('00', %d), 'hex')
          FROM generate_series(0, %d) n\
          """
              .formatted(PAYLOAD_BYTES, ACCOUNTS - 1));
      statement.execute("VACUUM ANALYZE accounts");
    }
    return server;
  }
}
