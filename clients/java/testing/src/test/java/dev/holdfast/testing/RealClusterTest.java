package dev.holdfast.testing;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Settings;
import dev.holdfast.junit.TestNode;
import dev.holdfast.v1.AccessServiceGrpc;
import dev.holdfast.v1.GetCallerRequest;
import dev.holdfast.v1.WatchAccountsRequest;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class RealClusterTest {
  @TempDir Path directory;

  @Test
  void noChangeIsLostOrDoubledWhenTheLeaderDies() throws Exception {
    try (Processes processes = new Processes(directory)) {
      Cluster cluster = new Cluster(processes);
      try (Holdfast holdfast = cluster.settings().connect();
          var changes = holdfast.watch(WatchAccountsRequest.getDefaultInstance())) {
        Set<String> created = new HashSet<>();
        for (int round = 0; round < 2; round++) {
          var creates = OneNodeTest.atOnce(2_000, at -> holdfast.accounts().createAsync(d -> {}));
          creates.get(10).join();
          int killed = cluster.killLeader();
          creates.stream().map(CompletableFuture::join).forEach(one -> created.add(one.getName()));
          cluster.start(killed);
        }
        assertEquals(4_000, created.size());
        assertEquals(4_000, holdfast.accounts().list().count());
        while (!created.isEmpty()) {
          changes
              .next()
              .orElseThrow()
              .getChangesList()
              .forEach(change -> assertTrue(created.remove(change.getName())));
        }
      }
    }
  }

  @Test
  void renewedCertificatesAreUsedAndWrongOnesAreNamed() throws Exception {
    try (Processes processes = new Processes(directory)) {
      for (String command :
          List.of(
              "create-ca",
              "create-node localhost 127.0.0.1",
              "create-client old.internal",
              "create-client new.internal")) {
        processes.run(
            Map.of(),
            List.of((TestNode.program() + "\ncert\n" + command.replace(' ', '\n')).split("\n")));
      }
      String[] ports = new String[4];
      for (int at = 0; at < ports.length; at++) {
        ports[at] = "127.0.0.1:" + Processes.freePort();
      }
      Files.writeString(
          directory.resolve("node.toml"),
          """
          node = { id = 1 }
          listen = { client = '%1$s', admin = '%2$s', peer = '%3$s', metrics = '%4$s' }
          disk = { ballast_mib = 0 }
          [cluster]
          id = '%5$s'
          initial_members = [{ id = 1, client = '%1$s', admin = '%2$s', peer = '%3$s' }]
          [tls]
          cert = 'localhost.pem'
          key = 'localhost.key'
          ca = 'ca.pem'
          require_client_cert = true
          """
              .formatted(ports[0], ports[1], ports[2], ports[3], UUID.randomUUID()));
      processes.start(
          "node", Map.of(), List.of(TestNode.program(), "serve", "--config", "node.toml"));
      Path cert = directory.resolve("old.internal.pem");
      Path key = directory.resolve("old.internal.key");
      Settings settings =
          new Settings()
              .endpoints(ports[0])
              .adminEndpoints(ports[1])
              .tlsCa(directory.resolve("ca.pem"))
              .timeout(Duration.ofMinutes(2));
      try (Holdfast anonymous = settings.connect();
          Holdfast holdfast = settings.tlsCert(cert).tlsKey(key).connect()) {
        assertTrue(caller(holdfast).contains("old.internal"));
        Files.copy(
            directory.resolve("new.internal.pem"), cert, StandardCopyOption.REPLACE_EXISTING);
        Files.copy(directory.resolve("new.internal.key"), key, StandardCopyOption.REPLACE_EXISTING);
        Processes.await("the new certificate", () -> caller(holdfast).contains("new.internal"));

        // On a busy machine, a call may end before its first handshake does.
        Processes.await(
            "the node's alert",
            () ->
                assertThrows(
                        HoldfastException.Unavailable.class,
                        () -> anonymous.withTimeout(Duration.ofSeconds(1)).accounts().get("ada"))
                    .getMessage()
                    .contains("CERTIFICATE_REQUIRED"));
      }
      Files.writeString(key, "-----BEGIN PRIVATE KEY-----\nsecret!\n-----END PRIVATE KEY-----\n");
      String why = assertThrows(IllegalArgumentException.class, settings::connect).toString();
      assertTrue(why.contains("old.internal.key"), why);
      assertFalse(why.contains("secret"), why);
    }
  }

  private static String caller(Holdfast holdfast) {
    return holdfast
        .call(AccessServiceGrpc.getGetCallerMethod(), GetCallerRequest.getDefaultInstance())
        .toString();
  }
}
