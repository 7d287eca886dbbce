package dev.holdfast.spring;

import java.time.Instant;
import org.springframework.session.Session;

/**
 * One of the sessions of the person who is logged in.
 *
 * @param id for {@link HoldfastLogins#logOutDevice}. It stays the same when the session gets a new
 *     ID. It does not work as a cookie, so a page may show it
 * @param isCurrent whether it is the session of this request
 * @param session has its attributes, such as a name that the application has given the device
 */
public record Device(
    String id, Instant startTime, Instant lastUseTime, boolean isCurrent, Session session) {}
