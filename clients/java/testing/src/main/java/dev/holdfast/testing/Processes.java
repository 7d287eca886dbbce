package dev.holdfast.testing;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;

/** The servers and commands of one test. They log to its directory, and end with it. */
public final class Processes implements AutoCloseable {
  /** The options of a JVM that runs for a short time beside others. */
  public static final List<String> SMALL_JVM =
      List.of("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx768m");

  /** Below the ports of outgoing connections, which could take a port before its server does. */
  private static final AtomicInteger NEXT_PORT =
      new AtomicInteger(ThreadLocalRandom.current().nextInt(20_000, 30_000));

  private final Path directory;
  private final List<Process> started = new CopyOnWriteArrayList<>();
  private final Thread atExit = new Thread(() -> started.forEach(Processes::kill));

  /** The processes run in this directory. */
  public Processes(Path directory) {
    this.directory = directory;
    Runtime.getRuntime().addShutdownHook(atExit);
  }

  /** A port on loopback that is free, and that no earlier call has returned. */
  public static int freePort() throws IOException {
    for (int tries = 1; ; tries++) {
      try (var socket =
          new ServerSocket(NEXT_PORT.getAndIncrement(), 1, InetAddress.getLoopbackAddress())) {
        return socket.getLocalPort();
      } catch (IOException taken) {
        if (tries == 1_000) {
          throw taken;
        }
      }
    }
  }

  /** Waits until a condition holds. An exception counts as "not yet". */
  public static void await(String what, Callable<Boolean> condition) throws InterruptedException {
    long deadlineNs = System.nanoTime() + Duration.ofMinutes(8).toNanos();
    Exception last = null;
    while (System.nanoTime() - deadlineNs < 0) {
      try {
        if (condition.call()) {
          return;
        }
      } catch (Exception notYet) {
        last = notYet;
      }
      Thread.sleep(200);
    }
    throw new AssertionError("waited in vain for " + what, last);
  }

  /** The command that runs a class in a new, small JVM. */
  public static List<String> java(String classPath, String... arguments) {
    List<String> command = new ArrayList<>();
    command.add(Path.of(System.getProperty("java.home"), "bin", "java").toString());
    command.addAll(SMALL_JVM);
    command.addAll(List.of("-cp", classPath));
    command.addAll(List.of(arguments));
    return command;
  }

  /** Kills a process and its children, without letting them finish anything. */
  public static void kill(Process process) {
    if (!process.isAlive()) {
      // Another process may have its ID by now, and would lose its children.
      return;
    }
    List<ProcessHandle> children = process.descendants().toList();
    process.destroyForcibly();
    children.forEach(ProcessHandle::destroyForcibly);
    process.onExit().join();
  }

  /** The CPU time that these processes have used together. */
  public static long cpuNs(List<ProcessHandle> all) {
    return all.stream()
        .mapToLong(one -> one.info().totalCpuDuration().orElse(Duration.ZERO).toNanos())
        .sum();
  }

  /** The first code block of a page that has this language and contains this text. */
  public static String block(Path page, String language, String text) throws IOException {
    for (String part : Files.readString(page).split("\n```")) {
      if (part.startsWith(language + "\n") && part.contains(text)) {
        return part.substring(language.length() + 1);
      }
    }
    throw new AssertionError(page + " has no " + language + " block with " + text);
  }

  /** A server and the processes that it has started. */
  public static List<ProcessHandle> family(Process server) {
    List<ProcessHandle> all = new ArrayList<>(server.descendants().toList());
    all.add(server.toHandle());
    return all;
  }

  /** The directory of the test. */
  public Path directory() {
    return directory;
  }

  /** Starts a server, whose output goes to {@code NAME.log}. */
  public Process start(String name, Map<String, String> variables, List<String> command) {
    ProcessBuilder builder =
        new ProcessBuilder(command)
            .directory(directory.toFile())
            .redirectErrorStream(true)
            .redirectOutput(
                ProcessBuilder.Redirect.appendTo(directory.resolve(name + ".log").toFile()));
    builder.environment().keySet().removeIf(variable -> variable.startsWith("HOLDFAST_"));
    builder.environment().putAll(variables);
    try {
      Process process = builder.start();
      started.add(process);
      return process;
    } catch (IOException failed) {
      throw new UncheckedIOException(failed);
    }
  }

  /** Runs a command that has to succeed, and returns its output. */
  public String run(Map<String, String> variables, List<String> command)
      throws IOException, InterruptedException {
    String name = "command-" + started.size();
    Process process = start(name, variables, command);
    boolean ended = process.waitFor(8, TimeUnit.MINUTES);
    String output = Files.readString(directory.resolve(name + ".log"));
    if (!ended || process.exitValue() != 0) {
      throw new AssertionError(command.get(0) + " has failed:\n" + output);
    }
    return output;
  }

  @Override
  public void close() {
    started.forEach(Processes::kill);
    Runtime.getRuntime().removeShutdownHook(atExit);
  }
}
