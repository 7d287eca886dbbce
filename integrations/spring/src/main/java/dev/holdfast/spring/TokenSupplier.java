package dev.holdfast.spring;

import dev.holdfast.Settings;

/** A bean that gives the client its bearer token, in the place of {@code holdfast.token-file}. */
@FunctionalInterface
public interface TokenSupplier {
  /** The current token. {@link Settings#tokenSupplier} says when it is asked. */
  String token();
}
