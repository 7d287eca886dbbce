package dev.holdfast.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Item;
import dev.holdfast.Items;
import dev.holdfast.Transaction;
import dev.holdfast.passwords.Hashing;
import dev.holdfast.spring.HoldfastSession.Stored;
import dev.holdfast.v1.Account;
import java.io.IOException;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.regex.Pattern;
import org.springframework.session.FindByIndexNameSessionRepository;
import org.springframework.session.MapSession;

/**
 * Keeps each session as an item whose unique key is the hash of the session's ID.
 *
 * <p>The item belongs to the principal's account, or else to the realm. Only the first save or a
 * login creates it. Every other one needs the item's etag, so no save brings back a session that
 * has ended. A new ID or owner moves the item in one transaction.
 *
 * <p>A principal without an account also has an empty item for each session, as an index.
 */
public final class HoldfastSessionRepository
    implements FindByIndexNameSessionRepository<HoldfastSession> {
  /** This and a key stand for the ID of a listed session, which is not stored. */
  static final String HANDLE = "listed-";

  /** Begins the ID and key of a grant of {@link CheckedCookies} or {@link SwitchedSessions}. */
  static final String REMEMBERED = "remembered/";

  private static final Pattern LISTED = Pattern.compile(HANDLE + "[0-9a-f]{64}");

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
    this.timeout = unlimitedIfZero(timeout);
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
        String grantId = switched.prepare(session);
        request.run(() -> store(session));
        endWithGrant(session, grantId);
      }
    }
    if (!isInternal(session.getId())) {
      endWithGrant(session, request.grantId.getAndSet(null));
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
    return id.startsWith(HANDLE) || id.startsWith(REMEMBERED);
  }

  static String keyOf(String id) {
    if (id.startsWith(REMEMBERED)) {
      return REMEMBERED + hashOf(id);
    }
    return LISTED.matcher(id).matches() ? id.substring(HANDLE.length()) : hashOf(id);
  }

  /** Zero means no timeout in the servlet's setting, and in a session of release 0.4.0. */
  private static Duration unlimitedIfZero(Duration interval) {
    return interval.isZero() ? Duration.ofSeconds(-1) : interval;
  }

  private static String hashOf(String text) {
    return HexFormat.of().formatHex(Hashing.digest("sha256", text.getBytes(UTF_8)));
  }

  /** The prefix of a principal's index. An entry stays until its session would have expired. */
  private static String indexOf(String principal) {
    return "principals/" + hashOf(principal) + "/";
  }

  private Map<String, HoldfastSession> list(String principal) {
    String index = indexOf(principal);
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
      String id = CurrentRequest.get().sessionIds.getOrDefault(key, HANDLE + key);
      HoldfastSession session = find(id, key);
      if (session != null && SessionOwners.principalOf(session).equals(Optional.of(principal))) {
        all.put(id, session);
      }
    }
    return all;
  }

  private HoldfastSession find(String id, String key) {
    SessionItems.Found found = items.find(key).orElse(null);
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
    values.setMaxInactiveInterval(unlimitedIfZero(values.getMaxInactiveInterval()));
    values.setLastAccessedTime(found.time());
    var principal = SessionOwners.principalOf(values);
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
    return session.stored().principal().isEmpty()
        && SessionOwners.principalOf(session).isPresent()
        && !session.stored().key().equals(keyOf(session.getId()));
  }

  private boolean needsWrite(HoldfastSession session) {
    Stored old = session.stored();
    if (old == null || session.isChanged() || !isSameLogin(session)) {
      return true;
    }
    Duration pause = ttl(session, old.owner()).dividedBy(EXTENSIONS_MAX);
    // The request may have created the principal's account.
    return session.getLastAccessedTime().isAfter(old.accessTime().plus(pause))
        || owners.isGuest(old.owner()) && owners.of(session).isPresent();
  }

  private static boolean isSameLogin(HoldfastSession session) {
    return session.stored().key().equals(keyOf(session.getId()))
        && session.stored().principal().equals(SessionOwners.principalOf(session));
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

  private static Duration ttl(HoldfastSession session, String owner) {
    Duration asked = HoldfastSession.ttl(session);
    return owner.equals(SessionOwners.REALM) && asked.compareTo(SessionItems.GUEST_TTL_MAX) > 0
        ? SessionItems.GUEST_TTL_MAX
        : asked;
  }

  private void write(HoldfastSession session, String owner, long revision) {
    Stored old = session.stored();
    String key = keyOf(session.getId());
    Duration ttl = ttl(session, owner);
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
    Optional<String> principal = SessionOwners.principalOf(session);
    if (owners.isGuest(owner)) {
      principal.ifPresent(name -> write.put(expiring, owner, indexOf(name) + key, new byte[0]));
    }
    String etag = write.commit().itemEtags().get(owner);
    session.saved(new Stored(owner, key, etag, session.getLastAccessedTime(), revision, principal));
  }
}
