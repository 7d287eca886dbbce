package dev.holdfast.keycloak;

import jakarta.ws.rs.core.Response;
import java.util.Locale;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.keycloak.common.util.Time;
import org.keycloak.component.ComponentModel;
import org.keycloak.models.FederatedIdentityModel;
import org.keycloak.models.GroupModel;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.RealmModel;
import org.keycloak.models.RoleModel;
import org.keycloak.models.UserModel;
import org.keycloak.models.cache.CachedUserModel;
import org.keycloak.services.ErrorResponse;
import org.keycloak.storage.StorageId;
import org.keycloak.storage.UserStorageManager;
import org.keycloak.storage.UserStorageUtil;
import org.keycloak.storage.user.UserLookupProvider;
import org.keycloak.storage.user.UserRegistrationProvider;
import org.keycloak.utils.StreamsUtil;

/**
 * Steps in where Keycloak goes to its own tables without asking a user storage provider: deletions,
 * social links, lists of members, revoked tokens, and its own users. Realms without the provider
 * are not affected.
 */
final class Users extends UserStorageManager {
  /** Marks the session of a partial import. */
  static final String IMPORTING = "holdfast.importing";

  Users(KeycloakSession session) {
    super(session);
  }

  /** Empties Keycloak's cache of the realm's own users and of all social links. */
  static void evict(KeycloakSession session, RealmModel realm) {
    Optional.ofNullable(UserStorageUtil.userCache(session)).ifPresent(cache -> cache.evict(realm));
  }

  Stream<HoldfastProvider> providers(RealmModel realm) {
    return HoldfastProviderFactory.components(realm).map(model -> provider(realm, model));
  }

  /** The provider that a user's ID names, if it is one of Holdfast. */
  Optional<HoldfastProvider> providerOf(RealmModel realm, String userId) {
    return HoldfastProviderFactory.components(realm)
        .filter(model -> model.getId().equals(StorageId.providerId(userId)))
        .findFirst()
        .map(model -> provider(realm, model));
  }

  /** The account behind a user, which Keycloak may have wrapped. */
  Optional<HoldfastUser> account(RealmModel realm, UserModel user) {
    return Optional.ofNullable(user)
        .flatMap(one -> providerOf(realm, one.getId()))
        .map(provider -> provider.getUserById(realm, user.getId()));
  }

  /** The provider that stores the realm's new users, if it is one of Holdfast. */
  Optional<HoldfastProvider> registrar(RealmModel realm) {
    if (!hasProvider(realm)) {
      return Optional.empty();
    }
    return getEnabledStorageProviders(realm, UserRegistrationProvider.class)
        .findFirst()
        .filter(HoldfastProvider.class::isInstance)
        .map(HoldfastProvider.class::cast);
  }

  @Override
  protected UserModel validateUser(RealmModel realm, UserModel given) {
    UserModel user = super.validateUser(realm, given);
    return user != null && mayBeDouble(realm, user) ? new LocalUser(user, realm, this) : user;
  }

  @Override
  public void onCache(RealmModel realm, CachedUserModel user, UserModel delegate) {
    super.onCache(realm, user, delegate);
    // An import can make it a double at any time.
    if (mayBeDouble(realm, delegate)) {
      UserStorageUtil.userCache(session).evict(realm, delegate);
    }
  }

  /** The rows stay until the purge, because a deletion can be undone or be under a legal hold. */
  @Override
  public boolean removeUser(RealmModel realm, UserModel user) {
    // The import would delete the account, and put a user into Keycloak's own tables.
    if (session.getAttribute(IMPORTING) != null && account(realm, user).isPresent()) {
      throw ErrorResponse.error(
          "A partial import cannot overwrite " + user.getUsername() + ". Use `holdfast import`.",
          Response.Status.BAD_REQUEST);
    }
    return account(realm, user)
        .filter(HoldfastUser::exists)
        .map(own -> own.rows.provider().removeUser(realm, own))
        .orElseGet(() -> super.removeUser(realm, user));
  }

  @Override
  public int getNotBeforeOfUser(RealmModel realm, UserModel user) {
    return account(realm, user).filter(HoldfastUser::hasStaleTokens).isPresent()
        ? Math.toIntExact(Time.currentTimeMillis() / 1_000 + 1)
        : super.getNotBeforeOfUser(realm, user);
  }

  @Override
  public UserModel getUserByFederatedIdentity(RealmModel realm, FederatedIdentityModel link) {
    UserModel found = super.getUserByFederatedIdentity(realm, link);
    if (found != null && !(found instanceof HoldfastUser)) {
      return found;
    }
    HoldfastUser user =
        providers(realm)
            .map(provider -> new Links(provider, realm).owner(link))
            .filter(Objects::nonNull)
            .findFirst()
            .orElse(null);
    if (user != null) {
      user.beginLogin();
      // Keycloak reads the user's links next, and its cache may not have this one yet.
      Optional.ofNullable(UserStorageUtil.userCache(session))
          .ifPresent(cache -> cache.evict(realm, user));
    }
    return user;
  }

