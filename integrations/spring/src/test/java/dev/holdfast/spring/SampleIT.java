package dev.holdfast.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.junit.TestNode;
import dev.holdfast.testing.Cluster;
import dev.holdfast.testing.Processes;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.io.CleanupMode;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.openqa.selenium.Cookie;
import org.springframework.util.FileSystemUtils;

/** A copy of the sample, built with each Spring Boot, on three nodes with TLS and roles. */
class SampleIT {
  private static final String EMAIL = "mia@example.com";
  private static final String FIRST = "correct horse";
  private static final String SECOND = "battery staple";
  private static final String IN = "Hello, Mia.";
  private static final String OUT = "Forgot your password?";

  @TempDir(cleanup = CleanupMode.ON_SUCCESS)
  Path directory;

  private Cluster cluster;
  private Browser browser;
  private String home;

  static String[] versions() {
    return System.getProperty("boot.versions").split(",");
  }

  @ParameterizedTest
  @MethodSource("versions")
  void aPersonUsesTheSampleWhileLeadersAreKilled(String version) throws Exception {
    try (var processes = new Processes(directory);
        var opened = new Browser(directory)) {
      browser = opened;
      startCluster(processes);
      startSample(processes, version);
      signUp();
      logInAndOut();
      reset();
      changePassword();
      leaveAndReturn();
      monitor();
      assertThat(log())
          .contains("(v" + version + ")")
          .doesNotContain("spring-guests")
          .doesNotContain(
              FIRST, SECOND, "$argon2", "code=", "generated security password", " ERROR ");
    }
  }

  private void signUp() throws Exception {
    askToSignUp("mia@" + "x.".repeat(200) + "com").assertSays("not valid");
    askToSignUp(EMAIL).assertSays("Look for a link");
    choose("short").assertSays("at least 12");
    browser.type("password", FIRST).press("Save").assertSays("Your password is set");
    choose(SECOND).assertSays("no longer valid");
  }

  private void logInAndOut() throws Exception {
    logIn(SECOND).assertSays("is wrong");
    Cookie anonymous = browser.cookie("sid");
    browser.type("username", EMAIL).type("password", FIRST);
    pressWithoutLeader("Log in").assertSays(IN);
    Cookie laptop = browser.cookie("sid");
    assertTrue(laptop.isHttpOnly());
    assertEquals("Strict", laptop.getSameSite());
    browser.with(anonymous).open(home).assertSays(OUT);

    Cookie phone = logIn(FIRST).assertSays(IN).cookie("sid");
    browser.press("Log out").assertSays("logged out");
    browser.with(phone).open(home).assertSays(OUT);
    Cookie tablet = logIn(FIRST).assertSays(IN).cookie("sid");
    browser.with(laptop).open(home).assertSays(IN);
    pressWithoutLeader("Log out everywhere").assertSays("logged out");
    browser.with(laptop).open(home).assertSays(OUT);
    browser.with(tablet).open(home).assertSays(OUT);
  }

  private void reset() throws Exception {
    Cookie before = logIn(FIRST).assertSays(IN).cookie("sid");
    for (String email : List.of("nobody@example.com", "MIA@example.com")) {
      browser
          .with()
          .open(home + "reset")
          .type("email", email)
          .press("Send me a link")
          .assertSays("a link is in your mail");
    }
    browser.open(lastLink()).type("password", SECOND);
    pressWithoutLeader("Save").assertSays("Your password is set");
    browser.with(before).open(home).assertSays(OUT);
    logIn(FIRST).assertSays("is wrong");
    logIn(SECOND).assertSays(IN);
  }

  private void changePassword() throws Exception {
    Cookie phone = browser.cookie("sid");
    logIn(SECOND).type("old", FIRST).type("password", FIRST);
    browser.press("Change password").assertSays("current password is wrong");
    browser.type("old", SECOND).type("password", FIRST);
    browser.press("Change password").assertSays("Your password is changed").assertSays(IN);
    browser.with(phone).open(home).assertSays(OUT);
    logIn(FIRST).assertSays(IN);
  }

