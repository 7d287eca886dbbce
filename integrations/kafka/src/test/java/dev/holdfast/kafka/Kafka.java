package dev.holdfast.kafka;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.holdfast.testing.Cluster;
import dev.holdfast.testing.Processes;
import java.io.File;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A real broker and a real worker on loopback, set up as docs/kafka.md says. */
final class Kafka {
  static final ObjectMapper JSON = new ObjectMapper();
  private static final Path PAGE = Path.of("../../docs/kafka.md");

  /** The worker must find the connector and its libraries in the plugin's jar. */
  private static final String CLASS_PATH =
      Arrays.stream(System.getProperty("java.class.path").split(File.pathSeparator))
          .filter(path -> !path.matches(".*(/target/|/dev/holdfast/|grpc|protobuf).*"))
          .collect(Collectors.joining(File.pathSeparator));

  private final Processes processes;
  private final String broker = "127.0.0.1:" + Processes.freePort();
  private final String rest = "127.0.0.1:" + Processes.freePort();
  final Process brokerProcess;
  Process worker;

  Kafka(Processes processes, Cluster cluster, String... workerOptions) throws Exception {
    this.processes = processes;
    Path directory = processes.directory();
    Files.writeString(
        directory.resolve("broker.properties"),
        """
        process.roles=broker,controller
        node.id=1
        listeners=PLAINTEXT://%1$s,CONTROLLER://%2$s
        controller.listener.names=CONTROLLER
        controller.quorum.voters=1@%2$s
        log.dirs=broker
        log.index.size.max.bytes=100000
        log.cleaner.dedupe.buffer.size=8000000
        auto.create.topics.enable=false
        broker.session.timeout.ms=120000
        group.initial.rebalance.delay.ms=0
        offsets.topic.num.partitions=1
        offsets.topic.replication.factor=1
        transaction.state.log.num.partitions=1
        transaction.state.log.replication.factor=1
        transaction.state.log.min.isr=1
        """
            .formatted(broker, "127.0.0.1:" + Processes.freePort()));
    processes.run(
        Map.of(),
        Processes.java(
            CLASS_PATH,
            "kafka.tools.StorageTool",
            "format",
            "--cluster-id=" + Uuid.randomUuid(),
            "--config",
            "broker.properties"));
    brokerProcess =
        processes.start(
            "broker", Map.of(), Processes.java(CLASS_PATH, "kafka.Kafka", "broker.properties"));

    Path jar = Path.of(System.getProperty("connector.jar"));
    Files.copy(jar, Files.createDirectory(directory.resolve("plugins")).resolve(jar.getFileName()));
    Files.writeString(
        directory.resolve("worker.properties"),
        """
        bootstrap.servers=%s
        listeners=http://%s
        group.id=connect
        plugin.path=%s
        plugin.discovery=service_load
        key.converter=org.apache.kafka.connect.json.JsonConverter
        value.converter=org.apache.kafka.connect.json.JsonConverter
        config.storage.topic=configs
        config.storage.replication.factor=1
        offset.storage.topic=offsets
        offset.storage.partitions=1
        offset.storage.replication.factor=1
        status.storage.topic=statuses
        status.storage.partitions=1
        status.storage.replication.factor=1
        scheduled.rebalance.max.delay.ms=0
        """
                .formatted(broker, rest, directory.resolve("plugins"))
            + Processes.block(PAGE, "properties", ""));
    Files.writeString(
        directory.resolve("holdfast.json"),
        Processes.block(PAGE, "json", "")
            .replace("127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103", cluster.endpoints()));
    Processes.await(
        "the broker",
        () -> Files.readString(directory.resolve("broker.log")).contains("Kafka Server started"));
    startWorker(workerOptions);
    Processes.await("the worker", () -> get("/health").get("status").asText().equals("healthy"));
  }

  void startWorker(String... options) {
    List<String> command = Processes.java(CLASS_PATH, options);
    command.addAll(List.of("org.apache.kafka.connect.cli.ConnectDistributed", "worker.properties"));
    worker = processes.start("worker", Map.of(), command);
  }

  /** Runs the page's commands that contain this text. */
  void runPage(String text) throws Exception {
    shell(Processes.block(PAGE, "bash", text));
  }

  void shell(String script) throws Exception {
    processes.run(Map.of(), List.of("bash", "-ec", script.replace("127.0.0.1:8083", rest)));
  }

  /** Saves the page's configuration with these changes, and returns Connect's answer. */
  String configure(String connector, Map<String, String> changes) throws Exception {
    ObjectNode config =
        (ObjectNode) JSON.readTree(processes.directory().resolve("holdfast.json").toFile());
    changes.forEach(config::put);
    return processes.run(
        Map.of(),
        List.of(
            "curl",
            "-sS",
            "-X",
            "PUT",
            "-H",
            "Content-Type: application/json",
            "-d",
            config.toString(),
            "http://" + rest + "/connectors/" + connector + "/config"));
  }

  /** Connect refuses a configuration while it rebalances. */
  void save(String connector, Map<String, String> changes) throws InterruptedException {
    Processes.await(
        "the configuration", () -> JSON.readTree(configure(connector, changes)).has("config"));
  }

  JsonNode get(String path) throws Exception {
    try (var body = URI.create("http://" + rest + path).toURL().openStream()) {
      return JSON.readTree(body);
    }
  }

  /** A consumer of the committed records of a topic, from its beginning. */
  KafkaConsumer<String, String> consumer(String topic) throws InterruptedException {
    var consumer =
        new KafkaConsumer<>(
            Map.of(
                "bootstrap.servers",
                broker,
                "isolation.level",
                "read_committed",
                "auto.offset.reset",
                "earliest",
                "max.poll.records",
                "100000"),
            new StringDeserializer(),
            new StringDeserializer());
    Processes.await("the topic " + topic, () -> !consumer.partitionsFor(topic).isEmpty());
    consumer.assign(
        consumer.partitionsFor(topic).stream()
            .map(one -> new TopicPartition(topic, one.partition()))
            .toList());
    return consumer;
  }
}
