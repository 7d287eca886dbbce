package dev.holdfast.testing;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import dev.holdfast.Factor;
import dev.holdfast.Holdfast;
import dev.holdfast.Items;
import dev.holdfast.LoginRecord;
import dev.holdfast.Logins;
import dev.holdfast.NewSession;
import dev.holdfast.Proof;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.Collection;
import dev.holdfast.v1.CredentialKind;
import dev.holdfast.v1.GetAccountRequest;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.Collections;
import java.util.HexFormat;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.IntPredicate;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/**
 * Calls from 256 threads: with the library, and with JDBC and a pool on PostgreSQL. Each store has
 * one node, has its data in memory, and syncs each write. The ways take turns, so that other work
 * on the machine slows them alike. It runs only if it is named.
 */
class ClientBenchmark {
  private static final int CALLERS = 256;
  private static final int ACCOUNTS = 10_000;
  private static final int PAYLOAD_BYTES = 256;
  private static final int SESSION_BYTES = 200;
  private static final String HASH =
      "$argon2id$v=19$m=19456,t=2,p=1$c29tZXNhbHRzb21lc2FsdA$"
          + "RdescudvJCsgt3ub+b+dWRWJTmaaJObG0Kq1x9Zp4Lw";
  private static final int SECONDS = Integer.getInteger("seconds", 5);
  private static final int ROUNDS = Integer.getInteger("rounds", 5);

  /** The JVM's compiler needs these rounds, because it shares the cores with all callers. */
  private static final int WARM_UPS = Integer.getInteger("warmups", 4);

  /** A prime. Steps of this length visit all accounts, so two callers rarely have the same one. */
  private static final long STRIDE = 7_919;

  private interface Work {
    void on(String accountId) throws Exception;
  }

  private record Way(String name, Process server, Work work) {}

  private final ExecutorService threads = Executors.newFixedThreadPool(CALLERS);
  private Processes processes;
  private Cluster cluster;
  private Process node;
  private Holdfast holdfast;

  @BeforeEach
  void start(@TempDir Path directory) throws Exception {
    processes = new Processes(directory);
    cluster = new Cluster(processes, 1, Cluster.With.ROOT_KEY);
    node = cluster.nodes().get(0);
    holdfast = cluster.settings().connect();
    run(
        done -> done < ACCOUNTS,
        id ->
            holdfast
                .accounts()
                .create(
                    id,
                    draft ->
                        draft
                            .email(id + "@example.com")
                            .username("user" + id)
                            .set("payload", new byte[PAYLOAD_BYTES])));
  }

  @AfterEach
  void stop() {
    threads.shutdownNow();
    processes.close();
    holdfast.close();
  }

  /** Reads accounts by ID, also with plain gRPC stubs. */
  @Test
  void reads() throws Exception {
    Postgres postgres = new Postgres(processes, "schema_bare.sql");
    postgres.fill(
        """
        INSERT INTO accounts (id, email, username, payload)
        SELECT 'a' || n, n || '@example.com', 'user' || n, decode(repeat('00', %d), 'hex')
        FROM generate_series(0, %d) n
        """
            .formatted(PAYLOAD_BYTES, ACCOUNTS - 1));
    ManagedChannel channel =
        Grpc.newChannelBuilder(cluster.endpoints(), InsecureChannelCredentials.create()).build();
    var stub = AccountServiceGrpc.newBlockingStub(channel);
    Work plain =
        id -> {
          var request = GetAccountRequest.newBuilder().setName(holdfast.accountName(id)).build();
          check(stub.withDeadlineAfter(2, TimeUnit.MINUTES).getAccount(request).getAccount());
        };
    try (var pool = postgres.pool(16)) {
      compare(
          "reads",
          new Way("library", node, id -> check(holdfast.accounts().get(id).orElseThrow())),
          new Way("plain stubs", node, plain),
          new Way("JDBC", postgres.server, id -> select(pool, id)));
    } finally {
      channel.shutdownNow();
    }
  }