  private void leaveAndReturn() throws Exception {
    String id = lastLink().replaceAll(".*account=|&.*", "");
    for (String end : List.of("delete", "purge")) {
      cluster.command("account", end, id, "--reason", "asked");
      browser.open(home).assertSays(OUT);
      askToSignUp(EMAIL).assertSays("Look for a link");
      choose(FIRST).assertSays("Your password is set");
      logIn(FIRST).assertSays(IN);
    }
  }

  private void monitor() throws Exception {
    browser
        .open(home + "actuator/metrics/holdfast.client.attempts")
        .assertSays("CredentialService/RecordLogin");
    awaitHealth("UP");
    cluster.nodes().subList(0, 2).forEach(Processes::kill);
    awaitHealth("DOWN");
  }

  private void awaitHealth(String status) throws InterruptedException {
    String entry = "\"holdfast\":{\"status\":\"" + status;
    Processes.await(
        entry, () -> browser.with().open(home + "actuator/health").text().contains(entry));
  }

  private Browser askToSignUp(String email) throws InterruptedException {
    return browser
        .open(home + "sign-up")
        .type("name", "Mia")
        .type("email", email)
        .press("Send me a link");
  }

  private Browser choose(String password) throws Exception {
    return browser.open(lastLink()).type("password", password).press("Save");
  }

  private Browser logIn(String password) throws InterruptedException {
    return browser
        .with()
        .open(home)
        .type("username", EMAIL)
        .type("password", password)
        .press("Log in");
  }

  private Browser pressWithoutLeader(String label) throws InterruptedException {
    int killed = cluster.killLeader();
    browser.press(label);
    cluster.start(killed);
    return browser;
  }

  private String lastLink() throws IOException {
    String mails = Files.readString(directory.resolve("sample/target/mail.txt"));
    // Another spelling finds the account, too, but may be a stranger's mailbox.
    assertThat(mails.lines().filter(line -> line.startsWith("To: "))).containsOnly("To: " + EMAIL);
    return mails.substring(mails.lastIndexOf("http://")).strip();
  }

  private String log() throws IOException {
    return Files.readString(directory.resolve("sample.log"));
  }

  private void startCluster(Processes processes) throws Exception {
    cluster = new Cluster(processes, 3, Cluster.With.TLS);
    cluster.command("cert", "create-client", "shop.internal");
    cluster.command("access", "set", "ops.internal=operator", "shop.internal=login", "*=");
    String declare = Processes.block(WithNode.PAGE, "sh", "collection set");
    for (String line : declare.split("(?<!\\\\)\n")) {
      cluster.command(line.replace("holdfast ", "").split("[\\s\\\\]+"));
    }
  }

  private void startSample(Processes processes, String version) throws Exception {
    Path original = Path.of(System.getProperty("sample"));
    Path copy = directory.resolve("sample");
    FileSystemUtils.copyRecursively(original.resolve("src"), copy.resolve("src"));
    Files.copy(original.resolve("run"), copy.resolve("run"));
    Files.writeString(
        copy.resolve("pom.xml"),
        Files.readString(original.resolve("pom.xml"))
            .replaceFirst("<version>[^<]+", "<version>" + version));
    Map<String, String> variables = new HashMap<>(cluster.variables());
    variables.replaceAll((name, value) -> value.replace("ops.internal", "shop.internal"));
    variables.put("HOLDFAST_BIN", TestNode.program());
    variables.put(
        "JDK_JAVA_OPTIONS",
        String.join(" ", Processes.SMALL_JVM)
            + " \"-Dmaven.repo.local="
            + System.getProperty("repository")
            + '"');
    int port = Processes.freePort();
    home = "http://127.0.0.1:" + port + "/";
    Process sample =
        processes.start(
            "sample",
            variables,
            List.of(
                "bash",
                "sample/run",
                "--server.port=" + port,
                "--server.servlet.session.cookie.name=sid",
                "--server.servlet.session.cookie.same-site=strict",
                "--management.endpoints.web.exposure.include=health,metrics"));
    Processes.await("the sample", () -> !sample.isAlive() || log().contains("Started Application"));
    assertTrue(sample.isAlive(), log());
  }
}
