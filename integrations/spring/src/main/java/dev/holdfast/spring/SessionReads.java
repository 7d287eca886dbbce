package dev.holdfast.spring;

import dev.holdfast.Logins;
import dev.holdfast.spring.HoldfastSession.Stored;
import dev.holdfast.spring.SessionCollections.Found;
import dev.holdfast.v1.Account;
import java.io.IOException;
import java.lang.System.Logger.Level;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.AuthenticationException;
import org.springframework.security.core.context.SecurityContext;
import org.springframework.session.MapSession;

/**
 * Finds and checks a session of {@link HoldfastSessions}. The store ends those of accounts, so what
 * one read finds is valid. That read also returns the account, for its authorities.
 *
 * <p>A restore ends no item of the realm, but it makes a cluster with a new ID. So a login in such
 * an item counts only in the cluster that has stored it.
 */
record SessionReads(
    SessionCollections collections, SessionCodec codec, Supplier<PresentAuthorities> authorities) {
  private static final System.Logger LOG = System.getLogger(SessionReads.class.getName());

  /**
   * No call reads both collections and an account, so an ID says where its session probably is. A
   * login changes the ID after its check, and before the session has its principal.
   */
  static void hintInNewIds(MapSession values) {
    values.setSessionIdGenerator(
        () ->
            SessionKeys.newId(
                CurrentRequest.get().hasAdmitted
                    || SessionLogins.peopleOf(values).findAny().isPresent()));
  }

  /** Null if there is no valid session. */
  HoldfastSession find(String id, String key) {
    Optional<Found> ofAccount =
        SessionKeys.seemsOfGuest(id)
            ? Optional.empty()
            : collections.lookUp(key, authorities.get().dependOnAccount());
    Found found = ofAccount.or(() -> collections.find(key)).orElse(null);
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
    boolean isOfOtherCluster =
        found.owner().equals(SessionCollections.REALM)
            && SessionLogins.allOf(values).findAny().isPresent()
            && decoded.clusterMark() != collections.clusterMark();
    if (isOfOtherCluster || !confirmLogins(values, found)) {
      return null;
    }
    values.setLastAccessedTime(found.time());
    hintInNewIds(values);
    var principal = SessionLogins.nameOf(values);
    var stored = new Stored(found.owner(), key, found.etag(), found.time(), principal);
    var session = new HoldfastSession(values, stored);
    session.setSlide(found.slide());
    return session;
  }

  /** Gives each login its present authorities. Returns false if one of them has ended. */
  private boolean confirmLogins(MapSession values, Found found) {
    List<HoldfastUser> users =
        SessionLogins.allOf(values)
            .flatMap(login -> Stream.of(login, SessionLogins.originOf(login)).distinct())
            .flatMap(login -> SessionLogins.userOf(login).stream())
            .toList();
    Map<String, Account> accounts = new HashMap<>();
    for (HoldfastUser user : users) {
      Optional<Account> account = accountOf(user, found);
      if (account.isEmpty()) {
        return false;
      }
      accounts.put(user.getUsername(), account.get());
      user.isConfirmed = true;
      user.sessionId = values.getId();
      user.waiver = "continued_session";
    }
    for (SecurityContext context : SessionLogins.contextsOf(values).values()) {
      Optional<Authentication> login;
      try {
        login = authorities.get().renew(context.getAuthentication(), accounts);
      } catch (AuthenticationException refused) {
        // An error would also keep this browser from the login page.
        LOG.log(Level.INFO, "AccountAuthorities refuses " + accounts.keySet() + ": " + refused);
        return false;
      }
      if (login.isEmpty()) {
        return false;
      }
      context.setAuthentication(login.get());
    }
    return true;
  }

  /**
   * Empty if the user's sessions have ended. The item confirms its owner. Any other account, as
   * after a switch of users, needs a read. The result has no fields unless authorities need them.
   */
  private Optional<Account> accountOf(HoldfastUser user, Found found) {
    // Releases up to 0.7.0 could store a principal without a stamp. No ban would reach it.
    if (user.stamp() == null) {
      return Optional.empty();
    }
    boolean isOwner = user.getUsername().equals(found.owner());
    boolean needsFields = authorities.get().dependOnAccount();
    if (isOwner && (found.account() != null || !needsFields)) {
      return Optional.of(orEmpty(found.account()));
    }
    Logins logins = collections.holdfast().logins().only();
    return (needsFields ? logins.withAccount() : logins)
        .findById(user.getUsername())
        // The session that has changed the password outlives its stamp.
        .filter(now -> isOwner || now.sessionStamp().equals(user.stamp()))
        .map(now -> orEmpty(now.account()));
  }

  private static Account orEmpty(Account account) {
    return Objects.requireNonNullElse(account, Account.getDefaultInstance());
  }
}
