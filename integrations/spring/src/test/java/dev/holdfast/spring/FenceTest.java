package dev.holdfast.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.holdfast.Holdfast;
import dev.holdfast.junit.TestNode;
import dev.holdfast.testing.Processes;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.actuate.health.HealthIndicator;
import org.springframework.boot.actuate.health.Status;
import org.springframework.context.ConfigurableApplicationContext;

/** An application whose cluster a restore has replaced. That cluster still serves reads. */
class FenceTest {
  private static final String UNUSED = ".*(actuate|boot.health|jdbc).*";

  @TempDir Path directory;

  private final UUID cluster = UUID.randomUUID();
  private Processes processes;
  private Map<String, String> variables;
  private String metrics;

  @Test
  void itsHealthIsDownAndLoginsEndWith503() throws Exception {
    try (var started = new Processes(directory)) {
      processes = started;
      String endpoint = startCluster();
      var arguments = List.of("--holdfast.endpoints=" + endpoint, "--holdfast.timeout=1m");
      try (var context = Site.start(RememberMeTest.Shop.class, UNUSED, arguments)) {
        Holdfast client = context.getBean(Holdfast.class);
        client.accounts().create("ada", draft -> draft.email("ada@example.com"));
        client.credentials().setPassword("ada", WithNode.BCRYPT);
        var site = new Site(Site.addressOf(context), () -> {});
        assertEquals("account ada", site.device().logIn("ada", "").who());
        Site.Device atTheForm = site.device();
        atTheForm.get("/login");
        Processes.await("health", () -> health(context).health().getStatus() == Status.UP);
        Processes.await("readiness", () -> readiness().equals("ready\n"));

        configure("new", UUID.randomUUID());
        Processes.await("a backup", () -> run("backup list place").contains(cluster.toString()));
        run("backup restore place --config new.toml --replace --fence " + cluster);
        Processes.await("the fence", () -> (health(context).health() + "").contains("replaced"));
        assertEquals(Status.DOWN, health(context).health().getStatus());
        String form = "username=ada@example.com&password=correct+horse";
        assertThat(List.of(atTheForm.post("/login", form), site.device().get("/login")))
            .containsOnly("status 503");
        assertEquals("status 503", readiness());
      }
    }
  }

  private static HealthIndicator health(ConfigurableApplicationContext context) {
    return context.getBean("holdfastHealthIndicator", HealthIndicator.class);
  }

  private String readiness() throws Exception {
    return new Site("http://" + metrics, () -> {}).device().get("/readyz");
  }

  private String startCluster() throws Exception {
    Files.createDirectory(directory.resolve("place"));
    variables = configure("old", cluster);
    processes.start("old", Map.of(), List.of(TestNode.program(), "serve", "--config", "old.toml"));
    for (String line : Processes.block(WithNode.PAGE, "sh", "collection set").split("\n")) {
      run(line.replace("holdfast ", ""));
    }
    return variables.get("HOLDFAST_ENDPOINTS");
  }

  /** Writes the configuration of a single node, and returns the variables of its clients. */
  private Map<String, String> configure(String name, UUID id) throws Exception {
    List<String> ports = new ArrayList<>();
    while (ports.size() < 4) {
      ports.add("127.0.0.1:" + Processes.freePort());
    }
    String addresses = "client = '%s', admin = '%s', peer = '%s'".formatted(ports.toArray());
    metrics = id == cluster ? ports.get(3) : metrics;
    String members = id == cluster ? ", initial_members = [{ id = 1, " + addresses + " }]" : "";
    Files.writeString(
        directory.resolve(name + ".toml"),
        """
        node = { id = 1, data_dir = '%s', host = '127.0.0.1' }
        cluster = { id = '%s'%s }
        listen = { %s, metrics = '%s' }
        limits = { memory_budget_mib = 512 }
        disk = { ballast_mib = 0 }
        backup = { place = '%s', log_interval_seconds = 1 }
        """
            .formatted(name, id, members, addresses, ports.get(3), directory.resolve("place")));
    return Map.of(
        "HOLDFAST_ENDPOINTS", ports.get(0),
        "HOLDFAST_ADMIN_ENDPOINTS", ports.get(1),
        "HOLDFAST_TIMEOUT", "1m");
  }

  private String run(String words) throws Exception {
    List<String> command = new ArrayList<>(List.of(TestNode.program()));
    command.addAll(List.of(words.split(" ")));
    return processes.run(variables, command);
  }
}
