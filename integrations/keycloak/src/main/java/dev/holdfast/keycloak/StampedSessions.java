package dev.holdfast.keycloak;

import static dev.holdfast.keycloak.SessionStamp.NOTE;

import java.lang.System.Logger.Level;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Stream;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.RealmModel;
import org.keycloak.models.UserModel;
import org.keycloak.models.UserSessionModel;
import org.keycloak.models.UserSessionProvider;

/**
 * Keycloak's store of sessions, without those whose {@link SessionStamp} is outdated.
 *
 * <p>Each cookie, code and token leads to a session in this store. A session is checked when it is
 * fetched, alone or with the others of its user, so no refusal depends on the follower or on
 * another server. An outdated session is removed, and its clients get their logout. The lists of a
 * client's sessions are not checked, because they admit nobody.
 */
record StampedSessions(KeycloakSession session, UserSessionProvider store)
    implements InvocationHandler {
  private static final System.Logger LOG = System.getLogger(StampedSessions.class.getName());
  private static final long POLL_NS = TimeUnit.MILLISECONDS.toNanos(20);

  static UserSessionProvider around(KeycloakSession session, UserSessionProvider store) {
    return (UserSessionProvider)
        Proxy.newProxyInstance(
            UserSessionProvider.class.getClassLoader(),
            new Class<?>[] {UserSessionProvider.class},
            new StampedSessions(session, store));
  }

  /** Ends the user's outdated sessions now, and gives a stamp to those that have none. */
  static void checkAll(KeycloakSession session, RealmModel realm, UserModel user) {
    session.sessions().getUserSessionsStream(realm, user).close();
    session.sessions().getOfflineUserSessionsStream(realm, user).close();
  }

  @Override
  public Object invoke(Object self, Method method, Object[] arguments) throws Throwable {
    Object result;
    try {
      result = method.invoke(store, arguments);
    } catch (InvocationTargetException failed) {
      throw failed.getCause();
    }
    if (Rows.isApart(session)) {
      return result;
    }
    if (result instanceof UserSessionModel one) {
      if (!method.getName().startsWith("create")) {
        return valid(List.of(one)).isEmpty() ? null : one;
      }
      // An offline session has the notes of the session that it was made from.
      if (one.getNote(NOTE) == null) {
        userOf(session, one).ifPresent(user -> begin(user, one));
      }
    } else if (result instanceof Stream<?> all
        && List.of(method.getParameterTypes()).contains(UserModel.class)) {
      try (all) {
        return valid(all.map(UserSessionModel.class::cast).toList()).stream();
      }
    }
    return result;
  }

  /** Some sessions begin without a login, such as those of an impersonation. */
  private static void begin(HoldfastUser user, UserSessionModel created) {
    if (!user.exists()) {
      user.save();
    }
    if (!user.stamp.value().isEmpty()) {
      created.setNote(NOTE, user.stamp.value());
    }
  }

  /** Takes sessions of one user. */
  private List<UserSessionModel> valid(List<UserSessionModel> all) {
    HoldfastUser user = all.isEmpty() ? null : userOf(session, all.get(0)).orElse(null);
    String stamp = user == null ? "" : user.stamp.value();
    if (stamp.isEmpty()) {
      return all;
    }
    // These began under an earlier release, or while the setting was off.
    all.stream().filter(one -> one.getNote(NOTE) == null).forEach(one -> one.setNote(NOTE, stamp));
    List<UserSessionModel> doubtful =
        all.stream().filter(one -> !SessionStamp.isOn(one, stamp)).toList();
    if (doubtful.isEmpty()) {
      return all;
    }
    // A request cannot wait for its own commit. It refuses them, and a later one ends them.
    List<UserSessionModel> ended = user.stamp.isChangingHere() ? doubtful : end(user, doubtful);
    return all.stream().filter(one -> !ended.contains(one)).toList();
  }

  /** Returns those that have ended. */
  private static List<UserSessionModel> end(HoldfastUser user, List<UserSessionModel> doubtful) {
    long endNs = System.nanoTime() + TimeUnit.SECONDS.toNanos(2 * SessionStamp.CHANGE_S_MAX);
    while (System.nanoTime() - endNs < 0) {
      var ended = user.rows.apart(own -> endIfOutdated(own, user.getId(), doubtful));
      if (ended.isPresent()) {
        return ended.get();
      }
      LockSupport.parkNanos(POLL_NS);
    }
    throw new IllegalStateException("the credentials of " + user.getId() + " keep changing");
  }

  /**
   * Reads the sessions again, and then the stamp, because a session may be newer than the request's
   * stamp. Returns nothing while the sessions may be about to get a new stamp.
   */
  private static Optional<List<UserSessionModel>> endIfOutdated(
      Rows own, String userId, List<UserSessionModel> doubtful) {
    KeycloakSession session = own.provider().session;
    if (SessionStamp.isChanging(session, userId)) {
      return Optional.empty();
    }
    List<UserSessionModel> ended = new ArrayList<>();
    List<UserSessionModel> outdated = new ArrayList<>();
    for (UserSessionModel one : doubtful) {
      UserSessionModel now =
          one.isOffline()
              ? session.sessions().getOfflineUserSession(own.realm(), one.getId())
              : session.sessions().getUserSession(own.realm(), one.getId());
      // A browser's next login can reuse the ID.
      if (now == null || now.getStarted() != one.getStarted()) {
        ended.add(one);
        continue;
      }
      String stamp = userOf(session, now).orElseThrow().stamp.value();
      if (!stamp.isEmpty() && !SessionStamp.isOn(now, stamp)) {
        ended.add(one);
        outdated.add(now);
      }
    }
    if (SessionStamp.isChanging(session, userId)) {
      return Optional.empty();
    }
    if (!outdated.isEmpty()) {
      new Logouts(session).end(outdated);
      LOG.log(Level.INFO, userId + " is logged out, because Holdfast has ended its sessions");
    }
    return Optional.of(ended);
  }

  /** The store has loaded the user with the session, so this reads nothing. */
  private static Optional<HoldfastUser> userOf(KeycloakSession session, UserSessionModel one) {
    return Optional.ofNullable(one.getUser())
        .map(UserModel::getId)
        .flatMap(
            id ->
                new Users(session)
                    .providerOf(one.getRealm(), id)
                    .map(provider -> provider.survivor(one.getRealm(), id)));
  }
}
