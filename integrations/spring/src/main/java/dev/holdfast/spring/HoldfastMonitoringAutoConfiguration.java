package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import io.micrometer.core.instrument.binder.MeterBinder;
import io.micrometer.tracing.TraceContext;
import io.micrometer.tracing.Tracer;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Optional;
import java.util.UUID;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.actuate.health.Health;
import org.springframework.boot.actuate.health.HealthIndicator;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBooleanProperty;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingClass;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/** Health, meters and traces, each if the application has the library for it. */
@AutoConfiguration(after = HoldfastAutoConfiguration.class)
public class HoldfastMonitoringAutoConfiguration {
  private static final System.Logger LOG =
      System.getLogger(HoldfastMonitoringAutoConfiguration.class.getName());
  private static final String HEALTH = "management.health.holdfast.enabled";
  private static final Duration HEALTH_TIMEOUT = Duration.ofSeconds(3);

  /** The read needs a quorum, the realm and a role. The account need not exist. */
  private static Optional<String> trouble(
      Holdfast holdfast, HoldfastProperties properties, ObjectProvider<SessionHealth> sessions) {
    try {
      Holdfast client = holdfast.withTimeout(HEALTH_TIMEOUT);
      client.accounts().get("health-check");
      if (properties.security().enabled() || properties.session().enabled()) {
        tryChange(client);
      }
      sessions.ifAvailable(all -> all.check(client));
      return Optional.empty();
    } catch (HoldfastException failed) {
      return Optional.of(failed.getMessage());
    }
  }

  /**
   * A cluster that a restore has replaced still serves reads, and refuses only changes. This one
   * changes nothing, because its account does not exist.
   */
  private static void tryChange(Holdfast client) {
    try {
      client.logins().failed("health-check-" + UUID.randomUUID(), "health_check");
    } catch (HoldfastException refused) {
      if (CurrentRequest.isOutage(refused)) {
        throw refused;
      }
      if (!(refused instanceof HoldfastException.NotFound)) {
        LOG.log(Level.WARNING, "cannot check that the cluster takes changes: " + refused);
      }
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(HealthIndicator.class)
  @ConditionalOnBooleanProperty(name = HEALTH, matchIfMissing = true)
  static class Boot3Health {
    @Bean
    HealthIndicator holdfastHealthIndicator(
        Holdfast holdfast, HoldfastProperties properties, ObjectProvider<SessionHealth> sessions) {
      return () ->
          trouble(holdfast, properties, sessions)
              .map(why -> Health.down().withDetail("error", why))
              .orElseGet(Health::up)
              .build();
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(org.springframework.boot.health.contributor.HealthIndicator.class)
  @ConditionalOnMissingClass("org.springframework.boot.actuate.health.HealthIndicator")
  @ConditionalOnBooleanProperty(name = HEALTH, matchIfMissing = true)
  static class Boot4Health {
    @Bean
    org.springframework.boot.health.contributor.HealthIndicator holdfastHealthIndicator(
        Holdfast holdfast, HoldfastProperties properties, ObjectProvider<SessionHealth> sessions) {
      return () -> {
        var health = org.springframework.boot.health.contributor.Health.up();
        trouble(holdfast, properties, sessions)
            .ifPresent(why -> health.down().withDetail("error", why));
        return health.build();
      };
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(MeterBinder.class)
  static class Meters {
    @Bean
    AttemptMeters holdfastMeters() {
      return new AttemptMeters();
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(Tracer.class)
  static class Traces {
    @Bean
    SettingsCustomizer holdfastTraces(ObjectProvider<Tracer> tracers) {
      return settings ->
          tracers.ifUnique(
              tracer ->
                  settings.traceparent(() -> traceparent(tracer.currentTraceContext().context())));
    }

    static String traceparent(TraceContext span) {
      if (span == null || span.traceId().isEmpty()) {
        return null;
      }
      // Brave's trace IDs may have only 64 bits.
      String padding = "0".repeat(Math.max(0, 32 - span.traceId().length()));
      String flags = Boolean.TRUE.equals(span.sampled()) ? "01" : "00";
      return String.join("-", "00", padding + span.traceId(), span.spanId(), flags);
    }
  }
}
