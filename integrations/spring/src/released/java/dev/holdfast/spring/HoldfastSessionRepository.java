package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Item;
import dev.holdfast.Items;
import dev.holdfast.Transaction;
import dev.holdfast.spring.HoldfastSession.Stored;
import dev.holdfast.v1.Account;
import java.io.IOException;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import org.springframework.session.FindByIndexNameSessionRepository;
import org.springframework.session.MapSession;

/**
 * Keeps each session as an item whose unique key is the hash of the session's ID.
 *
 * <p>The item belongs to the principal's account, or else to the realm. Only the first save or a
 * login creates it. Every other one needs the item's etag, so no save brings back a session that
 * has ended. A new ID or owner moves the item in one transaction.
 *
 * <p>A principal whose name leads to no account also has an empty item for each session, as an
 * index.
 */
public final class HoldfastSessionRepository
    implements FindByIndexNameSessionRepository<HoldfastSession> {
  /** Begins the ID and key of a grant of {@link CheckedCookies} or {@link SwitchedSessions}. */
  static final String REMEMBERED = "remembered/";

  private static final System.Logger LOG =
      System.getLogger(HoldfastSessionRepository.class.getName());

  /** The reasons that mean that the account takes no sessions. */
  private static final Set<String> BARRED = Set.of("STATE_FORBIDS", "ACCOUNT_PURGED");

  /** An account or the realm, and the revision up to which the session is checked. */
  private record Owner(String id, long revision) {}

  private final Holdfast holdfast;
  private final Duration timeout;
  private final SessionItems items;
  private final SessionCodec codec;
  private final SessionOwners owners;
  private final SwitchedSessions switched = new SwitchedSessions(this);

  HoldfastSessionRepository(SessionOwners owners, Duration timeout, ClassLoader loader) {
    holdfast = owners.holdfast();
    this.owners = owners;
    this.timeout = HoldfastSession.unlimitedIfZero(timeout);
    items = new SessionItems(holdfast, owners.properties());
    codec = new SessionCodec(owners.properties().allowedClasses(), loader);
  }

  /** Ends all sessions of an account and its cookies for "remember me", in all processes. */
  public void logOutEverywhere(String accountId) {
    CurrentRequest.get().run(() -> items.ofAccounts().clear(accountId));
  }

  @Override
  public HoldfastSession createSession() {
    MapSession values = new MapSession();
    values.setMaxInactiveInterval(timeout);
    return new HoldfastSession(values, null);
  }

  @Override
  public HoldfastSession findById(String id) {
    CurrentRequest request = CurrentRequest.get();
    String key = keyOf(id);
    request.sessionIds.putIfAbsent(key, id);
    return request.call(() -> find(id, key));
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
    CurrentRequest.get().run(() -> items.delete(keyOf(id)));
  }

  @Override
  public void save(HoldfastSession session) {
    CurrentRequest request = CurrentRequest.get();
    synchronized (session) {
      if (session.getMaxInactiveInterval().isZero()) {
        if (session.stored() != null) {
          request.run(() -> items.delete(session.stored().key()));
        }
      } else if (request.call(() -> needsWrite(session))) {
        request.run(() -> owners.record(session));
        String grantId = switched.prepare(session);
        request.run(() -> store(session));
        endWithGrant(session, grantId);
      }
    }
    if (!isInternal(session.getId())) {
      endWithGrant(session, RequestLogins.get().grantId.getAndSet(null));
    }
  }

  /** Whatever has ended the grant during this request could not yet end the session. */
  private void endWithGrant(HoldfastSession session, String grantId) {
    if (grantId != null && findById(grantId) == null) {
      deleteById(session.getId());
    }
  }

  SessionItems items() {
    return items;
  }

  /** Whether this ID must not work as a session's cookie. */
  static boolean isInternal(String id) {
    return id.startsWith(SessionKeys.HANDLE) || id.startsWith(REMEMBERED);
  }

  static String keyOf(String id) {
    return id.startsWith(REMEMBERED) ? REMEMBERED + SessionKeys.hashOf(id) : SessionKeys.of(id);
  }

  private Map<String, HoldfastSession> list(String principal) {
    String index = SessionKeys.indexOf(principal);
    Set<String> keys = new LinkedHashSet<>();
    items.guestKeys(index).forEach(entry -> keys.add(entry.substring(index.length())));
    owners
        .ofPrincipal(principal)
        .flatMap(owner -> items.of(owner).list(owner, ""))
        .map(Item::key)
        .forEach(keys::add);
    keys.removeIf(key -> key.startsWith(REMEMBERED));
    Map<String, HoldfastSession> all = new HashMap<>();
    for (String key : keys) {
      String id = CurrentRequest.get().sessionIds.getOrDefault(key, SessionKeys.HANDLE + key);
      HoldfastSession session = find(id, key);
      if (session != null && SessionLogins.nameOf(session).equals(Optional.of(principal))) {
        all.put(id, session);
      }
    }
    return all;
  }

  private HoldfastSession find(String id, String key) {
    SessionCollections.Found found = items.find(key).orElse(null);
    if (found == null) {
      return null;
    }
    SessionCodec.Decoded decoded;
    try {
      decoded = codec.decode(id, found.data());
    } catch (IOException unreadable) {
      LOG.log(Level.WARNING, "cannot read a session of " + found.owner() + ": " + unreadable);
      return null;
    }
    MapSession values = decoded.values();
    Optional<Long> revision = owners.check(found.owner(), decoded);
    if (revision.isEmpty() || switched.hasLostGrant(values)) {
      items.of(found.owner()).delete(Items.ANY_ACCOUNT, key);
      return null;
    }
    values.setMaxInactiveInterval(HoldfastSession.unlimitedIfZero(values.getMaxInactiveInterval()));
    values.setLastAccessedTime(found.time());
    var principal = SessionLogins.nameOf(values);
    var stored =
        new Stored(found.owner(), key, found.etag(), found.time(), revision.get(), principal);
    var session = new HoldfastSession(values, stored);
    if (revision.get() != decoded.revision()) {
      session.markNewRevision();
    }
    return session;
  }

  /** Writes again after each conflict, unless the session has ended. */
  private void store(HoldfastSession session) {
    for (int round = 1; needsWrite(session); round++) {
      Stored old = session.stored();
      Owner owner = ownerOf(session);
      try {
        write(session, owner.id(), owner.revision());
        return;
      } catch (HoldfastException.Invalid refused) {
        if (old != null || !owner.id().equals(SessionOwners.REALM) || !items.wasDropped()) {
          throw refused;
        }
        continue;
      } catch (HoldfastException refused) {
        if (BARRED.contains(refused.reason()) && (old != null || !owners.isGuest(owner.id()))) {
          break;
        }
        if (!HoldfastSession.mayBeSavedAfter(refused, round)) {
          throw refused;
        }
      }
      if (!session.catchUp(find(session.getId(), old.key()))) {
        break;
      }
    }
    if (session.isChanged()) {
      LOG.log(Level.INFO, "a request's changes are lost: its session has ended or has a new ID");
    }
  }

  private boolean needsWrite(HoldfastSession session) {
    Stored old = session.stored();
    if (old == null || session.isChanged() || !isSameLogin(session)) {
      return true;
    }
    // The request may have created the principal's account.
    return session.needsExtension()
        || owners.isGuest(old.owner()) && owners.of(session).isPresent();
  }

  private static boolean isSameLogin(HoldfastSession session) {
    return session.stored().key().equals(keyOf(session.getId()))
        && session.stored().principal().equals(SessionLogins.nameOf(session));
  }

  private Owner ownerOf(HoldfastSession session) {
    Stored old = session.stored();
    if (old != null && !owners.isGuest(old.owner()) && isSameLogin(session)) {
      return new Owner(old.owner(), old.revision());
    }
    Account account = owners.of(session).orElse(null);
    if (account == null) {
      return new Owner(items.guestOwner(), 0);
    }
    boolean stays = old != null && old.owner().equals(account.getAccountId());
    return new Owner(account.getAccountId(), stays ? old.revision() : account.getRevision());
  }

  private void write(HoldfastSession session, String owner, long revision) {
    Stored old = session.stored();
    String key = keyOf(session.getId());
    Duration ttl = SessionCollections.ttl(HoldfastSession.ttl(session), owner);
    Items expiring = items.of(owner).expiringAfter(ttl);
    Transaction write = holdfast.transaction();
    if (old == null || !old.owner().equals(owner) || !old.key().equals(key)) {
      if (old != null) {
        write.delete(items.of(old.owner()).ifMatch(old.etag()), old.owner(), old.key());
      }
      write.put(expiring, owner, key, codec.encode(session, revision));
    } else if (session.isChanged()) {
      write.replace(expiring.ifMatch(old.etag()), owner, key, codec.encode(session, revision));
    } else {
      write.touch(expiring.ifMatch(old.etag()), owner, key, ttl);
    }
    Optional<String> principal = SessionLogins.nameOf(session);
    boolean isUnlisted =
        RecordedLogin.in(session)
            .filter(one -> one.source() != RecordedLogin.Source.NAME)
            .isPresent();
    if (principal.isPresent() && (owners.isGuest(owner) || isUnlisted)) {
      String guests = owners.isGuest(owner) ? owner : items.guestOwner();
      Items index = items.of(guests).expiringAfter(SessionCollections.ttl(ttl, guests));
      write.put(index, guests, SessionKeys.indexOf(principal.get()) + key, new byte[0]);
    }
    String etag = write.commit().itemEtags().get(owner);
    session.saved(new Stored(owner, key, etag, session.getLastAccessedTime(), revision, principal));
  }
}
