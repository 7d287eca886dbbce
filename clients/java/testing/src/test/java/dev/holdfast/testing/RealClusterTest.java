package dev.holdfast.testing;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Settings;
import dev.holdfast.v1.AccessServiceGrpc;
import dev.holdfast.v1.GetCallerRequest;
import dev.holdfast.v1.WatchAccountsRequest;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.time.Duration;
import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class RealClusterTest {
  @TempDir Path directory;

  @Test
  void noChangeIsLostOrDoubledWhenTheLeaderDies() throws Exception {
    try (Processes processes = new Processes(directory)) {
      Cluster cluster = new Cluster(processes, 3);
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
      Cluster cluster = new Cluster(processes, 1, Cluster.With.TLS);
      cluster.command("cert", "create-client", "old.internal");
      cluster.command("cert", "create-client", "new.internal");
      cluster.command("cert", "create-client", "brief.internal", "--valid", "1s");
      Path cert = directory.resolve("old.internal.pem");
      Path key = directory.resolve("old.internal.key");
      Settings settings = cluster.settings();
      try (Holdfast anonymous = settings.tlsCert(null).tlsKey(null).connect();
          Holdfast expired =
              settings
                  .tlsCert(directory.resolve("brief.internal.pem"))
                  .tlsKey(directory.resolve("brief.internal.key"))
                  .connect();
          Holdfast holdfast = settings.tlsCert(cert).tlsKey(key).connect()) {
        assertTrue(caller(holdfast).contains("old.internal"));
        try (Warnings warnings = new Warnings()) {
          Files.copy(
              directory.resolve("new.internal.pem"), cert, StandardCopyOption.REPLACE_EXISTING);
          Processes.await(
              "a warning about the key",
              () -> {
                assertCallsAs("old.internal", holdfast);
                return warnings.contain("is not the key of the certificate");
              });
        }
        assertCallsAs("old.internal", holdfast);
        Files.copy(directory.resolve("new.internal.key"), key, StandardCopyOption.REPLACE_EXISTING);
        Processes.await("the new certificate", () -> caller(holdfast).contains("new.internal"));

        awaitError(anonymous, "CERTIFICATE_REQUIRED");
        awaitError(expired, "CERTIFICATE_EXPIRED");
      }
      Files.writeString(key, "-----BEGIN PRIVATE KEY-----\nsecret!\n-----END PRIVATE KEY-----\n");
      String why = assertThrows(IllegalArgumentException.class, settings::connect).toString();
      assertTrue(why.contains("old.internal.key"), why);
      assertFalse(why.contains("secret"), why);
    }
  }

  /** On a busy machine, a call may end before its first handshake does. */
  private static void awaitError(Holdfast holdfast, String cause) throws InterruptedException {
    Processes.await(
        cause,
        () -> {
          try {
            holdfast.withTimeout(Duration.ofSeconds(1)).accounts().get("ada");
            return false;
          } catch (HoldfastException error) {
            return error.getMessage().contains(cause);
          }
        });
  }

  private static void assertCallsAs(String name, Holdfast holdfast) {
    assertTrue(assertDoesNotThrow(() -> caller(holdfast)).contains(name));
  }

  private static String caller(Holdfast holdfast) {
    return holdfast
        .call(AccessServiceGrpc.getGetCallerMethod(), GetCallerRequest.getDefaultInstance())
        .toString();
  }
}
