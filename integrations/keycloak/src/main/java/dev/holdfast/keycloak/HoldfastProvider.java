package dev.holdfast.keycloak;

import com.google.protobuf.FieldMask;
import dev.holdfast.Accounts;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountChange;
import dev.holdfast.v1.AccountState;
import dev.holdfast.v1.ChangeServiceGrpc;
import dev.holdfast.v1.CredentialServiceGrpc;
import dev.holdfast.v1.GetLoginRecordRequest;
import dev.holdfast.v1.GetLoginRecordResponse;
import dev.holdfast.v1.IdentifierKind;
import dev.holdfast.v1.ListAccountChangesRequest;
import dev.holdfast.v1.ListAccountChangesResponse;
import java.time.Instant;
import java.util.HashMap;
import java.util.HashSet;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.keycloak.component.ComponentModel;
import org.keycloak.events.Details;
import org.keycloak.models.GroupModel;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.RealmModel;
import org.keycloak.models.UserModel;
import org.keycloak.sessions.AuthenticationSessionModel;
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
        UserRegistrationProvider {
  private static final FieldMask WHOLE_ACCOUNT = FieldMask.newBuilder().addPaths("*").build();

  final KeycloakSession session;
  final ComponentModel model;
  final Holdfast holdfast;

  /** Keycloak's tables have a note of each merge before this time. */
  final Instant followedUntil;

  /** The users of this request by account ID, with their changes that are not stored yet. */
  private final Map<String, HoldfastUser> users = new HashMap<>();

  /** The session stamp that came with each read of an account. */
  private final Map<Account, String> stamps = new IdentityHashMap<>();

  HoldfastProvider(
      KeycloakSession session, ComponentModel model, Holdfast holdfast, Instant followedUntil) {
    this.followedUntil = followedUntil;
    this.session = session;
    this.model = model;
    this.holdfast = holdfast;
  }

  @Override
  public HoldfastUser getUserById(RealmModel realm, String id) {
    String accountId = StorageId.externalId(id);
    if (users.containsKey(accountId)) {
      return guarded(users.get(accountId));
    }
    return user(realm, read(accountId));
  }

  @Override
  public UserModel getUserByUsername(RealmModel realm, String name) {
    IdentifierKind kind = Accounts.kindOf(name);
    HoldfastUser user = lookup(realm, kind, name);
    boolean needsUsername =
        kind == IdentifierKind.IDENTIFIER_KIND_EMAIL && !realm.isLoginWithEmailAllowed();
    return user != null && needsUsername && !Emails.isSame(name, user.getUsername()) ? null : user;
  }

  @Override
  public UserModel getUserByEmail(RealmModel realm, String address) {
    return lookup(realm, IdentifierKind.IDENTIFIER_KIND_EMAIL, address);
  }

  @Override
  public UserModel addUser(RealmModel realm, String name) {
    Account account = Account.newBuilder().setAccountId(UUID.randomUUID().toString()).build();
    HoldfastUser user = new HoldfastUser(this, realm, account);
    user.setUsername(name);
    // Keycloak does all this only for the users that it stores itself.
    user.setEnabled(false);
    new Defaults(user.rows).grant(account);
    users.put(user.accountId(), user);
    return user;
  }

  @Override
  public boolean removeUser(RealmModel realm, UserModel user) {
    HoldfastUser known = user instanceof HoldfastUser own ? own : getUserById(realm, user.getId());
    if (known != null) {
      users.remove(known.accountId());
      known.discard();
      if (known.exists()) {
        holdfast.accounts().delete(known.accountId());
      }
    }
    return true;
  }

  @Override
  public Stream<UserModel> searchForUserStream(
      RealmModel realm, Map<String, String> query, Integer first, Integer max) {
    return new Search(this, realm)
        .find(query)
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
  public void close() {
    // The client belongs to the factory.
  }

  /** The ID of an account's user. It takes the account's ID or its whole name. */
  String userId(String account) {
    return StorageId.keycloakId(model, idOf(account));
  }

  static String idOf(String name) {
    return name.substring(name.lastIndexOf('/') + 1);
  }

  /** The account in any state. A purged one is DELETED, and one that never existed is absent. */
  Optional<Account> read(String accountId) {
    try {
      return valid(
          () ->
              Optional.of(
                  accountOf(
                      holdfast.call(
                          CredentialServiceGrpc.getGetLoginRecordMethod(),
                          GetLoginRecordRequest.newBuilder()
                              .setName(holdfast.accountName(accountId))
                              .setReadMask(WHOLE_ACCOUNT)
                              .build()))));
    } catch (HoldfastException error) {
      return switch (error.reason()) {
        case "ACCOUNT_NOT_FOUND" -> Optional.empty();
        case "ACCOUNT_PURGED" ->
            Optional.of(
                Account.newBuilder()
                    .setAccountId(accountId)
                    .setState(AccountState.ACCOUNT_STATE_DELETED)
                    .build());
        default -> throw error;
      };
    }
  }

  /** The stamp as of the same moment, if {@link #read} or {@link #owner} returned this object. */
  Optional<String> stampOf(Account account) {
    return Optional.ofNullable(stamps.get(account));
  }

  /** A login record without credentials has no secrets, and is not in the audit log. */
  private Account accountOf(GetLoginRecordResponse record) {
    if (!record.hasSecondFactorRequired()) {
      throw new IllegalStateException(
          "the Holdfast server is older than this provider; upgrade the servers first");
    }
    stamps.put(record.getAccount(), record.getSessionStamp());
    return record.getAccount();
  }

  /** The account's changes that have not expired, newest first. */
  Stream<AccountChange> history(String accountId) {
    return holdfast.list(
        ChangeServiceGrpc.getListAccountChangesMethod(),
        ListAccountChangesRequest.newBuilder().setName(holdfast.accountName(accountId)).build(),
        ListAccountChangesResponse::getChangesList);
  }

  /** The user with this ID, or the one that has taken it over in a merge. */
  HoldfastUser survivor(RealmModel realm, String userId) {
    HoldfastUser known = users.get(StorageId.externalId(userId));
    if (known != null) {
      return known;
    }
    return user(
        realm,
        read(StorageId.externalId(userId))
            .map(this::chain)
            .map(chain -> chain.get(chain.size() - 1)));
  }

  /** The account, the one that it was merged into, and so on. */
  List<Account> chain(Account first) {
    Set<String> seen = new HashSet<>();
    return Stream.iterate(
            first,
            one -> one != null && seen.add(one.getAccountId()),
            one ->
                one.getMergedInto().isEmpty() ? null : read(idOf(one.getMergedInto())).orElse(null))
        .toList();
  }

  HoldfastUser lookup(RealmModel realm, IdentifierKind kind, String value) {
    for (HoldfastUser user : users.values()) {
      if (!user.exists()
          && (value.equalsIgnoreCase(user.getUsername())
              || value.equalsIgnoreCase(user.getEmail()))) {
        return user;
      }
    }
    HoldfastUser user = user(realm, owner(kind, "", value));
    AuthenticationSessionModel login = session.getContext().getAuthenticationSession();
    // A running session finds its user by the ID.
    if (user == null || login == null) {
      return user;
    }
    user.beginLogin();
    // A certificate admits by its name alone, and another spelling may be another person's.
    boolean hasCertificate = login.getAuthNote(Details.X509_CERTIFICATE_SERIAL_NUMBER) != null;
    boolean isShown =
        Emails.isSame(value, user.getUsername()) || Emails.isSame(value, user.getEmail());
    return hasCertificate && !isShown ? null : user;
  }

  /** The account that logs in with this identifier. */
  Optional<Account> owner(IdentifierKind kind, String issuer, String value) {
    var request =
        GetLoginRecordRequest.newBuilder()
            .setParent(holdfast.realmName())
            .setIdentifierKind(kind)
            .setIssuer(issuer)
            .setIdentifier(value)
            .setReadMask(WHOLE_ACCOUNT);
    return valid(
        () ->
            holdfast
                .find(CredentialServiceGrpc.getGetLoginRecordMethod(), request.build())
                // A user name also finds the external identifiers of `username_issuer`.
                .filter(record -> record.getMatchedIdentifier().getKind() == kind)
                .map(this::accountOf));
  }

  /** Null unless the account is active or suspended. */
  HoldfastUser user(RealmModel realm, Optional<Account> found) {
    MergeNotes notes = new MergeNotes(new Rows(this, realm));
    return found
        .filter(HoldfastProvider::isUser)
        .map(one -> users.containsKey(one.getAccountId()) ? one : notes.settle(one))
        .filter(HoldfastProvider::isUser)
        .map(
            account ->
                users.computeIfAbsent(
                    account.getAccountId(), id -> new HoldfastUser(this, realm, account)))
        .map(HoldfastProvider::guarded)
        .orElse(null);
  }

  private static HoldfastUser guarded(HoldfastUser user) {
    if (user.exists()) {
      new Sessions(user.rows, user.account()).guardLogin(user);
      user.stamp.guardLogin();
      user.secondFactor.findLogin();
    }
    return user;
  }

  static boolean isUser(Account account) {
    return account.getState() == AccountState.ACCOUNT_STATE_ACTIVE
        || account.getState() == AccountState.ACCOUNT_STATE_SUSPENDED;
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
