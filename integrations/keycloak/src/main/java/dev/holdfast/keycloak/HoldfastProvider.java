package dev.holdfast.keycloak;

import dev.holdfast.Accounts;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Values;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.AccountState;
import dev.holdfast.v1.Credential;
import dev.holdfast.v1.IdentifierKind;
import dev.holdfast.v1.LookupAccountRequest;
import dev.holdfast.v1.LookupAccountResponse;
import dev.holdfast.v1.SearchAccountsRequest;
import dev.holdfast.v1.SearchAccountsResponse;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.UUID;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.keycloak.component.ComponentModel;
import org.keycloak.credential.CredentialInput;
import org.keycloak.credential.CredentialInputUpdater;
import org.keycloak.credential.CredentialInputValidator;
import org.keycloak.credential.CredentialModel;
import org.keycloak.credential.CredentialProvider;
import org.keycloak.models.GroupModel;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.ModelException;
import org.keycloak.models.RealmModel;
import org.keycloak.models.UserModel;
import org.keycloak.models.credential.OTPCredentialModel;
import org.keycloak.models.credential.PasswordCredentialModel;
import org.keycloak.policy.PasswordPolicyManagerProvider;
import org.keycloak.policy.PolicyError;
import org.keycloak.storage.StorageId;
import org.keycloak.storage.UserStorageProvider;
import org.keycloak.storage.user.UserLookupProvider;
import org.keycloak.storage.user.UserQueryMethodsProvider;
import org.keycloak.storage.user.UserRegistrationProvider;

/**
 * Answers Keycloak's questions about users during one request. No user is copied into Keycloak's
 * database. A deleted or merged account is no user.
 */
