package dev.holdfast.spring;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.springframework.security.web.context.HttpSessionSecurityContextRepository.SPRING_SECURITY_CONTEXT_KEY;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Items;
import dev.holdfast.MergeCheck;
import dev.holdfast.OwnedItem;
import dev.holdfast.Transaction;
import dev.holdfast.passwords.Hashing;
import dev.holdfast.spring.HoldfastSession.Stored;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountState;
import java.io.IOException;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.Instant;
import java.util.HexFormat;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import org.springframework.security.core.context.SecurityContext;
import org.springframework.session.MapSession;
import org.springframework.session.PrincipalNameIndexResolver;
import org.springframework.session.Session;
import org.springframework.session.SessionRepository;

/**
 * Keeps each session as an item whose unique key is the hash of the session's ID.
 *
 * <p>The item belongs to the account that the principal's name identifies, or else to the guest
 * account. Only the first save creates it. Every later one needs the item's etag, so no save brings
 * back a session that has ended. A new ID or owner moves the item in one transaction.
 */
public final class HoldfastSessionRepository implements SessionRepository<HoldfastSession> {
  private static final System.Logger LOG =
      System.getLogger(HoldfastSessionRepository.class.getName());

  /** The reasons that mean that the session has ended. */
  private static final Set<String> ENDED =
      Set.of("ITEM_NOT_FOUND", "STATE_FORBIDS", "ACCOUNT_PURGED");

  /** An unchanged session is extended at most this often within its timeout. */
  private static final int EXTENSIONS_MAX = 60;

  /** A save loses a round only if another save of the same session has won it. */
  private static final int ROUNDS_MAX = 100;

  private final PrincipalNameIndexResolver<Session> principals = new PrincipalNameIndexResolver<>();
  private final Holdfast holdfast;
  private final HoldfastProperties.Sessions properties;
  private final Duration timeout;
  private final Items items;
  private final SessionCodec codec;
  private final GuestAccount guests;

  HoldfastSessionRepository(
      Holdfast holdfast,
      HoldfastProperties.Sessions properties,
      Duration timeout,
      ClassLoader loader) {
    this.holdfast = holdfast;
    this.properties = properties;
    this.timeout = timeout;
    items = holdfast.items(properties.collection());
    codec = new SessionCodec(properties.allowedClasses(), loader);
    guests = new GuestAccount(holdfast, properties.guestAccount());
  }

  /** Ends all sessions of an account, in all processes. */
  public void logOutEverywhere(String accountId) {
    items.clear(accountId);
  }

  @Override
  public HoldfastSession createSession() {
    MapSession values = new MapSession();
    values.setMaxInactiveInterval(timeout);
    return new HoldfastSession(values, null);
  }

  @Override
  public HoldfastSession findById(String id) {
    return find(id, keyOf(id));
  }

  @Override
  public void deleteById(String id) {
    items.delete(Items.ANY_ACCOUNT, keyOf(id));
  }

