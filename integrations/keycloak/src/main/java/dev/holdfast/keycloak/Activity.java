package dev.holdfast.keycloak;

import dev.holdfast.Values;
import dev.holdfast.v1.LoginActivity;
import dev.holdfast.v1.RecordLoginRequest;
import java.time.Duration;
import java.time.Instant;
import java.util.EnumSet;
import java.util.Map;
import java.util.Set;
import org.keycloak.Config;
import org.keycloak.authentication.AuthenticatorUtil;
import org.keycloak.events.Details;
import org.keycloak.events.Event;
import org.keycloak.events.EventListenerProvider;
import org.keycloak.events.EventListenerProviderFactory;
import org.keycloak.events.EventType;
import org.keycloak.events.admin.AdminEvent;
import org.keycloak.events.admin.ResourceType;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.KeycloakSessionFactory;
import org.keycloak.models.RealmModel;
import org.keycloak.sessions.AuthenticationSessionModel;
import org.keycloak.storage.UserStorageProvider;

/**
 * Records the logins that check no credential, so that retention spares people who are active. It
 * also tells {@link Defaults} when an administrator may have changed the defaults.
 */
public final class Activity implements EventListenerProviderFactory {
  private static final Map<EventType, String> METHODS =
      Map.of(
          EventType.LOGIN,
          "keycloak",
          EventType.REFRESH_TOKEN,
          "refresh_token",
          EventType.TOKEN_EXCHANGE,
          "token_exchange",
          EventType.JWT_AUTHORIZATION_GRANT,
          "token_exchange",
          EventType.AUTHREQID_TO_TOKEN,
          "backchannel");
  private static final Set<ResourceType> WITH_DEFAULTS =
      EnumSet.of(ResourceType.GROUP, ResourceType.REALM, ResourceType.REQUIRED_ACTION);

  @Override
  public EventListenerProvider create(KeycloakSession session) {
    return new EventListenerProvider() {
      @Override
      public void onEvent(Event event) {
        if (event.getUserId() != null && METHODS.containsKey(event.getType())) {
          RealmModel realm = session.realms().getRealm(event.getRealmId());
          new Users(session)
              .providerOf(realm, event.getUserId())
              .map(provider -> provider.getUserById(realm, event.getUserId()))
              .filter(HoldfastUser::exists)
              .ifPresent(user -> record(session, user, event));
        }
      }

      @Override
      public void onEvent(AdminEvent event, boolean withRepresentation) {
        ResourceType type = event.getResourceType();
        RealmModel realm = session.realms().getRealm(event.getRealmId());
        if (realm != null && WITH_DEFAULTS.contains(type)) {
          realm
              .getStorageProviders(UserStorageProvider.class)
              .filter(model -> HoldfastProviderFactory.ID.equals(model.getProviderId()))
              .toList()
              .forEach(model -> HoldfastProviderFactory.observeDefaults(session, realm, model));
        }
      }

      @Override
      public void close() {}
    };
  }

  /** Keycloak logs an error of this method, and goes on with the request. */
  private static void record(KeycloakSession session, HoldfastUser user, Event event) {
    Vault vault = new Vault(user.holdfast, user.accountId());
    LoginActivity last = vault.list().getActivity();
    Duration age = Duration.between(Values.instant(last.getLastSuccess().getTime()), Instant.now());
    String method =
        event.getDetails() != null && event.getDetails().containsKey(Details.IDENTITY_PROVIDER)
            ? "identity_provider"
            : METHODS.get(event.getType());
    boolean isDue;
    if (last.getFailuresSinceSuccess() > 0) {
      // A success resets the count, so a busy session would allow endless guesses of the password.
      AuthenticationSessionModel login = session.getContext().getAuthenticationSession();
      isDue = age.toHours() >= 12 || login != null && AuthenticatorUtil.isPasswordValidated(login);
    } else {
      // The check of a credential has recorded a more exact method than "keycloak".
      isDue =
          age.toMinutes() >= 1
              || !method.equals("keycloak") && !method.equals(last.getLastSuccess().getMethod());
    }
    if (isDue) {
      vault.record(RecordLoginRequest.newBuilder().setMethod(method), true);
    }
  }

  @Override
  public boolean isGlobal() {
    return true;
  }

  @Override
  public String getId() {
    return "holdfast";
  }

  @Override
  public void init(Config.Scope config) {}

  @Override
  public void postInit(KeycloakSessionFactory sessions) {}

  @Override
  public void close() {}
}
