package dev.holdfast;

import java.time.Instant;

/**
 * One of a person's devices.
 *
 * @param id stays the same when the session gets a new token. It cannot be used to authenticate
 * @param lastUseTime its last slide or other write
 * @param item has the session's value
 */
public record ListedSession(
    String id, Instant startTime, Instant lastUseTime, Instant expireTime, Item item) {}
