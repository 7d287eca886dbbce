package dev.holdfast;

import java.time.Instant;

/** A code to send to a person. {@code expireTime} is null if a late retry finds the code gone. */
public record Code(Secret value, Instant expireTime) {}
