package dev.holdfast.spring;

import dev.holdfast.Settings;

/** A bean that changes the client's settings after the properties were applied. */
@FunctionalInterface
public interface SettingsCustomizer {
  /** Runs once, before the client is made. */
  void customize(Settings settings);
}
