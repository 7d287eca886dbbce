package dev.holdfast.spring;

import dev.holdfast.HoldfastException;
import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import org.springframework.session.MapSession;
import org.springframework.session.Session;

/** One request's copy of a session. It knows what the request has changed. */
public final class HoldfastSession implements Session {
  /** The item that this copy is based on. */
  record Stored(
      String owner, String key, String etag, Instant accessTime, Optional<String> principal) {}

  /** The longest life of an item. */
  static final Duration TTL_MAX = Duration.ofDays(3_650);

  /** The reasons that mean that another request has changed, moved or ended the session. */
  static final Set<String> OVERTAKEN = Set.of("ETAG_MISMATCH", "ITEM_NOT_FOUND");

  /** An unchanged session is extended at most this often within its timeout. */
  private static final int EXTENSIONS_MAX = 60;

  /** A save loses a round only if another save of the same session has won it. */
  private static final int ROUNDS_MAX = 100;

  private final MapSession values;
  private final Set<String> changed = new HashSet<>();

  /** What this request sees in the place of stored attributes. */
  private final Map<String, Object> shown = new HashMap<>();

  private boolean hasNewInterval;
  private Stored stored;

  /** Null unless the item is as this request has read it. */
  private Slide slide;

  HoldfastSession(MapSession values, Stored stored) {
    this.values = values;
    this.stored = stored;
  }

  /** As in Spring Session, a negative interval means no timeout, and zero ends the session. */
  static Duration ttl(Session session) {
    Duration interval = session.getMaxInactiveInterval();
    return interval.isNegative() || interval.compareTo(TTL_MAX) > 0 ? TTL_MAX : interval;
  }

  /** Whether a save that has failed in this round is worth another, after {@link #catchUp}. */
  static boolean mayBeSavedAfter(HoldfastException refused, int round) {
    return OVERTAKEN.contains(refused.reason()) && round < ROUNDS_MAX;
  }

  /** Null until the first save. */
  synchronized Stored stored() {
    return stored;
  }

  /** What a save stores. */
  Session values() {
    return values;
  }

  /** Replaces an attribute for this request alone. */
  synchronized void show(String name, Object value) {
    shown.put(name, value);
  }

  synchronized boolean isChanged() {
    return hasNewInterval || !changed.isEmpty();
  }

  /** Keeps an interval that this request has set. */
  synchronized void resetInterval(Duration usual) {
    if (!hasNewInterval) {
      setMaxInactiveInterval(usual);
    }
  }

  synchronized boolean needsExtension() {
    Duration pause = SessionCollections.ttl(ttl(this), stored.owner()).dividedBy(EXTENSIONS_MAX);
    return getLastAccessedTime().isAfter(stored.accessTime().plus(pause))
        || (slide != null && slide.isDue());
  }

  synchronized void setSlide(Slide possible) {
    slide = possible;
  }

  /** The slide that gives the item this lifetime, if there is one. */
  synchronized Optional<Slide> slideBy(Duration ttl) {
    return Optional.ofNullable(slide).filter(one -> one.idleTimeout().equals(ttl));
  }

  synchronized void saved(Stored now) {
    stored = now;
    slide = null;
    changed.clear();
    hasNewInterval = false;
  }

  synchronized void setId(String id) {
    values.setId(id);
  }

  /**
   * Prepares another save after a conflict. Returns false if the session has ended.
   *
   * @param newer what is stored under the old key now, or null
   */
  synchronized boolean catchUp(HoldfastSession newer) {
    if (newer != null) {
      rebase(newer);
      return true;
    }
    boolean isNewLogin =
        stored.principal().isEmpty()
            && SessionLogins.nameOf(this).isPresent()
            && !stored.key().equals(SessionKeys.of(getId()));
    if (isNewLogin) {
      // A double click logs in twice, and the browser keeps the later cookie.
      saved(null);
    }
    return isNewLogin;
  }

  /** Takes over what another request has saved, except for what this one has changed. */
  private void rebase(HoldfastSession newer) {
    Set<String> names = new HashSet<>(values.getAttributeNames());
    names.addAll(newer.getAttributeNames());
    names.removeAll(changed);
    names.forEach(name -> values.setAttribute(name, newer.getAttribute(name)));
    if (!hasNewInterval) {
      values.setMaxInactiveInterval(newer.getMaxInactiveInterval());
    }
    stored = newer.stored();
    slide = newer.slide;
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
  @SuppressWarnings("unchecked")
  public synchronized <T> T getAttribute(String name) {
    return (T) shown.getOrDefault(name, values.getAttribute(name));
  }

  @Override
  public synchronized Set<String> getAttributeNames() {
    return values.getAttributeNames();
  }

  @Override
  public synchronized void setAttribute(String name, Object value) {
    shown.remove(name);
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