  @Override
  public Stream<FederatedIdentityModel> getFederatedIdentitiesStream(
      RealmModel realm, UserModel user) {
    return account(realm, user)
        .map(own -> links(own).of(own))
        .orElseGet(() -> super.getFederatedIdentitiesStream(realm, user));
  }

  @Override
  public FederatedIdentityModel getFederatedIdentity(
      RealmModel realm, UserModel user, String alias) {
    if (account(realm, user).isEmpty()) {
      return super.getFederatedIdentity(realm, user, alias);
    }
    return getFederatedIdentitiesStream(realm, user)
        .filter(link -> link.getIdentityProvider().equals(alias))
        .findFirst()
        .orElse(null);
  }

  @Override
  public void addFederatedIdentity(RealmModel realm, UserModel user, FederatedIdentityModel link) {
    account(realm, user).ifPresent(own -> own.noteIfMerged(MergeNotes.link(link)));
    providers(realm).forEach(provider -> new Links(provider, realm).makeRoom(user.getId(), link));
    super.addFederatedIdentity(realm, user, link);
  }

  @Override
  public void updateFederatedIdentity(
      RealmModel realm, UserModel user, FederatedIdentityModel link) {
    account(realm, user)
        .ifPresentOrElse(
            own -> links(own).update(own, link),
            () -> super.updateFederatedIdentity(realm, user, link));
  }

  @Override
  public boolean removeFederatedIdentity(RealmModel realm, UserModel user, String alias) {
    Optional<HoldfastUser> linked =
        account(realm, user).filter(own -> getFederatedIdentity(realm, own, alias) != null);
    boolean hadRow = super.removeFederatedIdentity(realm, user, alias);
    linked.ifPresent(own -> links(own).remove(own, alias));
    return hadRow || linked.isPresent();
  }

  @Override
  public Stream<UserModel> getRoleMembersStream(
      RealmModel realm, RoleModel role, Integer first, Integer max) {
    return hasProvider(realm)
        ? page(survivors().getRoleMembersStream(realm, role, null, null), first, max)
        : super.getRoleMembersStream(realm, role, first, max);
  }

  @Override
  public Stream<UserModel> getGroupMembersStream(
      RealmModel realm, GroupModel group, Integer first, Integer max) {
    return hasProvider(realm)
        ? page(survivors().getGroupMembersStream(realm, group, null, null), first, max)
        : super.getGroupMembersStream(realm, group, first, max);
  }

  @Override
  public Stream<UserModel> getGroupMembersStream(
      RealmModel realm,
      GroupModel group,
      String search,
      Boolean exact,
      Integer first,
      Integer max) {
    if (!hasProvider(realm)) {
      return super.getGroupMembersStream(realm, group, search, exact, first, max);
    }
    String text = Objects.toString(search, "").strip().toLowerCase(Locale.ROOT);
    Predicate<String> fits =
        field ->
            text.isEmpty()
                || (Boolean.TRUE.equals(exact)
                    ? field.equals(search)
                    : field.toLowerCase(Locale.ROOT).contains(text));
    return page(
        getGroupMembersStream(realm, group, null, null)
            .filter(
                user ->
                    Stream.of(
                            user.getUsername(),
                            user.getEmail(),
                            user.getFirstName(),
                            user.getLastName())
                        .filter(Objects::nonNull)
                        .anyMatch(fits)),
        first,
        max);
  }

  /**
   * Pages are cut last. The rows of deleted accounts would shorten them, which looks like the end.
   */
  private static Stream<UserModel> page(Stream<UserModel> users, Integer first, Integer max) {
    return StreamsUtil.paginatedStream(users.distinct(), first, max);
  }

  /** A manager for which the rows of a merged account lead to its survivor. */
  private UserStorageManager survivors() {
    return new UserStorageManager(session) {
      @Override
      public UserModel getUserById(RealmModel realm, String id) {
        Optional<HoldfastProvider> provider = providerOf(realm, id);
        return provider.isPresent()
            ? provider.get().survivor(realm, id)
            : super.getUserById(realm, id);
      }
    };
  }

  private HoldfastProvider provider(RealmModel realm, ComponentModel model) {
    return (HoldfastProvider)
        getStorageProviderInstance(realm, model.getId(), UserLookupProvider.class);
  }

  private static Links links(HoldfastUser user) {
    return new Links(user.rows.provider(), user.rows.realm());
  }

  private static boolean mayBeDouble(RealmModel realm, UserModel user) {
    return hasProvider(realm)
        && StorageId.isLocalStorage(user.getId())
        && user.getServiceAccountClientLink() == null;
  }

  static boolean hasProvider(RealmModel realm) {
    return HoldfastProviderFactory.components(realm).findAny().isPresent();
  }
}
