package dev.holdfast.testing;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.Holdfast;
import dev.holdfast.junit.HoldfastExtension;
import dev.holdfast.junit.TestNode;
import java.io.File;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** The other tests run with the newest protobuf. */
class CompatibilityTest {
  @RegisterExtension static final HoldfastExtension REALMS = new HoldfastExtension("devices");

  @ParameterizedTest
  @ValueSource(ints = {3, 4})
  void aProgramRunsWithTheOldestProtobuf(
      int major, Holdfast holdfast, TestNode node, @TempDir Path directory) throws Exception {
    String oldest =
        Path.of("target/dependency/oldest-protobuf-" + major + ".jar").toRealPath().toString();
    String classPath =
        Arrays.stream(System.getProperty("java.class.path").split(File.pathSeparator))
            .map(jar -> jar.matches(".*protobuf-java-[\\d.]+\\.jar") ? oldest : jar)
            .collect(Collectors.joining(File.pathSeparator));
    assertTrue(classPath.contains(oldest), classPath);
    String program = Path.of("src/test/resources/Tour.java").toRealPath().toString();
    try (Processes processes = new Processes(directory)) {
      String output =
          processes.run(
              Map.of(
                  "HOLDFAST_ENDPOINTS", node.endpoint(),
                  "HOLDFAST_TIMEOUT", "1m",
                  "HOLDFAST_REALM", holdfast.realmName().substring("realms/".length())),
              Processes.java(classPath, program));
      assertEquals(
          List.of(
              "> {logins=1, plan=free}",
              "> IDENTIFIER_UNAVAILABLE",
              "> 21",
              "> [2, {}]",
              "> true",
              "> 1",
              "> ACCOUNT_STATE_PENDING_DELETION",
              "> CHANGE_KIND_CREATED"),
          output.lines().filter(line -> line.startsWith("> ")).toList());
    }
  }
}
