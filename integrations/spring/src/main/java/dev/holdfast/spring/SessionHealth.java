package dev.holdfast.spring;

import dev.holdfast.Holdfast;

/** A bean that tells the health entry about the sessions. */
interface SessionHealth {
  /** Throws a {@code HoldfastException} if people get no sessions. */
  void check(Holdfast client);
}
