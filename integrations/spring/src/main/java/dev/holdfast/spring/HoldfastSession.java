package dev.holdfast.spring;

import java.time.Duration;
import java.time.Instant;
import java.util.HashSet;
import java.util.Optional;
import java.util.Set;
import org.springframework.session.MapSession;
import org.springframework.session.Session;

/** One request's copy of a session. It knows what the request has changed. */
public final class HoldfastSession implements Session {
  /** The item that this copy is based on, and its account's revision at the last check. */
  record Stored(
      String owner,
      String key,
      String etag,
      Instant accessTime,
      long revision,
      Optional<String> principal) {}

  /** The longest life of an item. */
  private static final Duration TTL_MAX = Duration.ofDays(3_650);

  private final MapSession values;
  private final Set<String> changed = new HashSet<>();
  private boolean hasNewInterval;
  private boolean hasNewRevision;
  private Stored stored;

  HoldfastSession(MapSession values, Stored stored) {
    this.values = values;
    this.stored = stored;
  }

  /** As in Spring Session, a negative interval means no timeout, and zero ends the session. */
  static Duration ttl(Session session) {
    Duration interval = session.getMaxInactiveInterval();
    return interval.isNegative() || interval.compareTo(TTL_MAX) > 0 ? TTL_MAX : interval;
  }

  /** Null until the first save. */
  synchronized Stored stored() {
    return stored;
  }

  synchronized boolean isChanged() {
    return hasNewInterval || hasNewRevision || !changed.isEmpty();
  }

  /** The next save must store the revision, before the checked changes leave the history. */
  synchronized void markNewRevision() {
    hasNewRevision = true;
  }

  synchronized void saved(Stored now) {
    stored = now;
    changed.clear();
    hasNewInterval = false;
    hasNewRevision = false;
  }

  synchronized void setId(String id) {
    values.setId(id);
  }

  /** Takes over what another request has saved, except for what this one has changed. */
  synchronized void rebase(HoldfastSession newer) {
    Set<String> names = new HashSet<>(values.getAttributeNames());
    names.addAll(newer.getAttributeNames());
    names.removeAll(changed);
    names.forEach(name -> values.setAttribute(name, newer.getAttribute(name)));
    if (!hasNewInterval) {
      values.setMaxInactiveInterval(newer.getMaxInactiveInterval());
    }
    stored = newer.stored();
  }

  @Override
  public synchronized String getId() {
    return values.getId();
  }

  @Override
  public synchronized String changeSessionId() {
    return values.changeSessionId();
  }

  @Override
  public synchronized <T> T getAttribute(String name) {
    return values.getAttribute(name);
  }

  @Override
  public synchronized Set<String> getAttributeNames() {
    return values.getAttributeNames();
  }

  @Override
  public synchronized void setAttribute(String name, Object value) {
    if (value != null || values.getAttribute(name) != null) {
      changed.add(name);
      values.setAttribute(name, value);
    }
  }

  @Override
  public void removeAttribute(String name) {
    setAttribute(name, null);
  }

  @Override
  public Instant getCreationTime() {
    return values.getCreationTime();
  }

  @Override
  public synchronized void setLastAccessedTime(Instant time) {
    values.setLastAccessedTime(time);
  }

  @Override
  public synchronized Instant getLastAccessedTime() {
    return values.getLastAccessedTime();
  }

  @Override
  public synchronized void setMaxInactiveInterval(Duration interval) {
    hasNewInterval = true;
    values.setMaxInactiveInterval(interval);
  }

  @Override
  public synchronized Duration getMaxInactiveInterval() {
    return values.getMaxInactiveInterval();
  }

  @Override
  public boolean isExpired() {
    return Instant.now().isAfter(getLastAccessedTime().plus(ttl(this)));
  }
}
