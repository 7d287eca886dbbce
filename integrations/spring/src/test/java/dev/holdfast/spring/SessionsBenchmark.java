package dev.holdfast.spring;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.springframework.security.config.Customizer.withDefaults;

import dev.holdfast.Holdfast;
import dev.holdfast.Values;
import dev.holdfast.passwords.Passwords;
import dev.holdfast.testing.Cluster;
import dev.holdfast.testing.Postgres;
import dev.holdfast.testing.Processes;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.net.Socket;
import java.net.URI;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.LongAdder;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.context.annotation.Bean;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.authority.AuthorityUtils;
import org.springframework.security.core.userdetails.User;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.web.SecurityFilterChain;

/**
 * Requests with a session from 64 connections: on the starter, and on Spring Session JDBC with
 * PostgreSQL. The starter also runs with roles that each request takes from the account. Each store
 * has one node, has its data in memory, and syncs each write. The ways take turns. It runs only if
 * it is named.
 */
class SessionsBenchmark {
  private static final int CONNECTIONS = 64;
  private static final int SESSIONS = 1_000;
  private static final int SECONDS = Integer.getInteger("seconds", 5);
  private static final int ROUNDS = Integer.getInteger("rounds", 5);
  private static final int WARM_UPS = Integer.getInteger("warmups", 6);
  private static final String KEEP_ALIVE = "--server.tomcat.max-keep-alive-requests=-1";

  private static final LongAdder READS = new LongAdder();

  private record Way(String name, Site site, Process server, List<byte[]> requests) {}

  static class OnJdbc {
    @Bean
    UserDetailsService users() {
      return name -> User.withUsername(name).password("{noop}correct horse").roles("USER").build();
    }

    @Bean
    SecurityFilterChain shop(HttpSecurity http) throws Exception {
      return http.authorizeHttpRequests(r -> r.anyRequest().hasRole("USER"))
          .formLogin(withDefaults())
          .build();
    }
  }

  static class OnHoldfast {
    @Bean
    HoldfastLogins logins(Holdfast client) {
      return new HoldfastLogins(client);
    }

    @Bean
    SecurityFilterChain shop(HttpSecurity http, HoldfastLogins logins) throws Exception {
      return new OnJdbc().shop(http.with(logins.configurer(), withDefaults()));
    }

    /** A slide is the only write that these requests can cause. */
    @Bean
    SettingsCustomizer counting() {
      return settings ->
          settings.onAttempt(
              attempt -> READS.add(attempt.method().endsWith("/SlideSession") ? 0 : 1));
    }
  }

  static class WithRoles extends OnHoldfast {
    @Bean
    AccountAuthorities roles() {
      return account ->
          AuthorityUtils.createAuthorityList("ROLE_" + Values.of(account).get("role"));
    }
  }

  @Test
  void requests(@TempDir Path directory) throws Exception {
    try (var processes = new Processes(directory)) {
      List<Way> ways = new ArrayList<>(onHoldfast(processes));
      ways.add(onJdbc(processes));
      System.out.println(
          "| round | way | requests per second | JVM's CPU, us | server's CPU, us | reads |");
      for (int round = 1 - WARM_UPS; round <= ROUNDS; round++) {
        for (Way way : ways) {
          measure(round < 1 ? "warm-up" : Integer.toString(round), way);
        }
      }
      ways.forEach(way -> way.site().close());
    }
  }

  private static List<Way> onHoldfast(Processes processes) throws Exception {
    var cluster = new Cluster(processes, 1, Cluster.With.ROOT_KEY);
    for (String line : Processes.block(WithNode.PAGE, "sh", "collection set").split("\n")) {
      cluster.command(line.replace("holdfast ", "").split(" "));
    }
    try (Holdfast client = cluster.settings().connect()) {
      String hash = Passwords.hash(WithNode.PASSWORD);
      for (int at = 0; at < SESSIONS; at++) {
        String id = "p" + at;
        client.accounts().create(id, draft -> draft.email(id + "@example.com").set("role", "USER"));
        client.credentials().setPassword(id, hash);
      }
    }
    var arguments = List.of("--holdfast.endpoints=" + cluster.endpoints(), KEEP_ALIVE);
    Site plain = Site.of(OnHoldfast.class, arguments);
    Site withRoles = Site.of(WithRoles.class, arguments);
    List<byte[]> requests = loggedIn(plain);
    Process node = cluster.nodes().get(0);
    return List.of(
        new Way("starter", plain, node, requests),
        new Way("starter with roles", withRoles, node, requests));
  }

  private static Way onJdbc(Processes processes) throws Exception {
    var postgres = new Postgres(processes);
    var context =
        Site.start(
            OnJdbc.class,
            ".*(actuate|health|holdfast).*",
            List.of(
                "--spring.datasource.url=" + postgres.address,
                "--spring.datasource.hikari.maximum-pool-size=16",
                "--spring.session.jdbc.initialize-schema=always",
                KEEP_ALIVE));
    var site = new Site(Site.addressOf(context), context::close);
    List<byte[]> requests = loggedIn(site);
    postgres.fill("SELECT 1");
    return new Way("JDBC", site, postgres.server, requests);
  }

  private static List<byte[]> loggedIn(Site site) throws Exception {
    List<byte[]> requests = new ArrayList<>();
    for (int at = 0; at < SESSIONS; at++) {
      String cookie = site.device().logIn("p" + at, "").cookies.get("SESSION").getValue();
      String request = "GET / HTTP/1.1\r\nHost: shop\r\nCookie: SESSION=" + cookie + "\r\n\r\n";
      requests.add(request.getBytes(UTF_8));
    }
    return requests;
  }

  private static void measure(String round, Way way) throws Exception {
    List<ProcessHandle> jvm = List.of(ProcessHandle.current());
    long jvmNs = Processes.cpuNs(jvm);
    long serverNs = Processes.cpuNs(Processes.family(way.server()));
    long beginNs = System.nanoTime();
    var count = new AtomicInteger();
    READS.reset();
    WithNode.atOnce(
        Collections.nCopies(CONNECTIONS, way),
        same -> ask(way, count, beginNs + TimeUnit.SECONDS.toNanos(SECONDS)));
    System.out.printf(
        "| %s | %s | %.0f | %.1f | %.1f | %s |%n",
        round,
        way.name(),
        count.get() * 1e9 / (System.nanoTime() - beginNs),
        (Processes.cpuNs(jvm) - jvmNs) / 1e3 / count.get(),
        (Processes.cpuNs(Processes.family(way.server())) - serverNs) / 1e3 / count.get(),
        READS.sum() == 0 ? "" : "%.3f".formatted(READS.doubleValue() / count.get()));
  }

  /** An HTTP client would take as much CPU time as the application. */
  private static void ask(Way way, AtomicInteger count, long endNs) {
    try (var socket = new Socket("127.0.0.1", URI.create(way.site().address()).getPort());
        var in = new BufferedReader(new InputStreamReader(socket.getInputStream(), UTF_8))) {
      while (System.nanoTime() < endNs) {
        socket.getOutputStream().write(way.requests().get(count.getAndIncrement() % SESSIONS));
        assertTrue(in.readLine().startsWith("HTTP/1.1 200"));
        long length = -1;
        for (String line = in.readLine(); !line.isEmpty(); line = in.readLine()) {
          length =
              line.startsWith("Content-Length: ") ? Long.parseLong(line.substring(16)) : length;
        }
        assertEquals(length, in.skip(length));
      }
    } catch (IOException failed) {
      throw new UncheckedIOException(failed);
    }
  }
}
