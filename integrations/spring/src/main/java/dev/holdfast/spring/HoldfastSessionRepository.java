package dev.holdfast.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Item;
import dev.holdfast.Items;
import dev.holdfast.OwnedItem;
import dev.holdfast.Transaction;
import dev.holdfast.passwords.Hashing;
import dev.holdfast.spring.HoldfastSession.Stored;
import java.io.IOException;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import org.springframework.session.FindByIndexNameSessionRepository;
import org.springframework.session.MapSession;

/**
 * Keeps each session as an item whose unique key is the hash of the session's ID.
 *
 * <p>The item belongs to the principal's account, or else to the guest account. Only the first save
 * or a login creates it. Every other one needs the item's etag, so no save brings back a session
 * that has ended. A new ID or owner moves the item in one transaction.
 *
 * <p>A principal without an account also has an empty item for each session, as an index.
 */
public final class HoldfastSessionRepository
    implements FindByIndexNameSessionRepository<HoldfastSession> {
  /** This and a key stand for the ID of a listed session, which is not stored. */
  static final String HANDLE = "listed-";

  private static final System.Logger LOG =
      System.getLogger(HoldfastSessionRepository.class.getName());

  /** The reasons that mean that the account takes no sessions. */
  private static final Set<String> BARRED = Set.of("STATE_FORBIDS", "ACCOUNT_PURGED");

  /** The reasons that mean that another request has changed, moved or ended the session. */
  private static final Set<String> OVERTAKEN = Set.of("ETAG_MISMATCH", "ITEM_NOT_FOUND");

  /** An unchanged session is extended at most this often within its timeout. */
  private static final int EXTENSIONS_MAX = 60;

  /** A save loses a round only if another save of the same session has won it. */
  private static final int ROUNDS_MAX = 100;

  private final Holdfast holdfast;
  private final HoldfastProperties.Sessions properties;
  private final Duration timeout;
  private final Items items;
  private final SessionCodec codec;
  private final GuestAccount guests;
  private final SessionOwners owners;

  HoldfastSessionRepository(SessionOwners owners, Duration timeout, ClassLoader loader) {
    holdfast = owners.holdfast();
    properties = owners.properties();
    this.owners = owners;
    this.timeout = timeout;
    items = holdfast.items(properties.collection());
    codec = new SessionCodec(properties.allowedClasses(), loader);
    guests = new GuestAccount(holdfast, properties.guestAccount());
  }

  /** Ends all sessions of an account, in all processes. */
  public void logOutEverywhere(String accountId) {
    CurrentRequest.get().run(() -> items.clear(accountId));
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
    request.sessionIds.putIfAbsent(keyOf(id), id);
    return request.call(() -> find(id, keyOf(id)));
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
    CurrentRequest.get().run(() -> items.delete(Items.ANY_ACCOUNT, keyOf(id)));
  }

  @Override
  public void save(HoldfastSession session) {
    synchronized (session) {
      CurrentRequest.get().run(() -> store(session));
    }
  }

  /** A wrong setting stops the application's start. An outage does not. */
  void checkCollection() {
    try {
      items.lookup(keyOf(""));
    } catch (HoldfastException.Unavailable away) {
      LOG.log(Level.WARNING, "cannot check the collection of sessions: " + away.getMessage());
    } catch (HoldfastException.Invalid wrong) {
      throw new IllegalStateException(
          "holdfast.session.collection: "
              + properties.collection()
              + " must be declared with --unique-keys true",
          wrong);
    }
  }

  static String keyOf(String id) {
    return id.matches(HANDLE + "[0-9a-f]{64}") ? id.substring(HANDLE.length()) : hashOf(id);
  }

  private static String hashOf(String text) {
    return HexFormat.of().formatHex(Hashing.digest("sha256", text.getBytes(UTF_8)));
  }

  /** The prefix of a principal's index. An entry stays until its session would have expired. */
  private static String indexOf(String principal) {
    return "principals/" + hashOf(principal) + "/";
  }

  private Map<String, HoldfastSession> list(String principal) {
    guests.prepare();
    String index = indexOf(principal);
    Set<String> keys = new LinkedHashSet<>();
    items
        .list(properties.guestAccount(), index)
        .forEach(entry -> keys.add(entry.key().substring(index.length())));
    owners
        .ofPrincipal(principal)
        .flatMap(owner -> items.list(owner, ""))
        .map(Item::key)
        .forEach(keys::add);
    Map<String, HoldfastSession> all = new HashMap<>();
    for (String key : keys) {
      String id = CurrentRequest.get().sessionIds.getOrDefault(key, HANDLE + key);
      HoldfastSession session = find(id, key);
      if (session != null && SessionOwners.principalOf(session).equals(Optional.of(principal))) {
        all.put(id, session);
      }
    }
    return all;
  }

  private HoldfastSession find(String id, String key) {
    OwnedItem found = items.lookup(key).orElse(null);
    if (found == null) {
      return null;
    }
    SessionCodec.Decoded decoded;
    try {
      decoded = codec.decode(id, found.item().data());
    } catch (IOException unreadable) {
      LOG.log(Level.WARNING, "cannot read a session of " + found.accountId() + ": " + unreadable);
      return null;
    }
    MapSession values = decoded.values();
    // The owner differs if a merge has moved the item, or if a guest has got an account.
    Optional<Long> revision =
        owners.of(values, found.accountId()).equals(found.accountId())
            ? owners.check(found, decoded)
            : Optional.empty();
    if (revision.isEmpty()) {
      items.delete(Items.ANY_ACCOUNT, key);
      return null;
    }
    Instant time = found.item().updateTime();
    values.setLastAccessedTime(time);
    boolean hasPrincipal = SessionOwners.principalOf(values).isPresent();
    var stored =
        new Stored(found.accountId(), key, found.item().etag(), time, revision.get(), hasPrincipal);
    var session = new HoldfastSession(values, stored);
    if (revision.get() != decoded.revision()) {
      session.markNewRevision();
    }
    return session;
  }

  /** Writes again after each conflict, unless the session has ended. */
  private void store(HoldfastSession session) {
    for (int round = 1; ; round++) {
      Stored old = session.stored();
      String owner = owners.of(session, old == null ? null : old.accountId());
      try {
        write(session, owner);
        return;
      } catch (HoldfastException refused) {
        if (BARRED.contains(refused.reason()) && (old != null || !owners.isGuest(owner))) {
          break;
        }
        if (!OVERTAKEN.contains(refused.reason()) || round == ROUNDS_MAX) {
          throw refused;
        }
      }
      HoldfastSession newer = find(session.getId(), old.key());
      if (newer != null) {
        session.rebase(newer);
      } else if (isNewLogin(session)) {
        // A double click logs in twice, and the browser keeps the later cookie.
        session.saved(null);
      } else {
        break;
      }
    }
    if (session.isChanged()) {
      LOG.log(Level.INFO, "a request's changes are lost: its session has ended or has a new ID");
    }
  }

  private static boolean isNewLogin(HoldfastSession session) {
    return !session.stored().hasPrincipal()
        && SessionOwners.principalOf(session).isPresent()
        && !session.stored().key().equals(keyOf(session.getId()));
  }

  private void write(HoldfastSession session, String owner) {
    Stored old = session.stored();
    String key = keyOf(session.getId());
    Duration ttl = HoldfastSession.ttl(session);
    Items expiring = items.expiringAfter(ttl);
    Instant now = session.getLastAccessedTime();
    boolean hasNewOwner = old == null || !old.accountId().equals(owner);
    long revision = hasNewOwner ? owners.revisionOf(owner) : old.revision();
    Transaction write = holdfast.transaction();
    if (hasNewOwner || !old.key().equals(key)) {
      if (old != null) {
        write.delete(items.ifMatch(old.etag()), old.accountId(), old.key());
      }
      write.put(expiring, owner, key, codec.encode(session, revision));
    } else if (session.isChanged()) {
      write.replace(expiring.ifMatch(old.etag()), owner, key, codec.encode(session, revision));
    } else if (now.isAfter(old.accessTime().plus(ttl.dividedBy(EXTENSIONS_MAX)))) {
      write.touch(items.ifMatch(old.etag()), owner, key, ttl);
    } else {
      return;
    }
    Optional<String> principal = SessionOwners.principalOf(session);
    if (owners.isGuest(owner)) {
      guests.prepare();
      principal.ifPresent(name -> write.put(expiring, owner, indexOf(name) + key, new byte[0]));
    }
    String etag = write.commit().itemEtags().get(owner);
    session.saved(new Stored(owner, key, etag, now, revision, principal.isPresent()));
  }
}
