package dev.holdfast.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.Factor;
import dev.holdfast.testing.Processes;
import dev.holdfast.v1.Account;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestFactory;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.util.FileSystemUtils;

/** Applications in processes of their own, with the installed starter and each Spring Boot. */
class PageIT extends WithNode {
  private static final String IMPORTS =
      """
      package apps;
      import dev.holdfast.*;
      import dev.holdfast.spring.*;
      import jakarta.servlet.http.*;
      import java.time.Duration;
      import java.util.OptionalLong;
      import org.springframework.beans.factory.annotation.*;
      import org.springframework.context.annotation.*;
      import org.springframework.core.annotation.Order;
      import org.springframework.security.config.Customizer;
      import org.springframework.security.config.annotation.web.builders.HttpSecurity;
      import org.springframework.security.core.authority.AuthorityUtils;
      import org.springframework.security.core.userdetails.User;
      import org.springframework.security.provisioning.InMemoryUserDetailsManager;
      import org.springframework.security.web.SecurityFilterChain;
      import org.springframework.stereotype.Controller;
      import org.springframework.web.bind.annotation.PostMapping;
      """;

  /** What the page leaves to the reader of its examples for roles and codes. */
  private static final String CAREFUL =
      """
      @Import({Roles.class, CodePage.class})
      class Careful {
        @Bean HoldfastLogins logins(Holdfast client) { return new HoldfastLogins(client); }

        @Bean CodePage.Checker checker() {
          long step = System.currentTimeMillis() / 30_000;
          return (app, code) -> code.equals("right") ? OptionalLong.of(step) : OptionalLong.empty();
        }

        @Bean SecurityFilterChain shop(HttpSecurity http, HoldfastLogins logins) throws Exception {
          return http.with(logins.configurer(), h -> h.secondFactor("/code"))
              .authorizeHttpRequests(r -> r.requestMatchers("/code", "/error").permitAll()
                  .requestMatchers("/admin/").hasRole("ADMIN").anyRequest().hasRole("USER"))
              .formLogin(Customizer.withDefaults())
              .build();
        }
      }
      """;

  private static final String OAUTH2 =
      """
      <dependency>
        <groupId>org.springframework.boot</groupId>
        <artifactId>spring-boot-starter-oauth2-client</artifactId>
      </dependency>
      """;

  /** By the version of Spring Boot. */
  private static final Map<String, String> CLASS_PATHS = new HashMap<>();

  @TempDir static Path builds;

  private Processes processes;
  private Issuer issuer;

  static String[] versions() {
    return SampleIT.versions();
  }

  @BeforeEach
  void open() throws Exception {
    processes = new Processes(directory);
    issuer = new Issuer();
  }

  @AfterEach
  void stop() {
    processes.close();
    issuer.close();
  }

  @ParameterizedTest
  @MethodSource("versions")
  void theConfigurationsOfThePageWork(String version) throws Exception {
    String withoutOauth2 = classPath(version).replaceAll(":[^:]*(oauth2|nimbus)[^:]*", "");
    String hash = "--staff.hash={noop}quiet";
    String[] boss = {"Authorization", "Basic Ym9zczpxdWlldA=="};
    for (String name : List.of("Customers", "Staff")) {
      try (Site site = start(withoutOauth2, "apps." + name, arguments(List.of(hash)))) {
        Site.Device ada = site.device().logIn("ada", "&remember-me=on");
        assertEquals("account ada", ada.who());
        assertThat(ada.cookies.get("SESSION").getMaxAge()).isPositive();
        assertEquals(Site.OUT, site.device().get("/", boss));
        if (name.equals("Staff")) {
          assertEquals("status 403", ada.get("/admin/"));
          assertEquals("other boss", site.device().get("/admin/", boss));
        }
        assertThat(log("apps." + name)).doesNotContain(" WARN ", " ERROR ");
      }
    }
    try (Site site = start(classPath(version), "apps.Social", arguments(issuer.arguments()))) {
      assertEquals("account ada", site.device().logIn("ada", "").who());
      String who = issuer.logIn(site.device(), "town", "4711").who();
      Account made = holdfast.accounts().lookupExternal(issuer.address, "4711").orElseThrow();
      assertEquals("account " + made.getAccountId(), who);
      assertThat(log("apps.Social")).doesNotContain(" WARN ", " ERROR ");
    }
  }

  @ParameterizedTest
  @MethodSource("versions")
  void thePagesRolesAndCodesWork(String version) throws Exception {
    holdfast.credentials().add("ada", new Factor.Totp(new byte[20]));
    String withoutOauth2 = classPath(version).replaceAll(":[^:]*(oauth2|nimbus)[^:]*", "");
    try (Site site = start(withoutOauth2, "apps.Careful", arguments(List.of()))) {
      Site.Device ada = site.device().logIn("ada", "");
      ada.post("/code", "code=wrong");
      assertEquals(Site.OUT, ada.who());
      assertEquals("account ada", ada.post("/code", "code=right"));
      assertEquals(Site.OUT, site.device().logIn("ada", "").post("/code", "code=right"));
      assertEquals("status 403", ada.get("/admin/"));
      holdfast.accounts().update("ada", draft -> draft.set("admin", true));
      assertEquals("account ada", ada.get("/admin/"));
      for (int guesses = 0; guesses < 10; guesses++) {
        site.device().logIn("ada", "").post("/code", "code=wrong");
      }
      assertThat(holdfast.logins().findById("ada").orElseThrow().restrictions())
          .containsExactly("login_failures");
    }
  }