  /** Reads the login record, and records the login with its session. No password is hashed. */
  @Test
  void logins() throws Exception {
    Postgres postgres = new Postgres(processes, "schema_equivalent.sql", "schema_items.sql");
    postgres.fill(JdbcLogins.FILL.formatted(ACCOUNTS - 1, HASH));
    Realms.configure(
        holdfast, realm -> realm.putCollections("sessions", Collection.getDefaultInstance()));
    Logins logins = holdfast.logins().only(CredentialKind.CREDENTIAL_KIND_PASSWORD_HASH);
    Items sessions = holdfast.items("sessions").expiringAfter(Duration.ofDays(1));
    run(
        done -> done < ACCOUNTS,
        id -> {
          holdfast.credentials().add(id, new Factor.Password(HASH));
          logins.at(Instant.parse("2001-01-01T00:00:00Z")).succeeded(id, "password");
        });
    Work library =
        id -> {
          LoginRecord found = logins.find(id + "@example.com").orElseThrow();
          var password = found.password().orElseThrow();
          assertEquals(HASH, password.factor().hash().text());
          // Holdfast would skip two rows for a second login within a minute.
          Logins later = logins.at(found.activity().lastSuccess().plusSeconds(60));
          var session = NewSession.of(sessions, sessionKey(), random(SESSION_BYTES));
          assertTrue(
              later.complete(found.accountId(), Proof.password(password), session).isActive());
        };
    try (var small = postgres.pool(16);
        var large = postgres.pool(64)) {
      compare(
          "logins",
          new Way("library", node, library),
          new Way("JDBC, 16 connections", postgres.server, id -> logIn(small, id)),
          new Way("JDBC, 64 connections", postgres.server, id -> logIn(large, id)));
    }
  }

  private void compare(String what, Way... ways) throws Exception {
    System.out.printf(
        "| round | way | %s per second | client's CPU, us | server's CPU, us |%n", what);
    for (int round = 1 - WARM_UPS; round <= ROUNDS; round++) {
      for (Way way : ways) {
        long clientNs = Processes.cpuNs(List.of(ProcessHandle.current()));
        long serverNs = Processes.cpuNs(Processes.family(way.server()));
        long beginNs = System.nanoTime();
        int count = run(done -> System.nanoTime() - beginNs < SECONDS * 1e9, way.work());
        System.out.printf(
            "| %s | %s | %.0f | %.1f | %.1f |%n",
            round < 1 ? "warm-up" : round,
            way.name(),
            count * 1e9 / (System.nanoTime() - beginNs),
            (Processes.cpuNs(List.of(ProcessHandle.current())) - clientNs) / 1e3 / count,
            (Processes.cpuNs(Processes.family(way.server())) - serverNs) / 1e3 / count);
      }
    }
  }

  /** Lets all threads work while the condition holds, and returns how often they did. */
  private int run(IntPredicate goesOn, Work work) throws Exception {
    AtomicInteger next = new AtomicInteger();
    Callable<Void> caller =
        () -> {
          for (int at = next.getAndIncrement(); goesOn.test(at); at = next.getAndIncrement()) {
            work.on("a" + at * STRIDE % ACCOUNTS);
          }
          return null;
        };
    for (var done : threads.invokeAll(Collections.nCopies(CALLERS, caller))) {
      done.get();
    }
    // Each thread has drawn one number too many.
    return next.get() - CALLERS;
  }

  private static void check(Account account) {
    assertEquals(PAYLOAD_BYTES, account.getAttributesOrThrow("payload").getBytesValue().size());
  }

  private static void select(HikariDataSource pool, String id) throws Exception {
    try (var connection = pool.getConnection();
        var query =
            connection.prepareStatement(
                "SELECT email, username, version, payload FROM accounts WHERE id = ?")) {
      query.setString(1, id);
      try (var row = query.executeQuery()) {
        row.next();
        assertEquals(PAYLOAD_BYTES, row.getBytes("payload").length);
      }
    }
  }

  private static void logIn(HikariDataSource pool, String id) throws Exception {
    assertEquals(
        HASH, JdbcLogins.logIn(pool, id + "@example.com", sessionKey(), random(SESSION_BYTES)));
  }

  private static String sessionKey() {
    return HexFormat.of().formatHex(random(16));
  }

  private static byte[] random(int length) {
    byte[] bytes = new byte[length];
    ThreadLocalRandom.current().nextBytes(bytes);
    return bytes;
  }
}
