package dev.holdfast.testing;

import dev.holdfast.Holdfast;
import dev.holdfast.Settings;
import dev.holdfast.junit.TestNode;
import dev.holdfast.v1.ClusterServiceGrpc;
import dev.holdfast.v1.GetStatusRequest;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.stream.Collectors;

/** Nodes on loopback, whose leader a test can kill. */
public final class Cluster {
  /** What the nodes have beyond the defaults. */
  public enum With {
    /** The nodes require certificates, and this class calls as {@code ops.internal}. */
    TLS,
    /** A root key, which receipts need. */
    ROOT_KEY
  }

  private record Member(int id, String client, String admin, String peer) {}

  private final Processes processes;
  private final boolean tls;
  private final List<Member> members = new ArrayList<>();
  private final Process[] nodes;

  /** Starts the nodes, and waits until they have a leader. */
  public Cluster(Processes processes, int size, With... options)
      throws IOException, InterruptedException {
    this(processes, size, "require_client_cert = true", options);
  }

  private Cluster(Processes processes, int size, String callers, With... options)
      throws IOException, InterruptedException {
    tls = List.of(options).contains(With.TLS);
    this.processes = processes;
    nodes = new Process[size];
    for (int id = 1; id <= nodes.length; id++) {
      members.add(new Member(id, address(), address(), address()));
    }
    if (tls) {
      command("cert", "create-ca");
      command("cert", "create-node", "localhost", "127.0.0.1");
      command("cert", "create-client", "ops.internal");
    }
    String further =
        tls
            ? "tls = { cert = 'localhost.pem', key = 'localhost.key', ca = 'ca.pem', %s }"
                .formatted(callers)
            : "";
    if (List.of(options).contains(With.ROOT_KEY)) {
      Path key =
          Files.writeString(
              processes.directory().resolve("root.key"), "1 " + "5a".repeat(32) + "\n");
      Files.setPosixFilePermissions(key, PosixFilePermissions.fromString("rw-------"));
      further += "\nroot_key = { file = 'root.key' }";
    }
    UUID cluster = UUID.randomUUID();
    String founders =
        members.stream()
            .map(
                one ->
                    "{ id = %d, client = '%s', admin = '%s', peer = '%s' }"
                        .formatted(one.id(), one.client(), one.admin(), one.peer()))
            .collect(Collectors.joining(", "));
    for (Member one : members) {
      Files.writeString(
          processes.directory().resolve("node-" + one.id() + ".toml"),
          """
          node = { id = %d, data_dir = 'node-%d' }
          cluster = { id = '%s', initial_members = [%s] }
          listen = { client = '%s', admin = '%s', peer = '%s', metrics = '%s' }
          limits = { memory_budget_mib = 512 }
          disk = { ballast_mib = 0 }
          %s
          """
              .formatted(
                  one.id(),
                  one.id(),
                  cluster,
                  founders,
                  one.client(),
                  one.admin(),
                  one.peer(),
                  address(),
                  further));
      start(one.id());
    }
    leader();
  }

  /**
   * Nodes with all options that also accept tokens for the audience {@code holdfast}, as {@code
   * token:sso:SUBJECT}. {@code issuer} has the issuer's other settings, as in an inline TOML table.
   */
  public static Cluster trusting(String issuer, Processes processes, int size)
      throws IOException, InterruptedException {
    String callers =
        "require_identity = true, issuers = [{ name = 'sso', audience = 'holdfast', %s }]";
    return new Cluster(processes, size, callers.formatted(issuer), With.values());
  }

  /** The client ports. */
  public String endpoints() {
    return members.stream().map(Member::client).collect(Collectors.joining(","));
  }

  /** The environment with which the command and the clients find this cluster. */
  public Map<String, String> variables() {
    Map<String, String> variables = new HashMap<>();
    variables.put("HOLDFAST_ENDPOINTS", endpoints());
    variables.put(
        "HOLDFAST_ADMIN_ENDPOINTS",
        members.stream().map(Member::admin).collect(Collectors.joining(",")));
    variables.put("HOLDFAST_TIMEOUT", "2m");
    if (tls) {
      variables.put("HOLDFAST_TLS_CA", processes.directory().resolve("ca.pem").toString());
      variables.put(
          "HOLDFAST_TLS_CERT", processes.directory().resolve("ops.internal.pem").toString());
      variables.put(
          "HOLDFAST_TLS_KEY", processes.directory().resolve("ops.internal.key").toString());
    }
    return variables;
  }

  /** The settings of a client. */
  public Settings settings() {
    return Settings.from(variables());
  }

  /** Runs the command {@code holdfast} against this cluster, and returns its output. */
  public String command(String... arguments) throws IOException, InterruptedException {
    List<String> command = new ArrayList<>(List.of(TestNode.program()));
    command.addAll(List.of(arguments));
    return processes.run(variables(), command);
  }

  /** Kills the leader, and returns its number. */
  public int killLeader() throws InterruptedException {
    int id = leader();
    Processes.kill(nodes[id - 1]);
    return id;
  }

  /** Starts a node that was killed. */
  public void start(int id) {
    nodes[id - 1] =
        processes.start(
            "node-" + id,
            Map.of(),
            List.of(TestNode.program(), "serve", "--config", "node-" + id + ".toml"));
  }

  /** The processes of the nodes. */
  public List<Process> nodes() {
    return List.of(nodes);
  }

  private int leader() throws InterruptedException {
    int[] leader = new int[1];
    try (Holdfast admin = settings().timeout(Duration.ofSeconds(10)).connect()) {
      Processes.await(
          "a leader",
          () -> {
            leader[0] =
                (int)
                    admin
                        .call(
                            ClusterServiceGrpc.getGetStatusMethod(),
                            GetStatusRequest.getDefaultInstance())
                        .getShards(0)
                        .getLeaderNodeId();
            return leader[0] > 0 && nodes[leader[0] - 1].isAlive();
          });
    }
    return leader[0];
  }

  private static String address() throws IOException {
    return "127.0.0.1:" + Processes.freePort();
  }
}
