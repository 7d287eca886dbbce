package dev.holdfast.spring;

import dev.holdfast.AttemptReport;
import dev.holdfast.Settings;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.Timer;
import io.micrometer.core.instrument.binder.MeterBinder;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;

/** Times the client's attempts. The registry comes later, so other meters may use the client. */
final class AttemptMeters implements MeterBinder, SettingsCustomizer {
  private final List<MeterRegistry> registries = new CopyOnWriteArrayList<>();

  @Override
  public void bindTo(MeterRegistry registry) {
    registries.add(registry);
  }

  @Override
  public void customize(Settings settings) {
    settings.onAttempt(this::record);
  }

  private void record(AttemptReport attempt) {
    for (MeterRegistry registry : registries) {
      Timer.builder("holdfast.client.attempts")
          .description("Attempts of calls to Holdfast")
          .tag("method", attempt.method())
          .tag("node", attempt.node())
          .tag("result", attempt.reason().isEmpty() ? attempt.code().name() : attempt.reason())
          .tag("retry", String.valueOf(attempt.number() > 1))
          .register(registry)
          .record(attempt.duration());
    }
  }
}
