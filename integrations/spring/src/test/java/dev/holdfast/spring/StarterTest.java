package dev.holdfast.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.junit.TestNode;
import io.micrometer.tracing.Tracer;
import io.micrometer.tracing.test.simple.SimpleCurrentTraceContext;
import io.micrometer.tracing.test.simple.SimpleTracer;
import jakarta.servlet.FilterChain;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.security.KeyStore;
import java.time.Duration;
import java.util.Base64;
import java.util.Collections;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.boot.actuate.health.HealthIndicator;
import org.springframework.boot.actuate.health.Status;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.security.servlet.SecurityAutoConfiguration;
import org.springframework.boot.autoconfigure.web.servlet.WebMvcAutoConfiguration;
import org.springframework.boot.test.context.FilteredClassLoader;
import org.springframework.boot.test.context.runner.WebApplicationContextRunner;
import org.springframework.boot.testcontainers.service.connection.ServiceConnection;
import org.springframework.context.annotation.Bean;
import org.springframework.mock.env.MockEnvironment;
import org.springframework.mock.web.MockHttpServletRequest;
import org.springframework.mock.web.MockHttpServletResponse;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.session.SessionRepository;
import org.springframework.session.security.web.authentication.SpringSessionRememberMeServices;
import org.springframework.session.web.http.CookieSerializer;

class StarterTest extends WithNode {
  private WebApplicationContextRunner application() {
    return starter().withUserConfiguration(RememberMeTest.Shop.class);
  }

  private WebApplicationContextRunner clientOnly() {
    return starter()
        .withPropertyValues("holdfast.security.enabled=false", "holdfast.session.enabled=false");
  }

  private WebApplicationContextRunner starter() {
    return new WebApplicationContextRunner()
        .withConfiguration(
            AutoConfigurations.of(
                HoldfastAutoConfiguration.class,
                HoldfastLoginsAutoConfiguration.class,
                HoldfastMonitoringAutoConfiguration.class,
                HoldfastTestNodeAutoConfiguration.class,
                HoldfastWiringAutoConfiguration.class,
                SecurityAutoConfiguration.class,
                WebMvcAutoConfiguration.class))
        .withPropertyValues(
            "holdfast.endpoints=" + node.endpoint(),
            "holdfast.realm=" + realm(),
            "holdfast.timeout=1m");
  }

  @ParameterizedTest
  @CsvSource({
    "tls-certificate=x, holdfast.tls-certificate",
    "timeout=0s, holdfast.timeout",
    "token-file=token, a token needs TLS",
    "endpoints=, no endpoints",
    "realm=absent, REALM_NOT_FOUND",
    "session.collection=absent, --sessions",
    "session.collection=plain, --sessions",
    "session.allowed-classes=*, no class or package"
  })
  void aWrongSettingStopsTheStart(String setting, String message) throws Exception {
    command("collection set plain");
    application()
        .withPropertyValues("holdfast." + setting)
        .run(context -> assertThat(context).getFailure().hasStackTraceContaining(message));
  }

  @Test
  void aPropertySpreadsTheReads() {
    // Only a client that chooses among the nodes asks for their list.
    var listed = new CompletableFuture<Void>();
    application()
        .withPropertyValues("holdfast.spread-reads=true")
        .run(
            context -> {
              var settings = context.getBean(HoldfastProperties.class).settings();
              settings.onAttempt(
                  attempt -> {
                    if (attempt.method().endsWith("/ListNodes")) {
                      listed.complete(null);
                    }
                  });
              try (Holdfast client = settings.connect()) {
                assertThat(client.accounts().get("ada")).isPresent();
                listed.get(1, TimeUnit.MINUTES);
              }
            });
  }

  @Test
  void theMetadataDescribesSpreadReads() throws IOException {
    var files =
        getClass().getClassLoader().getResources("META-INF/spring-configuration-metadata.json");
    StringBuilder all = new StringBuilder();
    for (var file : Collections.list(files)) {
      try (var in = file.openStream()) {
        all.append(new String(in.readAllBytes(), StandardCharsets.UTF_8));
      }
    }
    assertThat(all.toString()).contains("holdfast.spread-reads", "Whether all voters serve reads");
  }

  @Test
  void aSupplierBeanReachesTheClient() {
    application()
        .withBean(TokenSupplier.class, () -> () -> "a.b.c")
        .run(context -> assertThat(context).getFailure().hasStackTraceContaining("needs TLS"));
  }

