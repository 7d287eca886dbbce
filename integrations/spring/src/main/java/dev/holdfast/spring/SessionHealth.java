package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import java.util.Optional;

/** A bean that tells the health entry about the sessions. */
interface SessionHealth {
  /** Why people get no sessions, if they get none. */
  Optional<String> trouble(Holdfast client);
}
