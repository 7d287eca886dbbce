package dev.holdfast.junit;

import dev.holdfast.Settings;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** A process of {@code holdfast test-node}. It ends with this JVM, and removes its data. */
public final class TestNode implements AutoCloseable {
  private final Process process;
  private final String endpoint;
  private final String adminEndpoint;

  /** Starts a node on free ports, and waits until it takes writes. */
  public TestNode() {
    try {
      process =
          new ProcessBuilder(program(), "test-node")
              .redirectError(ProcessBuilder.Redirect.INHERIT)
              .start();
      String ready = process.inputReader().readLine();
      endpoint = field(ready, "endpoint");
      adminEndpoint = field(ready, "admin_endpoint");
    } catch (IOException failed) {
      throw new UncheckedIOException(
          "cannot run " + program() + ": put holdfast on the PATH, or set HOLDFAST_BIN", failed);
    }
  }

  /** The program: {@code HOLDFAST_BIN}, or else {@code holdfast} on the {@code PATH}. */
  public static String program() {
    return System.getenv().getOrDefault("HOLDFAST_BIN", "holdfast");
  }

  /** The client port, as {@code HOST:PORT}. */
  public String endpoint() {
    return endpoint;
  }

  /** The admin port, as {@code HOST:PORT}. */
  public String adminEndpoint() {
    return adminEndpoint;
  }

  /** Settings for this node. Their timeout is generous, because test machines are often busy. */
  public Settings settings() {
    return new Settings()
        .endpoints(endpoint)
        .adminEndpoints(adminEndpoint)
        .timeout(Duration.ofMinutes(1));
  }

  @Override
  public void close() {
    process.destroy();
    process.onExit().completeOnTimeout(process, 30, TimeUnit.SECONDS).join().destroyForcibly();
  }

  private String field(String json, String name) {
    Matcher value = Pattern.compile('"' + name + "\":\"([^\"]+)\"").matcher(String.valueOf(json));
    if (!value.find()) {
      close();
      throw new IllegalStateException(program() + " test-node did not start");
    }
    return value.group(1);
  }
}
