package dev.holdfast.keycloak;

import static dev.holdfast.keycloak.CredentialForms.APP;
import static dev.holdfast.keycloak.CredentialForms.KEY;
import static dev.holdfast.keycloak.CredentialForms.PASSKEY;
import static dev.holdfast.keycloak.CredentialForms.PASSWORD;
import static dev.holdfast.keycloak.CredentialForms.RECOVERY;

import dev.holdfast.HoldfastException;
import dev.holdfast.passwords.Passwords;
import dev.holdfast.v1.Attribute;
import dev.holdfast.v1.Credential;
import java.lang.System.Logger.Level;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.keycloak.credential.CredentialInput;
import org.keycloak.credential.CredentialModel;
import org.keycloak.credential.UserCredentialManager;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.ModelException;
import org.keycloak.models.ModelValidationException;
import org.keycloak.models.RealmModel;
import org.keycloak.models.credential.PasswordCredentialModel;
import org.keycloak.policy.PasswordPolicyManagerProvider;
import org.keycloak.policy.PolicyError;

/**
 * Shows the credentials in Holdfast to Keycloak as its own stored ones, so every flow sees them.
 *
 * <p>Keycloak's table keeps the kinds that Holdfast does not have. It also has what release 0.3.0
 * left there, which counts until it has moved.
 */
final class Credentials extends UserCredentialManager {
  private static final System.Logger LOG = System.getLogger(Credentials.class.getName());
  private static final Set<String> FACTORS = Set.of(APP, KEY, PASSKEY, RECOVERY);

  private final RealmModel realm;
  private final HoldfastUser user;
  private final Vault vault;
  private final Logins logins;

  /** The user's rows in Keycloak's table. */
  private final List<CredentialModel> rows = new ArrayList<>();

  /** The credentials of an account that this request has yet to create. */
  private final List<Credential> firstOnes = new ArrayList<>();

  Credentials(KeycloakSession session, RealmModel realm, HoldfastUser user) {
    super(session, realm, user);
    this.realm = realm;
    this.user = user;
    vault = new Vault(user.holdfast, user.accountId(), user.stamp);
    logins = new Logins(session, realm, user, vault);
    // The table is read before Holdfast, or else a factor that is moving could be in neither.
    for (String id : user.userIds()) {
      user.rows
          .tables()
          .getStoredCredentialsStream(realm, id)
          // The password in a merged account's row may be one that was reset long ago.
          .filter(row -> !isPassword(row) || id.equals(user.getId()))
          .forEach(rows::add);
    }
  }

  @Override
  public boolean isValid(List<CredentialInput> inputs) {
    return user.exists()
        && inputs.stream()
            .allMatch(input -> logins.check(input, () -> super.isValid(List.of(input))));
  }

  @Override
  public boolean isConfiguredFor(String type) {
    return PASSWORD.equals(type) || FACTORS.contains(type)
        ? types().anyMatch(type::equals)
        : super.isConfiguredFor(type);
  }

  /** The type of each credential. This reads no secrets. */
  Stream<String> types() {
    return Stream.concat(
        (user.exists() ? vault.known() : firstOnes).stream().map(CredentialForms::typeOf),
        rows.stream().map(CredentialModel::getType));
  }

  @Override
  public Stream<CredentialModel> getStoredCredentialsStream() {
    List<CredentialModel> all =
        Stream.concat(
                (user.exists() ? vault.secrets() : firstOnes)
                    .stream().map(CredentialForms::toKeycloak),
                rows.stream().map(CredentialModel::shallowClone))
            .toList();
    // Release 0.3.0 could leave a password in each store. Only the newest counts.
    Optional<CredentialModel> password =
        all.stream()
            .filter(Credentials::isPassword)
            .max(Comparator.comparing(one -> Objects.requireNonNullElse(one.getCreatedDate(), 0L)));
    password.filter(one -> user.exists()).ifPresent(this::restoreAge);
    return Stream.concat(password.stream(), all.stream().filter(one -> !isPassword(one)));
  }

