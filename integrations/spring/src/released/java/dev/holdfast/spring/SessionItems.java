package dev.holdfast.spring;

import static dev.holdfast.spring.SessionOwners.REALM;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Item;
import dev.holdfast.Items;
import dev.holdfast.OwnedItem;
import dev.holdfast.spring.SessionCollections.Found;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountState;
import java.lang.System.Logger.Level;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Stream;

/**
 * The two collections of sessions: that of accounts, and the realm's for guests. A guest is a
 * visitor, or a principal without an account.
 *
 * <p>Until the realm's collection is declared, guests share one account, as in release 0.4.0.
 * Another process may see the declaration first, so each miss and each write asks again.
 */
final class SessionItems {
  private static final System.Logger LOG = System.getLogger(SessionItems.class.getName());
  private static final String ANY_KEY = "check";

  private final Holdfast holdfast;
  private final HoldfastProperties.Sessions properties;
  private final AtomicBoolean hasWarned = new AtomicBoolean();
  private volatile boolean wasDeclared;

  SessionItems(Holdfast holdfast, HoldfastProperties.Sessions properties) {
    this.holdfast = holdfast;
    this.properties = properties;
  }

  Items of(String owner) {
    return owner.equals(REALM) ? holdfast.items(properties.guestCollection()) : ofAccounts();
  }

  Items ofAccounts() {
    return holdfast.items(properties.collection());
  }

  Optional<Found> find(String key) {
    if (wasDeclared) {
      try {
        return findInBoth(key);
      } catch (HoldfastException.Invalid dropped) {
        wasDeclared = false;
      }
    }
    return ofAccounts()
        .lookup(key)
        .map(OwnedItem::item)
        .map(item -> new Found(item.accountId(), item.data(), item.etag(), item.updateTime()))
        .or(() -> askIfDeclared(holdfast) ? findInBoth(key) : Optional.empty());
  }

  /** Reads again after deleting, because a login may have moved the item in between. */
  void delete(String key) {
    for (var found = find(key); found.isPresent(); found = find(key)) {
      of(found.get().owner()).delete(Items.ANY_ACCOUNT, key);
    }
  }

  /** The keys with this prefix among the items of guests. */
  Stream<String> guestKeys(String prefix) {
    Optional<String> account =
        guestAccount(holdfast).filter(SessionItems::takesGuests).map(Account::getAccountId);
    return Stream.concat(account.stream(), isDeclared() ? Stream.of(REALM) : Stream.empty())
        .flatMap(owner -> of(owner).list(owner, prefix))
        .map(Item::key);
  }

  /** The owner under which a guest's session is written now. */
  String guestOwner() {
    if (isDeclared()) {
      return REALM;
    }
    if (!takesGuests(guestAccount(holdfast).orElseGet(this::createGuestAccount))) {
      throw new IllegalStateException(noPlaceForGuests());
    }
    return properties.guestAccount();
  }

  /** Why guests get no sessions, if they get none. */
  Optional<String> trouble(Holdfast client) {
    return askIfDeclared(client)
        ? Optional.empty()
        : guestAccount(client).filter(one -> !takesGuests(one)).map(one -> noPlaceForGuests());
  }

  /** A wrong setting stops the application's start. An outage does not. */
  void check() {
    try {
      find(ANY_KEY);
      if (isOfSessions()) {
        throw new IllegalStateException(
            "holdfast.session.collection: "
                + properties.collection()
                + " is declared with --sessions, so the application needs a HoldfastLogins bean");
      }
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

  /** Earlier releases did not ask, so no refusal of the question may stop the start. */
  private boolean isOfSessions() {
    try {
      return new SessionCollections(holdfast, properties).isOfSessions();
    } catch (HoldfastException refused) {
      LOG.log(Level.WARNING, "cannot check the collection of sessions: " + refused.getMessage());
      return false;
    }
  }

  /** Whether the realm's collection is gone, after a write to it was refused. */
  boolean wasDropped() {
    return !askIfDeclared(holdfast);
  }

  private Optional<Found> findInBoth(String key) {
    return new SessionCollections(holdfast, properties).find(key);
  }

  private boolean isDeclared() {
    return wasDeclared || askIfDeclared(holdfast);
  }

  private boolean askIfDeclared(Holdfast client) {
    try {
      client.items(properties.guestCollection()).get(REALM, ANY_KEY);
      wasDeclared = true;
      return true;
    } catch (HoldfastException.Invalid undeclared) {
      if (!hasWarned.getAndSet(true)) {
        LOG.log(
            Level.WARNING,
            "visitors' sessions depend on the account " + properties.guestAccount() + advice());
      }
      wasDeclared = false;
      return false;
    }
  }

  private Optional<Account> guestAccount(Holdfast client) {
    return SessionOwners.read(client, properties.guestAccount(), "identifiers");
  }

  private Account createGuestAccount() {
    try {
      return holdfast
          .accounts()
          .create(properties.guestAccount(), draft -> draft.displayName("Anonymous sessions"));
    } catch (HoldfastException.AlreadyExists raced) {
      return guestAccount(holdfast).orElseThrow(() -> raced);
    }
  }

  private static boolean takesGuests(Account account) {
    return account.getIdentifiersCount() == 0
        && account.getState() == AccountState.ACCOUNT_STATE_ACTIVE;
  }

  private String noPlaceForGuests() {
    return "holdfast.session.guest-account: "
        + properties.guestAccount()
        + " is deleted or restricted, or belongs to a person, so visitors get no sessions"
        + advice();
  }

  private String advice() {
    return ". Once the cluster's upgrade to 0.5.0 is final, run: holdfast collection set "
        + properties.guestCollection()
        + " --owner realm --default-ttl 30m --ttl-max 30d --value-bytes-max 262144"
        + " --read-roles login --write-roles login";
  }
}
