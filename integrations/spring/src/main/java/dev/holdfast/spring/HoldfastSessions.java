package dev.holdfast.spring;

import dev.holdfast.HoldfastException;
import dev.holdfast.Item;
import dev.holdfast.Items;
import dev.holdfast.Transaction;
import dev.holdfast.spring.HoldfastSession.Stored;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.Instant;
import java.util.Collections;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.function.Supplier;
import org.springframework.session.FindByIndexNameSessionRepository;
import org.springframework.session.MapSession;

/**
 * Keeps the sessions of {@link HoldfastLogins}. {@link SessionReads} finds and checks them.
 *
 * <p>An item belongs to the account that has logged in, or else to the realm. Only the first save
 * or a login creates it, with the principal's stamp. Every other save needs the item's etag, so
 * none brings back a session that has ended.
 */
final class HoldfastSessions implements FindByIndexNameSessionRepository<HoldfastSession> {
  /** The reasons that mean that a login no longer holds when its session is stored. */
  static final Set<String> ENDED =
      Set.of(
          "SESSION_STAMP_OUTDATED",
          "SECOND_FACTOR_REQUIRED",
          "STATE_FORBIDS",
          "ACCOUNT_PURGED",
          "ACCOUNT_NOT_FOUND");

  private static final System.Logger LOG = System.getLogger(HoldfastSessions.class.getName());
  private static final String REALM = SessionCollections.REALM;
  private static final Duration LIMIT_KEPT = Duration.ofMinutes(1);

  private final SessionCollections collections;
  private final SessionCodec codec;
  private final SessionReads reads;
  private final Duration timeout;

  /** The longest lifetime that the collection accepts, and when to read that again. */
  private record Limit(Duration ttl, Instant until) {}

  private volatile Limit limit = new Limit(HoldfastSession.TTL_MAX, Instant.MAX);

  HoldfastSessions(
      SessionCollections collections,
      Supplier<PresentAuthorities> authorities,
      Duration timeout,
      ClassLoader loader) {
    this.collections = collections;
    // In the servlet's setting, zero means no timeout. In a session, it means the end.
    this.timeout = timeout.isZero() ? Duration.ofSeconds(-1) : timeout;
    codec = new SessionCodec(collections.properties().allowedClasses(), loader);
    reads = new SessionReads(collections, codec, authorities);
  }

  @Override
  public HoldfastSession createSession() {
    MapSession values = new MapSession(SessionKeys.newId(CurrentRequest.get().hasAdmitted));
    SessionReads.hintInNewIds(values);
    values.setMaxInactiveInterval(timeout);
    return new HoldfastSession(values, null);
  }

  @Override
  public HoldfastSession findById(String id) {
    CurrentRequest request = CurrentRequest.get();
    String key = SessionKeys.of(id);
    request.sessionIds.putIfAbsent(key, id);
    return request.call(() -> reads.find(id, key));
  }

  /**
   * Finds sessions by their principal's name. Only the current request's session has its real ID.
   * The others have a handle, which works with this repository, but not as a cookie.
   */
  @Override
  public Map<String, HoldfastSession> findByIndexNameAndIndexValue(String index, String name) {
    return PRINCIPAL_NAME_INDEX_NAME.equals(index)
        ? CurrentRequest.get().call(() -> list(name))
        : Map.of();
  }

  @Override
  public void deleteById(String id) {
    CurrentRequest.get().run(() -> collections.delete(SessionKeys.of(id)));
  }

  @Override
  public void save(HoldfastSession session) {
    synchronized (session) {
      Stored old = session.stored();
      if (session.getMaxInactiveInterval().isZero()) {
        if (old != null) {
          CurrentRequest.get().run(() -> collections.delete(old.key()));
        }
      } else if (needsWrite(session)) {
        CurrentRequest.get().run(() -> store(session));
      }
    }
  }

  private Map<String, HoldfastSession> list(String principal) {
    String index = SessionKeys.indexOf(principal);
    Set<String> keys = new LinkedHashSet<>();
    collections
        .of(REALM)
        .list(REALM, index)
        .forEach(entry -> keys.add(entry.key().substring(index.length())));
    LoginChecks.byId(collections.holdfast().logins().only(), principal)
        .filter(account -> account.mergedInto() == null)
        .stream()
        .flatMap(account -> collections.of(principal).list(principal, ""))
        .map(Item::key)
        .filter(SessionKeys::isOfSession)
        .forEach(keys::add);
    Map<String, HoldfastSession> all = new HashMap<>();
    for (String key : keys) {
      String id = CurrentRequest.get().sessionIds.getOrDefault(key, SessionKeys.HANDLE + key);
      HoldfastSession session = reads.find(id, key);
      if (session != null && session.stored().principal().equals(Optional.of(principal))) {
        all.put(id, session);
      }
    }
    return all;
  }