public final class HoldfastProvider
    implements UserStorageProvider,
        UserLookupProvider,
        UserQueryMethodsProvider,
        UserRegistrationProvider,
        CredentialInputValidator,
        CredentialInputUpdater {
  private static final System.Logger LOG = System.getLogger(HoldfastProvider.class.getName());
  private static final String PASSWORD = PasswordCredentialModel.TYPE;
  private static final int PAGE_SIZE = 100;

  private final KeycloakSession session;
  private final ComponentModel model;
  private final Holdfast holdfast;

  /** The users of this request by account ID, with their changes that are not stored yet. */
  private final Map<String, HoldfastUser> users = new HashMap<>();

  HoldfastProvider(KeycloakSession session, ComponentModel model, Holdfast holdfast) {
    this.session = session;
    this.model = model;
    this.holdfast = holdfast;
  }

  @Override
  public UserModel getUserById(RealmModel realm, String id) {
    String accountId = StorageId.externalId(id);
    if (users.containsKey(accountId)) {
      return users.get(accountId);
    }
    return user(realm, valid(() -> holdfast.accounts().get(accountId)));
  }

  @Override
  public UserModel getUserByUsername(RealmModel realm, String name) {
    return lookup(realm, Accounts.kindOf(name), name);
  }

  @Override
  public UserModel getUserByEmail(RealmModel realm, String address) {
    return lookup(realm, IdentifierKind.IDENTIFIER_KIND_EMAIL, address);
  }

  @Override
  public UserModel addUser(RealmModel realm, String name) {
    Account account = Account.newBuilder().setAccountId(UUID.randomUUID().toString()).build();
    HoldfastUser user = new HoldfastUser(session, realm, model, holdfast, account);
    user.setUsername(name);
    users.put(user.accountId(), user);
    return user;
  }

  @Override
  public boolean removeUser(RealmModel realm, UserModel user) {
    String accountId = StorageId.externalId(user.getId());
    HoldfastUser known = users.remove(accountId);
    if (known != null) {
      known.discard();
    }
    if (known == null || known.exists()) {
      holdfast.accounts().delete(accountId);
    }
    return true;
  }

  @Override
  public Stream<UserModel> searchForUserStream(
      RealmModel realm, Map<String, String> query, Integer first, Integer max) {
    Map<String, String> filters = new HashMap<>(query);
    boolean exact = Boolean.parseBoolean(filters.remove(UserModel.EXACT));
    String enabled = filters.remove(UserModel.ENABLED);
    String verified = filters.remove(UserModel.EMAIL_VERIFIED);
    String search = Objects.toString(filters.remove(UserModel.SEARCH), "").replace("*", "").strip();
    filters.remove(UserModel.INCLUDE_SERVICE_ACCOUNT);
    Stream<UserModel> found;
    if (!search.isEmpty()) {
      boolean quoted = search.startsWith("\"");
      found = search(realm, search.replace("\"", ""), quoted, "email", "username", "display_name");
    } else if (filters.isEmpty()) {
      found = holdfast.accounts().list(PAGE_SIZE).map(one -> user(realm, Optional.of(one)));
    } else {
      // One filter finds the candidates, and the others narrow them down.
      String name =
          Stream.of(UserModel.EMAIL, UserModel.USERNAME)
              .filter(filters::containsKey)
              .findFirst()
              .orElse(filters.keySet().iterator().next());
      String attribute = HoldfastUser.attributeNames(model).get(name);
      if (attribute == null && !name.equals(UserModel.EMAIL) && !name.equals(UserModel.USERNAME)) {
        return Stream.empty();
      }
      found =
          search(
              realm,
              filters.remove(name),
              exact,
              attribute == null ? name : "attributes." + attribute);
    }
    return found
        .filter(Objects::nonNull)
        .distinct()
        .filter(user -> enabled == null || user.isEnabled() == Boolean.parseBoolean(enabled))
        .filter(
            user -> verified == null || user.isEmailVerified() == Boolean.parseBoolean(verified))
        .filter(
            user ->
                filters.entrySet().stream()
                    .allMatch(
                        filter ->
                            user.getAttributeStream(filter.getKey())
                                .anyMatch(filter.getValue()::equalsIgnoreCase)))
        .skip(first == null ? 0 : Math.max(0, first))
        .limit(max == null || max < 0 ? Long.MAX_VALUE : max);
  }

  @Override
  public Stream<UserModel> searchForUserByUserAttributeStream(
      RealmModel realm, String name, String value) {
    return searchForUserStream(realm, Map.of(name, value, UserModel.EXACT, "true"), null, null)
        .filter(user -> user.getAttributeStream(name).anyMatch(value::equals));
  }

  @Override
  public Stream<UserModel> getGroupMembersStream(
      RealmModel realm, GroupModel group, Integer first, Integer max) {
    // Keycloak keeps the memberships itself.
    return Stream.empty();
  }

  @Override
  public boolean supportsCredentialType(String type) {
    return PASSWORD.equals(type) || OTPCredentialModel.TYPE.equals(type);
  }

  /** An imported authenticator app counts, or else the password alone would let a person in. */
  @Override
  public boolean isConfiguredFor(RealmModel realm, UserModel user, String type) {
    return supportsCredentialType(type)
        && logins(user).list().stream()
            .anyMatch(PASSWORD.equals(type) ? Credential::hasPasswordHash : Credential::hasTotp);
  }

  @Override
  public boolean isValid(RealmModel realm, UserModel user, CredentialInput input) {
    String answer = input.getChallengeResponse();
    if (answer == null || !supportsCredentialType(input.getType())) {
      return false;
    }
    return PASSWORD.equals(input.getType())
        ? logins(user).checkPassword(answer)
        : logins(user).checkCode(answer, () -> isValidInKeycloak(realm, user, input));
  }

  @Override
  public boolean updateCredential(RealmModel realm, UserModel user, CredentialInput input) {
    if (!PASSWORD.equals(input.getType())) {
      return false;
    }
    // Keycloak applies its policy only to the passwords that it stores itself.
    PolicyError error =
        session
            .getProvider(PasswordPolicyManagerProvider.class)
            .validate(realm, user, input.getChallengeResponse());
    if (error != null) {
      throw new ModelException(error.getMessage(), error.getParameters());
    }
    HoldfastUser known = users.get(StorageId.externalId(user.getId()));
    if (known != null) {
      known.save();
    }
    logins(user).setPassword(input.getChallengeResponse());
    return true;
  }

  @Override
  public Stream<CredentialModel> getCredentials(RealmModel realm, UserModel user) {
    return logins(user).list().stream()
        .filter(Credential::hasPasswordHash)
        .map(
            stored -> {
              CredentialModel password = new CredentialModel();
              password.setType(PASSWORD);
              password.setFederationLink(model.getId());
              password.setCreatedDate(Values.instant(stored.getUpdateTime()).toEpochMilli());
              return password;
            });
  }

  @Override
  public Stream<String> getDisableableCredentialTypesStream(RealmModel realm, UserModel user) {
    return Stream.empty();
  }

  @Override
  public void disableCredentialType(RealmModel realm, UserModel user, String type) {
    // No type is offered for this. `holdfast credential revoke` removes a credential.
  }

  @Override
  public void close() {
    // The client belongs to the factory.
  }

  /** Checks a code against an app in Keycloak's own database, which uses the code up there. */
  private boolean isValidInKeycloak(RealmModel realm, UserModel user, CredentialInput input) {
    Object apps = session.getProvider(CredentialProvider.class, "keycloak-otp");
    return apps instanceof CredentialInputValidator own && own.isValid(realm, user, input);
  }

  private Logins logins(UserModel user) {
    return new Logins(holdfast, holdfast.accountName(StorageId.externalId(user.getId())));
  }

  private UserModel lookup(RealmModel realm, IdentifierKind kind, String value) {
    for (HoldfastUser user : users.values()) {
      if (!user.exists()
          && (value.equalsIgnoreCase(user.getUsername())
              || value.equalsIgnoreCase(user.getEmail()))) {
        return user;
      }
    }
    var request = LookupAccountRequest.newBuilder().setParent(holdfast.realmName());
    request.getIdentifierBuilder().setKind(kind).setValue(value).setLoginOnly(true);
    return user(
        realm,
        valid(
            () ->
                holdfast
                    .find(AccountServiceGrpc.getLookupAccountMethod(), request.build())
                    .map(LookupAccountResponse::getAccount)));
  }

  /** A whole identifier is found without an index. */
  private Stream<UserModel> search(RealmModel realm, String text, boolean exact, String... fields) {
    boolean isIdentifier = !fields[0].startsWith("attributes.");
    Stream<UserModel> whole =
        Stream.ofNullable(isIdentifier ? getUserByUsername(realm, text) : null);
    if (text.isEmpty() || exact && isIdentifier) {
      return whole;
    }
    for (String field : List.of(fields)) {
      var request =
          SearchAccountsRequest.newBuilder()
              .setParent(holdfast.realmName())
              .setField(field)
              .setPageSize(PAGE_SIZE);
      try {
        whole =
            Stream.concat(
                whole,
                holdfast
                    .list(
                        AccountServiceGrpc.getSearchAccountsMethod(),
                        (exact ? request.setValue(text) : request.setPrefix(text)).build(),
                        SearchAccountsResponse::getAccountsList)
                    .map(one -> user(realm, Optional.of(one))));
      } catch (HoldfastException.Conflict | HoldfastException.Invalid noIndex) {
        LOG.log(System.Logger.Level.INFO, "not searching " + field + ": " + noIndex.getMessage());
      }
    }
    return whole;
  }

  private UserModel user(RealmModel realm, Optional<Account> found) {
    return found
        .filter(
            account ->
                account.getState() == AccountState.ACCOUNT_STATE_ACTIVE
                    || account.getState() == AccountState.ACCOUNT_STATE_SUSPENDED)
        .map(
            account ->
                users.computeIfAbsent(
                    account.getAccountId(),
                    id -> new HoldfastUser(session, realm, model, holdfast, account)))
        .orElse(null);
  }

  /** People type anything into a login form. No account has a malformed identifier. */
  private static Optional<Account> valid(Supplier<Optional<Account>> read) {
    try {
      return read.get();
    } catch (HoldfastException.Invalid | IllegalArgumentException malformed) {
      return Optional.empty();
    }
  }
}
