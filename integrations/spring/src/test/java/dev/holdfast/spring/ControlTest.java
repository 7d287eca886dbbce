package dev.holdfast.spring;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.net.CookieManager;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.Base64;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Collectors;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.boot.context.annotation.ImportCandidates;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.security.authentication.event.AuthenticationSuccessEvent;
import org.springframework.security.oauth2.client.registration.InMemoryClientRegistrationRepository;

/** Gives the same events to the {@link Library} on Spring's JDBC stores and on the starter. */
class ControlTest extends WithNode {
  private static final String ADA = "username=ada@example.com&password=correct+horse";

  private final AtomicInteger calls = new AtomicInteger();
  private Issuer issuer;
  private ConfigurableApplicationContext site;
  private Map<String, Object> seen;

  private final class Device {
    private final CookieManager cookies = new CookieManager();
    private final HttpClient client =
        HttpClient.newBuilder()
            .version(HttpClient.Version.HTTP_1_1)
            .cookieHandler(cookies)
            .followRedirects(HttpClient.Redirect.NORMAL)
            .build();

    String get(String path) throws Exception {
      return send(to(path));
    }

    String logIn(String query) throws Exception {
      return send(to("/login?" + query).POST(HttpRequest.BodyPublishers.noBody()));
    }

    String withSession(String id) throws Exception {
      return send(to("/").header("Cookie", "SESSION=" + base64(id)));
    }

    String send(HttpRequest.Builder request) throws Exception {
      var response = client.send(request.build(), HttpResponse.BodyHandlers.ofString());
      return response.statusCode() == 200 ? response.body() : "status " + response.statusCode();
    }
  }

  @BeforeEach
  void startIssuer() throws Exception {
    issuer = new Issuer();
  }

  @AfterEach
  void stop() {
    issuer.close();
    if (site != null) {
      site.close();
    }
  }

  @Test
  void theStarterDiffersFromJdbcOnlyByAdmittingLess() throws Exception {
    start(Library.OnJdbc.class);
    Map<String, Object> expected =
        events(() -> site.getBean(JdbcTemplate.class).update("UPDATE users SET enabled = false"));
    site.close();
    assertEquals("in", expected.put("another device after a new password", "out"));
    assertEquals("in", expected.put("a listed ID as a cookie", "out"));
    assertEquals("in", expected.put("a session after a ban", "out"));
    assertEquals("", expected.put("a large value", "status 500"));
    assertEquals("", expected.put("a class that is not listed", "status 500"));
    start(Library.OnHoldfast.class, "holdfast.endpoints=" + node.endpoint(), "holdfast.timeout=1m");
    assertEquals(expected, events(() -> holdfast.accounts().restrict("ada", "fraud")));
  }

  /** A handler of that success could issue a token, which needs no session. */
  @Test
  void aBannedAccountHasNoSuccessfulSocialLogin() throws Exception {
    start(Library.OnHoldfast.class, "holdfast.endpoints=" + node.endpoint(), "holdfast.timeout=1m");
    var successes = new AtomicInteger();
    site.addApplicationListener(
        event -> successes.addAndGet(event instanceof AuthenticationSuccessEvent ? 1 : 0));
    issuer.subject = "ada";
    issuer.audience = "library";
    assertEquals("in", new Device().get("/oauth2/authorization/town"));
    holdfast.accounts().restrict("ada", "fraud");
    assertEquals("out", new Device().get("/oauth2/authorization/town"));
    assertEquals(1, successes.get());
  }

  @Test
  void aRequestMakesOneCallDuringAnOutageAndEndsWith503() throws Exception {
    try (var silent = new ServerSocket(0, 8, InetAddress.getByName("127.0.0.1"))) {
      String endpoints = "holdfast.endpoints=127.0.0.1:" + silent.getLocalPort();
      start(Library.OnHoldfast.class, endpoints, "holdfast.timeout=200ms");
      calls.set(0);
      var device = new Device();
      assertEquals("out", device.get("/"));
      List<String> answers =
          List.of(
              device.withSession("any"),
              device.get("/keep"),
              device.logIn(ADA),
              device.send(to("/").header("Authorization", "Basic " + base64("ada:pw"))));
      assertThat(answers).containsOnly("status 503").hasSize(calls.get());
    }
  }

