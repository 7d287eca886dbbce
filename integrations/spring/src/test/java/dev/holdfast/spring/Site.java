package dev.holdfast.spring;

import static org.junit.jupiter.api.Assertions.assertTrue;

import apps.Main;
import java.net.HttpCookie;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.boot.context.annotation.ImportCandidates;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ConfigurableApplicationContext;

/** A running application of the package {@code apps}, and the devices that visit it. */
record Site(String address, Runnable stop) implements AutoCloseable {
  static final String OUT = "out";

  /** The class path has Boot 3, the health module of Boot 4, and Spring Session JDBC. */
  static final String UNUSED = ".*(actuate|health|Monitoring|jdbc).*";

  private static final Pattern CSRF = Pattern.compile("name=\"_csrf\"[^>]* value=\"([^\"]+)");

  /** Starts it in this process. */
  static Site of(Class<?> configuration, List<String> arguments) {
    ConfigurableApplicationContext context = start(configuration, UNUSED, arguments);
    return new Site(addressOf(context), context::close);
  }

  static ConfigurableApplicationContext start(
      Class<?> configuration, String unused, List<String> arguments) {
    return new SpringApplicationBuilder(Main.class, configuration)
        .properties(
            "server.address=127.0.0.1",
            "server.port=0",
            "spring.main.banner-mode=off",
            "logging.level.root=warn",
            "logging.level.dev.holdfast.spring=info",
            "spring.autoconfigure.exclude=" + autoConfigurations(unused))
        .run(arguments.toArray(String[]::new));
  }

  static String autoConfigurations(String pattern) {
    return ImportCandidates.load(AutoConfiguration.class, null).getCandidates().stream()
        .filter(name -> name.matches(pattern))
        .collect(Collectors.joining(","));
  }

  static String addressOf(ApplicationContext context) {
    return "http://127.0.0.1:" + context.getEnvironment().getProperty("local.server.port");
  }

  Device device() {
    return new Device();
  }

  @Override
  public void close() {
    stop.run();
  }

  /** A browser without scripts. It shows the login form as {@link #OUT}. */
  final class Device {
    private static final HttpClient CLIENT =
        HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    final Map<String, HttpCookie> cookies = new HashMap<>();

    String get(String path, String... headers) throws Exception {
      HttpRequest.Builder request = to(path);
      return shown(send(headers.length == 0 ? request : request.headers(headers)));
    }

    /** Sends a form with the token of the login page. */
    String post(String path, String form) throws Exception {
      Matcher token = CSRF.matcher(send(to("/login")).body());
      assertTrue(token.find());
      var body = HttpRequest.BodyPublishers.ofString(form + "&_csrf=" + token.group(1));
      return shown(
          send(to(path).header("Content-Type", "application/x-www-form-urlencoded").POST(body)));
    }

    Device logIn(String id, String more) throws Exception {
      post("/login", "username=" + id + "@example.com&password=correct+horse" + more);
      return this;
    }

    String who() throws Exception {
      return get("/");
    }

    /** Another device, which has a copy of this cookie. */
    Device copy(String cookie) {
      var other = new Device();
      other.cookies.put(cookie, Objects.requireNonNull(cookies.get(cookie), cookie));
      return other;
    }

    /** This browser after a restart, which drops the cookies without an expiry. */
    Device restarted() {
      var other = new Device();
      other.cookies.putAll(cookies);
      other.cookies.values().removeIf(cookie -> cookie.getMaxAge() < 0);
      return other;
    }

    private HttpRequest.Builder to(String path) {
      return HttpRequest.newBuilder(URI.create(address).resolve(path))
          .header("Accept", "text/html,*/*");
    }

    private HttpResponse<String> send(HttpRequest.Builder request) throws Exception {
      String all =
          cookies.values().stream()
              .map(cookie -> cookie.getName() + "=" + cookie.getValue())
              .collect(Collectors.joining("; "));
      var response =
          CLIENT.send(request.header("Cookie", all).build(), HttpResponse.BodyHandlers.ofString());
      for (String header : response.headers().allValues("Set-Cookie")) {
        HttpCookie cookie = HttpCookie.parse(header).get(0);
        cookies.compute(cookie.getName(), (name, old) -> cookie.hasExpired() ? null : cookie);
      }
      Optional<String> next = response.headers().firstValue("Location");
      return next.isPresent() ? send(to(next.get())) : response;
    }

    private static String shown(HttpResponse<String> response) {
      if (response.statusCode() != 200) {
        return "status " + response.statusCode();
      }
      return response.uri().getPath().equals("/login") ? OUT : response.body();
    }
  }
}