  /**
   * An imported password keeps its age until it is replaced. The attribute can only raise it. Its
   * name avoids the word "password", because an import drops such attributes.
   */
  private void restoreAge(CredentialModel password) {
    String setMs =
        user.account()
            .getAttributesOrDefault("keycloak_set_ms", Attribute.getDefaultInstance())
            .getStringValue();
    if (setMs.matches("\\d{1,18}")
        && vault
            .find(password.getId())
            .filter(one -> one.getCreateTime().equals(one.getUpdateTime()))
            .isPresent()) {
      password.setCreatedDate(Math.min(password.getCreatedDate(), Long.parseLong(setMs)));
    }
  }

  @Override
  public Stream<CredentialModel> getStoredCredentialsByTypeStream(String type) {
    return types().noneMatch(one -> one.equals(type))
        ? Stream.empty()
        : getStoredCredentialsStream().filter(one -> one.getType().equals(type));
  }

  @Override
  public CredentialModel getStoredCredentialById(String id) {
    return getStoredCredentialsStream()
        .filter(one -> one.getId().equals(id))
        .findFirst()
        .orElse(null);
  }

  @Override
  public CredentialModel getStoredCredentialByNameAndType(String name, String type) {
    return getStoredCredentialsByTypeStream(type)
        .filter(one -> Objects.equals(name, one.getUserLabel()))
        .findFirst()
        .orElse(null);
  }

  @Override
  public boolean updateCredential(CredentialInput input) {
    if (!PASSWORD.equals(input.getType())) {
      return super.updateCredential(input);
    }
    PolicyError error =
        user.rows
            .provider()
            .session
            .getProvider(PasswordPolicyManagerProvider.class)
            .validate(realm, user, input.getChallengeResponse());
    if (error != null) {
      throw new ModelException(error.getMessage(), error.getParameters());
    }
    createCredentialThroughProvider(
        StoredHashes.model(Passwords.hash(input.getChallengeResponse())));
    return true;
  }

  @Override
  public CredentialModel createStoredCredential(CredentialModel model) {
    Optional<Credential> stored = CredentialForms.toHoldfast(model, user.getId());
    if (stored.isEmpty()) {
      if (isPassword(model)) {
        throw new ModelValidationException(
            "Holdfast does not know the algorithm of this password.");
      }
      CredentialModel row = super.createStoredCredential(model);
      rows.add(row);
      if (!PasswordCredentialModel.PASSWORD_HISTORY.equals(row.getType())) {
        user.noteIfMerged(MergeNotes.factor(row.getId()));
      }
      return row;
    }
    CredentialModel created = model.shallowClone();
    if (user.exists()) {
      // A request that disables the user must do so before it sets a password.
      user.save();
      created.setId(store(stored.get()));
    } else {
      created.setId(UUID.randomUUID().toString());
      firstOnes.add(stored.get().toBuilder().setCredentialId(created.getId()).build());
    }
    return created;
  }

  @Override
  public void updateStoredCredential(CredentialModel model) {
    if (isPassword(model)) {
      createStoredCredential(model);
    } else if (isRow(model.getId())) {
      updateRow(model);
    } else {
      Credential stored = CredentialForms.toHoldfast(model, user.getId()).orElseThrow();
      if (stored.hasPasskey()) {
        logins.useKey(model.getId(), stored.getPasskey().getSignCount());
      } else {
        user.noteIfMerged(MergeNotes.factor(model.getId()));
        vault.replace(model.getId(), "", stored);
      }
    }
  }

  @Override
  public void updateCredentialLabel(String id, String label) {
    if (isRow(id)) {
      CredentialModel row = getStoredCredentialById(id);
      row.setUserLabel(label);
      updateRow(row);
    } else {
      vault.replace(
          id, "", Credential.newBuilder().setDisplayName(Objects.toString(label, "")).build());
    }
  }

  @Override
  public boolean removeStoredCredentialById(String id) {
    CredentialModel model = getStoredCredentialById(id);
    if (model == null) {
      return false;
    }
    if (isPassword(model)) {
      disableCredentialType(PASSWORD);
    } else if (isRow(id)) {
      removeRows(row -> row.getId().equals(id));
    } else if (!firstOnes.removeIf(one -> one.getCredentialId().equals(id))) {
      vault.revoke(id);
    }
    return true;
  }

