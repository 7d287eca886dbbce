package dev.holdfast.spring;

import static org.assertj.core.api.Assertions.assertThat;

import dev.holdfast.testing.Processes;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import org.junit.jupiter.api.Test;

/** The README's program needs no Spring, but this module has both of its libraries. */
class ReadmeTest extends WithNode {
  private static final Path README = Path.of("../../README.md");

  @Test
  void aBanEndsTheSessionOfItsLogin() throws Exception {
    command(Processes.block(README, "sh", "collection set").split("\nholdfast ")[1]);
    Files.writeString(directory.resolve("Login.java"), Processes.block(README, "java", ""));
    var variables =
        Map.of(
            "HOLDFAST_ENDPOINTS",
            node.endpoint(),
            "HOLDFAST_TIMEOUT",
            "1m",
            "HOLDFAST_REALM",
            realm());
    try (var processes = new Processes(directory)) {
      var java = Processes.java(System.getProperty("java.class.path"), "Login.java");
      assertThat(processes.run(variables, java)).contains("logged in: true\nafter a ban: false");
    }
  }
}
