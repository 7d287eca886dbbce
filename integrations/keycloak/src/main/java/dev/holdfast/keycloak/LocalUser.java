package dev.holdfast.keycloak;

import dev.holdfast.Accounts;
import dev.holdfast.HoldfastException;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountState;
import java.lang.System.Logger.Level;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import org.keycloak.Config;
import org.keycloak.models.AdminRoles;
import org.keycloak.models.RealmModel;
import org.keycloak.models.UserModel;
import org.keycloak.models.utils.UserModelDelegate;

/**
 * A user in Keycloak's own database, in a realm that has the provider. Keycloak prefers it to an
 * account with the same name, so it must not become a way around that account.
 */
final class LocalUser extends UserModelDelegate {
  private static final System.Logger LOG = System.getLogger(LocalUser.class.getName());

  private final RealmModel realm;
  private final Users users;
  private Boolean isBarred;

  LocalUser(UserModel user, RealmModel realm, Users users) {
    super(user);
    this.realm = realm;
    this.users = users;
  }

  @Override
  public boolean isEnabled() {
    if (isBarred == null) {
      try {
        isBarred = users.providers(realm).anyMatch(this::isBarredBy);
      } catch (HoldfastException | IllegalArgumentException away) {
        LOG.log(
            Level.WARNING,
            "cannot tell whether the user " + getId() + " is a double: " + away.getMessage());
        isBarred = !isAdministrator();
      }
    }
    return !isBarred && super.isEnabled();
  }

  /** Someone has to be able to repair the provider's settings, and to remove a double. */
  private boolean isAdministrator() {
    return realm.getName().equals(Config.getAdminRealm())
        && hasRole(realm.getRole(AdminRoles.ADMIN));
  }

  private boolean isBarredBy(HoldfastProvider provider) {
    // An import keeps the ID. It is unknown which of the two has the current credentials.
    if (provider.read(getId()).isPresent()) {
      LOG.log(
          Level.WARNING,
          "the user "
              + getId()
              + " was imported into Holdfast, and cannot log in while Keycloak has a double");
      return true;
    }
    List<Account> namesakes =
        Stream.of(getUsername(), getEmail())
            .filter(Objects::nonNull)
            .flatMap(name -> provider.owner(Accounts.kindOf(name), "", name).stream())
            .distinct()
            .toList();
    namesakes.forEach(
        account ->
            LOG.log(Level.WARNING, "the user " + getId() + " is a double of " + account.getName()));
    return namesakes.stream()
        .anyMatch(one -> !isAdministrator() || one.getState() != AccountState.ACCOUNT_STATE_ACTIVE);
  }
}