  @Test
  void aMissingTokenIsAnOutage() throws Exception {
    // A token needs TLS. Any authority will do, because no call leaves the client.
    var trust = TrustManagerFactory.getInstance("PKIX");
    trust.init((KeyStore) null);
    var any = ((X509TrustManager) trust.getTrustManagers()[0]).getAcceptedIssuers()[0];
    String pem =
        "-----BEGIN CERTIFICATE-----\n%s\n-----END CERTIFICATE-----\n"
            .formatted(Base64.getMimeEncoder().encodeToString(any.getEncoded()));
    var response = new MockHttpServletResponse();
    clientOnly()
        .withPropertyValues(
            "holdfast.timeout=5s",
            "holdfast.tls-ca=" + Files.writeString(directory.resolve("ca.pem"), pem))
        .withBean(TokenSupplier.class, () -> () -> "")
        .run(
            context -> {
              var accounts = context.getBean(Holdfast.class).accounts();
              FilterChain page =
                  (in, out) -> {
                    throw assertThrows(HoldfastException.Denied.class, () -> accounts.get("ada"));
                  };
              new OutageFilter().doFilter(new MockHttpServletRequest(), response, page);
            });
    assertEquals(503, response.getStatus());
  }

  @ParameterizedTest
  @CsvSource({"90, 90", "0, -1"})
  void theApplicationChoosesTheTimeout(String setting, long seconds) {
    application()
        .withPropertyValues("server.servlet.session.timeout=" + setting)
        .run(
            context ->
                assertEquals(
                    Duration.ofSeconds(seconds),
                    context
                        .getBean(HoldfastSessions.class)
                        .createSession()
                        .getMaxInactiveInterval()));
  }

  @Test
  void theHealthEntryNamesADroppedCollection() {
    application()
        .run(
            context -> {
              var entry = context.getBean(HealthIndicator.class);
              assertEquals(Status.UP, entry.health().getStatus());
              command("collection drop sessions_guests");
              assertEquals(Status.DOWN, entry.health().getStatus());
              assertThat(entry.health().toString()).contains("sessions_guests");
            });
  }

  static class OwnNode {
    @Bean
    @ServiceConnection
    TestNode node() {
      return new TestNode();
    }
  }

  @Test
  void aServiceConnectionReplacesTheProperties() {
    application()
        .withUserConfiguration(OwnNode.class)
        .run(
            context -> {
              assertThat(context.getBean(Holdfast.class).accounts().get("ada")).isEmpty();
              var sessions = context.getBean(HoldfastSessions.class);
              var session = sessions.createSession();
              sessions.save(session);
              assertThat(sessions.findById(session.getId()).stored().owner()).isEqualTo("-");
            });
  }

  @Test
  void theCookieOfBoot4OutlastsTheBrowserIfAsked() {
    var request = new MockHttpServletRequest();
    var response = new MockHttpServletResponse();
    request.setParameter("remember-me", "on");
    new SpringSessionRememberMeServices().loginSuccess(request, response, null);
    new SessionFilters.WithoutBootsModule()
        .holdfastCookieSerializer(new MockEnvironment())
        .writeCookieValue(new CookieSerializer.CookieValue(request, response, "id"));
    assertThat(response.getHeader("Set-Cookie")).contains("Max-Age");
  }

  @Test
  void eachPartCanBeLeftOut() {
    clientOnly()
        .withClassLoader(
            new FilteredClassLoader(
                "io.micrometer",
                "org.springframework.boot.actuate",
                "org.springframework.boot.health"))
        .run(
            context ->
                assertThat(context)
                    .hasSingleBean(Holdfast.class)
                    .doesNotHaveBean(AuthenticationProvider.class)
                    .doesNotHaveBean(SessionRepository.class)
                    .doesNotHaveBean(SettingsCustomizer.class)
                    .doesNotHaveBean(HealthIndicator.class));
  }

  @Test
  void theApplicationStartsDuringAnOutageAndIsDown() throws IOException {
    try (var silent = new ServerSocket(0, 8, InetAddress.getByName("127.0.0.1"))) {
      application()
          .withPropertyValues(
              "holdfast.endpoints=127.0.0.1:" + silent.getLocalPort(), "holdfast.timeout=200ms")
          .run(
              context ->
                  assertEquals(
                      Status.DOWN, context.getBean(HealthIndicator.class).health().getStatus()));
    }
  }

  @Test
  void aCallAsksForTheCurrentSpan() {
    var asked = new AtomicInteger();
    var tracer =
        new SimpleTracer() {
          @Override
          public SimpleCurrentTraceContext currentTraceContext() {
            asked.incrementAndGet();
            return super.currentTraceContext();
          }
        };
    application()
        .withBean(Tracer.class, () -> tracer)
        .run(context -> assertThat(context).hasNotFailed());
    assertTrue(asked.get() > 0);
    var span =
        tracer
            .traceContextBuilder()
            .traceId("a".repeat(16))
            .spanId("b".repeat(16))
            .sampled(true)
            .build();
    assertEquals(
        "00-0000000000000000aaaaaaaaaaaaaaaa-bbbbbbbbbbbbbbbb-01",
        HoldfastMonitoringAutoConfiguration.Traces.traceparent(span));
  }
}