  @Override
  public boolean moveStoredCredentialTo(String id, String previousId) {
    throw new ModelValidationException("Holdfast keeps credentials in the order of their age.");
  }

  @Override
  public Stream<String> getDisableableCredentialTypesStream() {
    return types().filter(FACTORS::contains).distinct();
  }

  @Override
  public void disableCredentialType(String type) {
    removeRows(row -> row.getType().equals(type));
    vault.known().stream()
        .filter(one -> CredentialForms.typeOf(one).equals(type))
        .forEach(one -> vault.revoke(one.getCredentialId()));
  }

  /** The password comes last, so that a failure never leaves it without its second factor. */
  void saveFirstOnes() {
    List<Credential> ordered =
        firstOnes.stream().sorted(Comparator.comparing(Credential::hasPasswordHash)).toList();
    firstOnes.clear();
    ordered.forEach(this::store);
  }

  /** Moves the account's own rows. Those of merged accounts stay, in case the merge is undone. */
  void moveToHoldfast() {
    for (CredentialModel row : super.getStoredCredentialsStream().toList()) {
      try {
        if (getStoredCredentialById(row.getId()) != null) {
          Optional<Credential> stored = CredentialForms.toHoldfast(row, user.getId());
          if (stored.isEmpty()) {
            continue;
          }
          move(stored.get());
        }
        removeRows(one -> one.getId().equals(row.getId()));
      } catch (ModelValidationException | HoldfastException refused) {
        if (refused instanceof HoldfastException error && error.isRetryable()) {
          throw error;
        }
        LOG.log(
            Level.WARNING,
            "a credential of " + user.getId() + " stays in Keycloak: " + refused.getMessage());
      }
    }
  }

  /** Stores what a row has, unless Holdfast has it already or has a newer password. */
  private void move(Credential stored) {
    Optional<Credential> same =
        vault.secrets().stream()
            .filter(one -> one.getValueCase() == stored.getValueCase())
            .filter(
                one ->
                    one.getTotp().equals(stored.getTotp())
                        && one.getPasskey().getRawId().equals(stored.getPasskey().getRawId()))
            .findFirst();
    if (same.isEmpty()) {
      vault.add(stored);
    } else if (stored.hasPasswordHash() || stored.hasRecoveryCodes()) {
      vault.replace(same.get().getCredentialId(), same.get().getEtag(), stored);
    }
  }

  boolean isRow(String id) {
    return rows.stream().anyMatch(row -> row.getId().equals(id));
  }

  /** Adds a credential, or replaces the password. Returns its ID. */
  private String store(Credential stored) {
    try {
      if (!stored.hasPasswordHash()) {
        String id = vault.add(stored);
        user.noteIfMerged(MergeNotes.factor(id));
        return id;
      }
      user.noteIfMerged(MergeNotes.password(stored));
      Optional<String> old =
          vault.known().stream()
              .filter(Credential::hasPasswordHash)
              .map(Credential::getCredentialId)
              .findFirst();
      old.ifPresent(id -> vault.replace(id, "", stored));
      String id = old.orElseGet(() -> vault.add(stored));
      removeRows(Credentials::isPassword);
      return id;
    } catch (HoldfastException.Invalid | HoldfastException.AlreadyExists refused) {
      throw new ModelValidationException(refused.getMessage());
    }
  }

  private void updateRow(CredentialModel model) {
    user.userIds().forEach(id -> user.rows.tables().updateCredential(realm, id, model));
    rows.replaceAll(row -> row.getId().equals(model.getId()) ? model : row);
  }

  private void removeRows(Predicate<CredentialModel> which) {
    for (CredentialModel row : rows.stream().filter(which).toList()) {
      user.userIds()
          .forEach(id -> user.rows.tables().removeStoredCredential(realm, id, row.getId()));
    }
    rows.removeIf(which);
  }

  private static boolean isPassword(CredentialModel model) {
    return PASSWORD.equals(model.getType());
  }
}