  private Map<String, Object> events(Runnable ban) throws Exception {
    seen = new LinkedHashMap<>();
    issuer.subject = "town|4711";
    issuer.audience = "another";
    assertEquals("out", new Device().get("/oauth2/authorization/town"));
    assertEquals("out", new Device().logIn(ADA + "s"));
    issuer.audience = "library";
    for (String login : List.of(ADA, "username=desk&password=quiet", "social")) {
      useThreeDevices(login);
    }
    changePassword();
    seen.put("a large value", new Device().get("/odd?large=true"));
    seen.put("a class that is not listed", new Device().get("/odd?large=false"));
    var banned = new Device();
    assertEquals("in", banned.logIn(ADA + "s"));
    ban.run();
    seen.put("a session after a ban", banned.get("/"));
    assertEquals("out", new Device().logIn(ADA + "s"));
    return seen;
  }

  private void useThreeDevices(String login) throws Exception {
    List<Device> devices = List.of(new Device(), new Device(), new Device());
    for (Device device : devices) {
      assertEquals("", device.get("/keep"));
      boolean isSocial = login.equals("social");
      assertEquals("in", isSocial ? device.get("/oauth2/authorization/town") : device.logIn(login));
    }
    assertEquals("out", devices.get(0).get("/"), login);
    assertEquals("in", devices.get(1).get("/"), login);
    Device last = devices.get(2);
    seen.put("values after " + login, last.get("/kept"));
    String other = last.get("/others");
    seen.put("a listed ID as a cookie", new Device().withSession(other));
    last.get("/end?id=" + other);
    assertEquals("out", devices.get(1).get("/"), login);
    assertEquals("", last.get("/others"), login);
    last.get("/logout");
    assertEquals("out", last.get("/"), login);
  }

  private void changePassword() throws Exception {
    var laptop = new Device();
    var phone = new Device();
    laptop.logIn(ADA + "&remember-me=on");
    phone.logIn(ADA);
    assertThat(laptop.cookies.getCookieStore().getCookies().get(0).getMaxAge()).isPositive();
    assertEquals("false", laptop.get("/confirm?password=wrong"));
    assertEquals("true", laptop.get("/confirm?password=correct+horse"));
    assertEquals("out", new Device().logIn(ADA.replace("@example.com", "")));
    assertEquals("false", laptop.get("/password?old=wrong&next=stolen"));
    assertEquals("true", laptop.get("/password?old=correct+horse&next=correct+horses"));
    assertEquals("in", laptop.get("/"));
    assertThat(laptop.cookies.getCookieStore().getCookies().get(0).getMaxAge()).isPositive();
    seen.put("another device after a new password", phone.get("/"));
    assertEquals("out", new Device().logIn(ADA));
    assertEquals("in", new Device().logIn(ADA + "s"));
  }

  private void start(Class<?> stores, String... properties) {
    String unused = ".*(actuate|health|Monitoring|%s).*";
    String other = stores == Library.OnJdbc.class ? "holdfast" : "jdbc";
    String excluded =
        ImportCandidates.load(AutoConfiguration.class, null).getCandidates().stream()
            .filter(name -> name.matches(unused.formatted(other)))
            .collect(Collectors.joining(","));
    // Each call asks for its trace once.
    SettingsCustomizer counting =
        settings ->
            settings.traceparent(
                () -> {
                  calls.incrementAndGet();
                  return null;
                });
    var clients = new InMemoryClientRegistrationRepository(issuer.registration());
    site =
        new SpringApplicationBuilder(Library.class, stores)
            .initializers(
                context -> {
                  context.getBeanFactory().registerSingleton("counting", counting);
                  context.getBeanFactory().registerSingleton("clients", clients);
                })
            .properties(properties)
            .properties(
                "server.address=127.0.0.1",
                "server.port=0",
                "spring.main.banner-mode=off",
                "logging.level.root=warn",
                "spring.autoconfigure.exclude=" + excluded,
                "holdfast.realm=" + realm())
            .run();
  }

  private HttpRequest.Builder to(String path) {
    String port = site.getEnvironment().getProperty("local.server.port");
    return HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + port + path));
  }

  private static String base64(String text) {
    return Base64.getEncoder().encodeToString(text.getBytes(UTF_8));
  }
}