  @Override
  public void save(HoldfastSession session) {
    synchronized (session) {
      store(session);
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
    return HexFormat.of().formatHex(Hashing.digest("sha256", id.getBytes(UTF_8)));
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
    // The owner differs if a merge has moved the item.
    boolean isValid =
        ownerOf(values).equals(found.accountId()) && mayGoOn(found) && !wasReset(values);
    Optional<Long> revision = isValid ? checkMerges(found.accountId(), decoded) : Optional.empty();
    if (revision.isEmpty()) {
      items.delete(Items.ANY_ACCOUNT, key);
      return null;
    }
    Instant accessTime = found.item().updateTime();
    values.setLastAccessedTime(accessTime);
    var session =
        new HoldfastSession(
            values,
            new Stored(found.accountId(), key, found.item().etag(), accessTime, revision.get()));
    if (revision.get() != decoded.revision()) {
      session.markNewRevision();
    }
    return session;
  }

  /** Returns the account's revision, or nothing if the session may be another person's by now. */
  private Optional<Long> checkMerges(String owner, SessionCodec.Decoded session) {
    if (owner.equals(properties.guestAccount())) {
      return Optional.of(0L);
    }
    MergeCheck check = MergeCheck.since(holdfast, owner, session.revision());
    // A session of release 0.4.0 has only its time of creation to go by.
    Instant known = session.revision() > 0 ? Instant.MIN : session.values().getCreationTime();
    return check.undoneBy().filter(time -> !time.isBefore(known)).isPresent()
        ? Optional.empty()
        : Optional.of(check.revision());
  }

  /** Each read checks this, so a reset needs no second write that could fail or come too early. */
  private boolean wasReset(Session session) {
    return session.getAttribute(SPRING_SECURITY_CONTEXT_KEY) instanceof SecurityContext context
        && context.getAuthentication() != null
        && context.getAuthentication().getPrincipal() instanceof HoldfastUser user
        && user.hasStalePassword(holdfast);
  }

  private boolean mayGoOn(OwnedItem found) {
    return found.isActive()
        || properties.surviveLockout()
            && holdfast
                .logins()
                .only()
                .findById(found.accountId())
                .filter(
                    now ->
                        now.isActive()
                            || now.state() == AccountState.ACCOUNT_STATE_SUSPENDED
                                && now.restrictions().equals(List.of("login_failures")))
                .isPresent();
  }

  /** Writes again after each conflict, unless the session has ended. */
  private void store(HoldfastSession session) {
    for (int round = 1; ; round++) {
      try {
        write(session);
        return;
      } catch (HoldfastException refused) {
        if (ENDED.contains(refused.reason()) && !isNewGuest(session)) {
          return;
        }
        if (!refused.reason().equals("ETAG_MISMATCH") || round == ROUNDS_MAX) {
          throw refused;
        }
      }
      HoldfastSession newer = find(session.getId(), session.stored().key());
      if (newer == null) {
        return;
      }
      session.rebase(newer);
    }
  }

  private void write(HoldfastSession session) {
    Stored old = session.stored();
    String owner = ownerOf(session);
    String key = keyOf(session.getId());
    Duration ttl = HoldfastSession.ttl(session);
    Instant now = session.getLastAccessedTime();
    boolean hasNewOwner = old == null || !old.accountId().equals(owner);
    long revision = hasNewOwner ? revisionOf(owner) : old.revision();
    Optional<String> etag = Optional.empty();
    if (hasNewOwner || !old.key().equals(key)) {
      etag = Optional.of(place(session, owner, key, codec.encode(session, revision)));
    } else if (session.isChanged()) {
      byte[] data = codec.encode(session, revision);
      etag = items.ifMatch(old.etag()).expiringAfter(ttl).replace(owner, key, data);
    } else if (now.isAfter(old.accessTime().plus(ttl.dividedBy(EXTENSIONS_MAX)))) {
      etag = items.ifMatch(old.etag()).touch(owner, key, ttl);
    }
    etag.ifPresent(written -> session.saved(new Stored(owner, key, written, now, revision)));
  }

  /** Nobody logs in as the guest account. For an absent account, the write fails. */
  private long revisionOf(String owner) {
    return owner.equals(properties.guestAccount())
        ? 0
        : holdfast.accounts().get(owner).map(Account::getRevision).orElse(0L);
  }

  /** Creates or moves the item, and returns its etag. */
  private String place(HoldfastSession session, String owner, String key, byte[] data) {
    if (owner.equals(properties.guestAccount())) {
      guests.prepare();
    }
    Stored old = session.stored();
    Transaction move = holdfast.transaction();
    if (old != null) {
      move.delete(items.ifMatch(old.etag()), old.accountId(), old.key());
    }
    move.put(items.expiringAfter(HoldfastSession.ttl(session)), owner, key, data);
    return move.commit().itemEtags().get(owner);
  }

  private boolean isNewGuest(HoldfastSession session) {
    return session.stored() == null && ownerOf(session).equals(properties.guestAccount());
  }

  private String ownerOf(Session session) {
    return Objects.requireNonNullElse(
        principals.resolveIndexValueFor(session), properties.guestAccount());
  }
}
