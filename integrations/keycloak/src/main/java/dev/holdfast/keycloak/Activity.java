package dev.holdfast.keycloak;

import dev.holdfast.Values;
import dev.holdfast.v1.LoginActivity;
import dev.holdfast.v1.RecordLoginRequest;
import java.time.Duration;
import java.time.Instant;
import java.util.EnumSet;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.keycloak.Config;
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
import org.keycloak.storage.UserStorageProvider;

/**
 * Records the logins that check no credential, so that retention spares people who are active. It
 * also tells {@link MailedLinks} of each mail, and {@link Defaults} when an administrator may have
 * changed the defaults.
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
  private static final Set<EventType> MAILS =
      EnumSet.of(
          EventType.SEND_RESET_PASSWORD,
          EventType.SEND_VERIFY_EMAIL,
          EventType.SEND_IDENTITY_PROVIDER_LINK);
  private static final Pattern ADMIN_MAIL =
      Pattern.compile("users/([^/]+)/(execute-actions|reset-password)-email/?");
  private static final Set<ResourceType> WITH_DEFAULTS =
      EnumSet.of(ResourceType.GROUP, ResourceType.REALM, ResourceType.REQUIRED_ACTION);

  @Override
  public EventListenerProvider create(KeycloakSession session) {
    return new EventListenerProvider() {
      @Override
      public void onEvent(Event event) {
        if (METHODS.containsKey(event.getType())) {
          user(session, event.getRealmId(), event.getUserId())
              .ifPresent(user -> record(user, event));
        } else if (MAILS.contains(event.getType())) {
          user(session, event.getRealmId(), event.getUserId()).ifPresent(HoldfastUser::noteMail);
        }
      }

      @Override
      public void onEvent(AdminEvent event, boolean withRepresentation) {
        Matcher mail = ADMIN_MAIL.matcher(Objects.toString(event.getResourcePath()));
        if (mail.matches()) {
          user(session, event.getRealmId(), mail.group(1)).ifPresent(HoldfastUser::noteMail);
        }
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

  private static Optional<HoldfastUser> user(KeycloakSession session, String realmId, String id) {
    RealmModel realm = session.realms().getRealm(realmId);
    return Optional.ofNullable(id)
        .flatMap(any -> new Users(session).providerOf(realm, id))
        .map(provider -> provider.getUserById(realm, id))
        .filter(HoldfastUser::exists);
  }

  /** Keycloak logs an error of this method, and goes on with the request. */
  private static void record(HoldfastUser user, Event event) {
    Vault vault = new Vault(user.holdfast, user.accountId());
    boolean isSocial =
        event.getDetails() != null && event.getDetails().containsKey(Details.IDENTITY_PROVIDER);
    String method = isSocial ? "identity_provider" : METHODS.get(event.getType());
    var login = RecordLoginRequest.newBuilder().setMethod(method);
    if (isSocial && event.getType() == EventType.LOGIN) {
      // Otherwise its second factor has recorded it.
      if (!user.secondFactor.isRequired()) {
        vault.record(login, true);
      }
    } else if (isDue(vault.list().getActivity(), method)) {
      Instant now = Instant.now();
      login.getTimeBuilder().setSeconds(now.getEpochSecond()).setNanos(now.getNano());
      vault.record(login.setIsPast(true), true);
    }
  }

  private static boolean isDue(LoginActivity last, String method) {
    Duration age = Duration.between(Values.instant(last.getLastSuccess().getTime()), Instant.now());
    if (last.getFailuresSinceSuccess() > 0) {
      // A success resets the count, so a busy session would allow endless guesses of the password.
      return age.toHours() >= 12;
    }
    // The check of a credential has recorded a more exact method than "keycloak".
    return age.toMinutes() >= 1
        || !method.equals("keycloak") && !method.equals(last.getLastSuccess().getMethod());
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