  /** Writes again after each conflict, unless the session has ended. */
  private void store(HoldfastSession session) {
    for (int round = 1; needsWrite(session); round++) {
      try {
        writeWithinLimit(session);
        return;
      } catch (HoldfastException refused) {
        if (ENDED.contains(refused.reason())) {
          break;
        }
        if (!HoldfastSession.mayBeSavedAfter(refused, round)) {
          throw refused;
        }
      }
      if (!session.catchUp(reads.find(session.getId(), session.stored().key()))) {
        break;
      }
    }
    if (session.isChanged()) {
      LOG.log(Level.INFO, "a request's changes are lost: its session has ended or has a new ID");
    }
  }

  private static boolean needsWrite(HoldfastSession session) {
    Stored old = session.stored();
    return old == null
        || session.isChanged()
        || !old.key().equals(SessionKeys.of(session.getId()))
        || session.needsExtension();
  }

  private byte[] encode(HoldfastSession session) {
    return codec.encode(session.values(), collections.clusterMark());
  }

  /** An operator may set an absolute timeout at any time, and a longer lifetime is then refused. */
  private void readLimit() {
    limit =
        collections
            .absoluteTimeout()
            .map(ttl -> new Limit(ttl, Instant.now().plus(LIMIT_KEPT)))
            .orElse(new Limit(HoldfastSession.TTL_MAX, Instant.MAX));
  }

  private Duration ttlOf(HoldfastSession session, String owner) {
    Duration ttl = SessionCollections.ttl(HoldfastSession.ttl(session), owner);
    if (owner.equals(REALM) || ttl.compareTo(limit.ttl()) <= 0) {
      return ttl;
    }
    if (Instant.now().isAfter(limit.until())) {
      readLimit();
    }
    return Collections.min(List.of(ttl, limit.ttl()));
  }

  private void writeWithinLimit(HoldfastSession session) {
    try {
      write(session);
    } catch (HoldfastException refused) {
      if (!refused.reason().equals("INVALID_FIELD")) {
        throw refused;
      }
      readLimit();
      write(session);
    }
  }

  /** Only a login may evict another session. A principal from another store has no waiver. */
  private static Items forLogin(Items items, HoldfastUser user) {
    if (user.stamp() == null) {
      return items;
    }
    return items
        .withSessionStamp(user.stamp())
        .waivingSecondFactor(Objects.toString(user.waiver, ""))
        .asLogin();
  }

  private void write(HoldfastSession session) {
    Stored old = session.stored();
    String key = SessionKeys.of(session.getId());
    boolean keepsKey = old != null && old.key().equals(key);
    Optional<HoldfastUser> person = SessionLogins.peopleOf(session).findFirst();
    // Without a new login, no change of the principal takes a session out of its account's reach.
    String owner = person.map(HoldfastUser::getUsername).orElse(keepsKey ? old.owner() : REALM);
    boolean keepsOwner = old != null && old.owner().equals(owner);
    if (old != null && !keepsOwner && !old.owner().equals(REALM)) {
      // The next person has not asked to be remembered.
      session.resetInterval(timeout);
    }
    Duration ttl = ttlOf(session, owner);
    Optional<String> principal = SessionLogins.nameOf(session);
    Optional<Slide> slide = session.slideBy(ttl);
    if (keepsKey && keepsOwner && !session.isChanged() && slide.isPresent()) {
      slide.get().send(collections.holdfast());
      Instant now = session.getLastAccessedTime();
      session.saved(new Stored(owner, key, old.etag(), now, principal));
      return;
    }
    Items items = collections.of(owner).expiringAfter(ttl);
    Transaction write = collections.holdfast().transaction();
    if (!keepsKey || !keepsOwner) {
      if (old != null) {
        write.delete(collections.of(old.owner()).ifMatch(old.etag()), old.owner(), old.key());
      }
      // A new ID needs no stamp. That of the principal is outdated after a change of the password.
      Items target = keepsOwner ? items : person.map(user -> forLogin(items, user)).orElse(items);
      write.put(target, owner, key, encode(session));
    } else if (session.isChanged()) {
      write.replace(items.ifMatch(old.etag()), owner, key, encode(session));
    } else {
      write.touch(items.ifMatch(old.etag()), owner, key, ttl);
    }
    if (owner.equals(REALM)) {
      principal.ifPresent(
          name -> write.put(items, owner, SessionKeys.indexOf(name) + key, new byte[0]));
    }
    String etag = write.commit().itemEtags().get(owner);
    session.saved(new Stored(owner, key, etag, session.getLastAccessedTime(), principal));
  }
}