  @ParameterizedTest
  @MethodSource("versions")
  void anOwnLoginPageWorksWithEachWay(String version) throws Exception {
    resetPassword("ada");
    holdfast.accounts().update("ada", draft -> draft.external(issuer.address, "1815"));
    try (Site site = start(classPath(version), "apps.OwnPage", arguments(issuer.arguments()))) {
      assertEquals("account ada", site.device().logIn("ada", "").who());
      assertEquals("account ada", issuer.logIn(site.device(), "town", "1815").who());
      Site.Device device = site.device();
      assertThat(device.post("/ott/generate", "username=ada@example.com"))
          .contains("action=\"/login/ott\"");
      assertEquals("account ada", device.post("/login/ott", "token=" + device.get("/open/mail")));
    }
  }

  @TestFactory
  Stream<DynamicTest> noCellAdmitsUnderTheNewestBootAfterAotProcessing() throws Exception {
    Site site = processed(versions()[1], "apps.Everything", arguments(issuer.arguments()));
    return new Ways(this, site, issuer).all(true);
  }

  @Test
  void theOldestBootWorksAfterAotProcessing() throws Exception {
    try (Site site = processed(versions()[0], "apps.Everything", arguments(issuer.arguments()))) {
      assertEquals("account ada", site.device().logIn("ada", "").who());
    }
  }

  @ParameterizedTest
  @MethodSource("versions")
  void withoutTheBeanTheStartFailsWithTheSteps(String version) throws Exception {
    List<String> command = new ArrayList<>(Processes.java(classPath(version), "apps.Main"));
    command.addAll(
        List.of("apps.WithoutLogins$OwnTable", "--server.address=127.0.0.1", "--server.port=0"));
    command.addAll(arguments(List.of()));
    Process process = processes.start("refused", Map.of(), command);
    Processes.await("the end", () -> !process.isAlive());
    assertEquals(1, process.exitValue());
    assertThat(log("refused")).contains("needs a HoldfastLogins bean", "logins.configurer()");
  }

  private Site processed(String version, String name, List<String> arguments) throws Exception {
    Path sources = directory.resolve("generated");
    Path classes = directory.resolve("processed");
    List<String> command =
        new ArrayList<>(
            Processes.java(
                classPath(version), "org.springframework.boot.SpringApplicationAotProcessor"));
    command.addAll(List.of("apps.Main", sources + "", classes + "", classes + "", "a", "b", name));
    command.addAll(arguments);
    processes.run(Map.of(), command);
    String path = classes + ":" + classPath(version);
    compile(path, classes, sources);
    Site site = start(path, name, arguments, "-Dspring.aot.enabled=true");
    assertThat(log(name)).contains("AOT-processed");
    return site;
  }

  private Site start(String classPath, String name, List<String> arguments, String... options)
      throws Exception {
    int port = Processes.freePort();
    List<String> command = new ArrayList<>(Processes.java(classPath, options));
    command.addAll(
        List.of("apps.Main", name, "--server.address=127.0.0.1", "--server.port=" + port));
    command.addAll(arguments);
    Process process = processes.start(name, Map.of(), command);
    Processes.await(name, () -> !process.isAlive() || log(name).contains("Started Main"));
    assertTrue(process.isAlive(), log(name));
    return new Site("http://127.0.0.1:" + port, () -> Processes.kill(process));
  }

  private String log(String name) throws IOException {
    return Files.readString(directory.resolve(name + ".log"));
  }

  /** Compiles the package {@code apps} and the page, with the dependencies of the sample. */
  private String classPath(String version) throws Exception {
    if (CLASS_PATHS.containsKey(version)) {
      return CLASS_PATHS.get(version);
    }
    Path project = Files.createDirectories(builds.resolve(version));
    Files.writeString(
        project.resolve("pom.xml"),
        Files.readString(Path.of(System.getProperty("sample"), "pom.xml"))
            .replaceFirst("<version>[^<]+", "<version>" + version)
            .replaceFirst("<dependency>\\s*\\S+\\s*\\S+thymeleaf\\S+\\s*</dependency>", OAUTH2));
    Path jars = project.resolve("jars");
    processes.run(
        Map.of("JDK_JAVA_OPTIONS", String.join(" ", Processes.SMALL_JVM)),
        List.of(
            "mvn",
            "--batch-mode",
            "--file=" + project,
            "-Dmaven.repo.local=" + System.getProperty("repository"),
            "-Dmdep.outputFile=" + jars,
            "dependency:build-classpath"));
    Path sources = project.resolve("sources");
    FileSystemUtils.copyRecursively(Path.of("src/test/java/apps"), sources);
    for (String name : List.of("Customers", "Staff", "Social", "Roles", "CodePage")) {
      String block = Processes.block(PAGE, "java", "class " + name + " ");
      Files.writeString(sources.resolve(name + ".java"), IMPORTS + block);
    }
    Files.writeString(sources.resolve("Careful.java"), IMPORTS + CAREFUL);
    Path classes = project.resolve("classes");
    String path = classes + ":" + Files.readString(jars).strip();
    compile(path, classes, sources);
    CLASS_PATHS.put(version, path);
    return path;
  }

  private static void compile(String classPath, Path classes, Path sources) throws IOException {
    List<String> arguments =
        new ArrayList<>(List.of("-parameters", "-proc:none", "-cp", classPath, "-d", classes + ""));
    try (Stream<Path> files = Files.walk(sources)) {
      files.filter(Files::isRegularFile).forEach(file -> arguments.add(file.toString()));
    }
    var compiler = javax.tools.ToolProvider.getSystemJavaCompiler();
    assertEquals(0, compiler.run(null, null, null, arguments.toArray(String[]::new)));
  }
}
