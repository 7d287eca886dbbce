package dev.holdfast.keycloak;

import jakarta.ws.rs.core.Response;
import jakarta.ws.rs.core.UriBuilder;
import jakarta.ws.rs.core.UriInfo;
import java.lang.System.Logger.Level;
import java.lang.reflect.Proxy;
import java.net.URI;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Supplier;
import org.keycloak.http.HttpRequest;
import org.keycloak.models.AuthenticatedClientSessionModel;
import org.keycloak.models.ClientModel;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.UserSessionModel;
import org.keycloak.protocol.LoginProtocol;
import org.keycloak.protocol.oidc.OIDCLoginProtocol;
import org.keycloak.sessions.AuthenticationSessionModel;

/**
 * Ends sessions, and sends their back-channel logouts. Like Keycloak, it tries each client once.
 *
 * <p>Keycloak takes its own address from the current request. The follower has none, and an
 * administrator's may name another host. So the address of the login stands in. That changes the
 * context, so {@code session} must be one of {@link Rows#apart}.
 */
record Logouts(KeycloakSession session) {
  private static final System.Logger LOG = System.getLogger(Logouts.class.getName());
  private static final String ADDRESS = "holdfast.address";
  private static final long CLAIM_S = 60;

  /** Keycloak copies the note to the session that this login begins. */
  void noteAddress(AuthenticationSessionModel login) {
    login.setUserSessionNote(ADDRESS, session.getContext().getUri().getBaseUri().toString());
  }

  void end(List<UserSessionModel> all) {
    all.forEach(this::send);
    for (UserSessionModel one : all) {
      if (one.isOffline()) {
        session.sessions().removeOfflineUserSession(one.getRealm(), one);
      } else {
        session.sessions().removeUserSession(one.getRealm(), one);
      }
    }
  }

  private void send(UserSessionModel ended) {
    address(ended).ifPresent(this::useAddress);
    for (var part : ended.getAuthenticatedClientSessions().values()) {
      ClientModel client = part.getClient();
      // Several requests may end the session at once, even one that this logout has caused.
      String claim = "holdfast.logout." + ended.getId() + "." + client.getId();
      if (client.isEnabled()
          && part.getProtocol() != null
          && session.singleUseObjects().putIfAbsent(claim, CLAIM_S)) {
        send(ended, part);
      }
    }
  }

  /** No client may keep a session alive by failing. */
  private void send(UserSessionModel ended, AuthenticatedClientSessionModel part) {
    String failure =
        "the client %s of %s has missed its logout"
            .formatted(part.getClient().getClientId(), ended.getUser().getId());
    if (part.getClient().isFrontchannelLogout()) {
      LOG.log(Level.WARNING, failure + ": a front-channel logout needs the person's browser");
      return;
    }
    try (Response answer =
        session
            .getProvider(LoginProtocol.class, part.getProtocol())
            .setRealm(ended.getRealm())
            .setUriInfo(session.getContext().getUri())
            .backchannelLogout(ended, part)) {
      // There is no answer if the client has no address for logouts.
      if (answer != null && answer.getStatus() >= 300) {
        LOG.log(Level.WARNING, failure + ": status " + answer.getStatus());
      }
    } catch (RuntimeException error) {
      LOG.log(Level.WARNING, failure, error);
    }
  }

  /** A session of an earlier release has no note, but OpenID Connect has stored its issuer. */
  private static Optional<URI> address(UserSessionModel ended) {
    return Optional.ofNullable(ended.getNote(ADDRESS))
        .or(
            () ->
                ended.getAuthenticatedClientSessions().values().stream()
                    .map(part -> part.getNote(OIDCLoginProtocol.ISSUER))
                    .filter(Objects::nonNull)
                    .findFirst()
                    .map(issuer -> issuer.replaceFirst("realms/[^/]+$", "")))
        .map(URI::create);
  }

  private void useAddress(URI base) {
    UriInfo uri =
        standIn(
            UriInfo.class,
            Map.of("getBaseUri", () -> base, "getBaseUriBuilder", () -> UriBuilder.fromUri(base)));
    var context = session.getContext();
    context.setHttpRequest(standIn(HttpRequest.class, Map.of("getUri", () -> uri)));
    // This makes the context forget the address that it has worked out before.
    context.setRealm(context.getRealm());
  }

  /** An object that has only these methods. */
  private static <T> T standIn(Class<T> type, Map<String, Supplier<?>> methods) {
    return type.cast(
        Proxy.newProxyInstance(
            type.getClassLoader(),
            new Class<?>[] {type},
            (self, method, arguments) -> {
              if (!methods.containsKey(method.getName())) {
                throw new UnsupportedOperationException("a logout has no request for " + method);
              }
              return methods.get(method.getName()).get();
            }));
  }
}
