package dev.holdfast.spring;

import dev.holdfast.Accounts;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Items;
import dev.holdfast.MergeCheck;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.AccountState;
import dev.holdfast.v1.CheckIdentifierRequest;
import dev.holdfast.v1.GetAccountRequest;
import dev.holdfast.v1.IdentifierKind;
import dev.holdfast.v1.IdentifierServiceGrpc;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import java.util.function.Predicate;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.springframework.security.core.Authentication;
import org.springframework.session.Session;

/**
 * Decides which account a principal has, and whether that account still allows its sessions.
 *
 * <p>A name can match an account by chance. So a match only adds checks, and never admits anybody.
 *
 * @param accounts the application's bean, or null
 * @param isInMemory whether a name can only be that of a user in the application's configuration
 */
record SessionOwners(
    Holdfast holdfast,
    HoldfastProperties.Sessions properties,
    PrincipalAccounts accounts,
    Predicate<String> isInMemory) {
  /** The owner of the items without an account. */
  static final String REALM = Items.NO_ACCOUNT;

  private static final Pattern KEYCLOAK = Pattern.compile("^f:[^:]+:");

  /**
   * Reads an account's ID, state, revision and further fields. A purged account is found too, so
   * that its principal does not pass for a guest.
   */
  static Optional<Account> read(Holdfast holdfast, String id, String... further) {
    try {
      var request = GetAccountRequest.newBuilder().setName(holdfast.accountName(id));
      request
          .getReadMaskBuilder()
          .addAllPaths(List.of("account_id", "state", "revision"))
          .addAllPaths(List.of(further));
      return Optional.of(
          holdfast.call(AccountServiceGrpc.getGetAccountMethod(), request.build()).getAccount());
    } catch (IllegalArgumentException noId) {
      return Optional.empty();
    } catch (HoldfastException refused) {
      var purged = Account.newBuilder().setState(AccountState.ACCOUNT_STATE_DELETED);
      return switch (refused.reason()) {
        case "ACCOUNT_NOT_FOUND", "INVALID_FIELD" -> Optional.empty();
        case "ACCOUNT_PURGED" -> Optional.of(purged.setAccountId(id).build());
        default -> throw refused;
      };
    }
  }

  boolean isGuest(String owner) {
    return owner.equals(REALM) || owner.equals(properties.guestAccount());
  }

  /** The account of the session's principal. Empty for a guest. */
  Optional<Account> of(Session session) {
    return userOf(session)
        .map(user -> evenIfLost(user.getUsername()))
        .or(
            () ->
                SessionLogins.nameOf(session)
                    .flatMap(name -> named(name, SessionLogins.of(session).orElse(null))))
        .or(
            () ->
                RecordedLogin.in(session)
                    .filter(login -> login.source() == RecordedLogin.Source.PROOF)
                    .map(login -> evenIfLost(login.accountId())));
  }

  /** Stores a new login's account in its session, unless the principal itself has it. */
  void record(Session session) {
    String name = SessionLogins.nameOf(session).orElse(null);
    if (name == null || userOf(session).isPresent()) {
      RecordedLogin.removeFrom(session);
      return;
    }
    if (RecordedLogin.in(session).isPresent() && !RequestLogins.get().proved.containsKey(name)) {
      return;
    }
    Authentication login = SessionLogins.of(session).orElse(null);
    HoldfastUser user = atLogin(name, login).orElse(null);
    if (user == null) {
      RecordedLogin.removeFrom(session);
      return;
    }
    String id = user.getUsername();
    RecordedLogin.Source source = RecordedLogin.Source.PROOF;
    if (named(name).filter(account -> account.getAccountId().equals(id)).isPresent()) {
      source = RecordedLogin.Source.NAME;
    } else if (byIssuer(login).isPresent()) {
      source = RecordedLogin.Source.ISSUER;
    }
    String principal = RecordedLogin.principalOf(session).orElseThrow();
    new RecordedLogin(principal, id, user.passwordVersion, source).storeIn(session);
  }

  /** The account of a login in this request, with the version of its password. */
  Optional<HoldfastUser> atLogin(String name, Authentication login) {
    return Optional.ofNullable(RequestLogins.get().proved.get(name))
        .or(
            () ->
                named(name, login)
                    .filter(SessionOwners::hasData)
                    .map(
                        account ->
                            PasswordVersions.user(
                                account,
                                List.of(),
                                PasswordVersions.current(holdfast, account.getAccountId()))));
  }

  /** The application's bean comes first, and a guess by the name last. The login may be null. */
  Optional<Account> named(String name, Authentication login) {
    return accounts != null
        ? named(name).or(() -> byIssuer(login))
        : byIssuer(login).or(() -> named(name));
  }

  /** The account of a principal that is no {@link HoldfastUser}. */
  Optional<Account> named(String name) {
    return accounts != null
        ? accounts.accountOf(name).flatMap(this::byId)
        : byId(KEYCLOAK.matcher(name).replaceFirst("")).or(() -> byIdentifier(name));
  }

  /** The accounts that may have sessions of this principal. */
  Stream<String> ofPrincipal(String name) {
    // The name of a HoldfastUser is an ID, whatever the application's bean says.
    Stream<Account> all =
        accounts == null
            ? named(name).stream()
            : Stream.concat(Stream.of(name), accounts.accountOf(name).stream())
                .distinct()
                .flatMap(id -> byId(id).stream());
    return all.filter(SessionOwners::hasData).map(Account::getAccountId);
  }

  /** Whether the principal has an account that allows no session. */
  boolean isBarred(Authentication login) {
    return named(login.getName(), login).filter(account -> !mayGoOn(account)).isPresent();
  }

  /** Returns the account's revision, 0 for a guest, or nothing if the session must end. */
  Optional<Long> check(String owner, SessionCodec.Decoded session) {
    Account account = of(session.values()).orElse(null);
    if (account == null) {
      return Optional.of(0L).filter(none -> isGuest(owner));
    }
    // The owner differs if a merge has moved the item, or if a guest has got an account.
    // Each read checks the password, so a reset needs no second write that could fail.
    if (!account.getAccountId().equals(owner)
        || !mayGoOn(account)
        || hasStalePassword(owner, session.values())) {
      return Optional.empty();
    }
    if (account.getRevision() == session.revision()) {
      return Optional.of(session.revision());
    }
    MergeCheck check = MergeCheck.since(holdfast, owner, session.revision());
    // A session of release 0.4.0 has only its time of creation to go by.
    Instant known = session.revision() > 0 ? Instant.MIN : session.values().getCreationTime();
    return check.undoneBy().filter(time -> !time.isBefore(known)).isPresent()
        ? Optional.empty()
        : Optional.of(check.revision());
  }

  /** A session of release 0.5.0 has no recorded login until its next write. */
  private boolean hasStalePassword(String owner, Session session) {
    Optional<RecordedLogin> login = RecordedLogin.in(session);
    return login.filter(one -> !one.accountId().equals(owner)).isPresent()
        || userOf(session)
            .map(user -> String.valueOf(user.passwordVersion))
            .or(() -> login.map(RecordedLogin::passwordVersion))
            .filter(version -> !version.equals(PasswordVersions.current(holdfast, owner)))
            .isPresent();
  }

  private static boolean hasData(Account account) {
    return account.getState() != AccountState.ACCOUNT_STATE_MERGED
        && account.getState() != AccountState.ACCOUNT_STATE_DELETED;
  }

  /** A restore can lose the account of a session, which must not become a guest's then. */
  private Account evenIfLost(String id) {
    return byId(id).orElseGet(() -> Account.newBuilder().setAccountId(id).build());
  }

  private Optional<Account> byIssuer(Authentication login) {
    return Optional.ofNullable(login)
        .flatMap(ExternalName::of)
        .flatMap(
            one ->
                byIdentifier(IdentifierKind.IDENTIFIER_KIND_EXTERNAL, one.issuer(), one.subject()));
  }

  private Optional<Account> byId(String id) {
    return read(holdfast, id).filter(account -> !isGuest(account.getAccountId()));
  }

  private Optional<Account> byIdentifier(String name) {
    // Nobody may lock out a configured administrator by signing up with that name.
    return isInMemory.test(name) ? Optional.empty() : byIdentifier(Accounts.kindOf(name), "", name);
  }

  /** Unlike a lookup, this finds a purged account for as long as the quarantine lasts. */
  private Optional<Account> byIdentifier(IdentifierKind kind, String issuer, String value) {
    var request = CheckIdentifierRequest.newBuilder().setParent(holdfast.realmName());
    request.getIdentifierBuilder().setKind(kind).setIssuer(issuer).setValue(value);
    try {
      var found = holdfast.call(IdentifierServiceGrpc.getCheckIdentifierMethod(), request.build());
      return found.getName().isEmpty()
          ? Optional.empty()
          : byId(SessionCollections.idIn(found.getName()));
    } catch (HoldfastException.Invalid noIdentifier) {
      return Optional.empty();
    }
  }

  private static Optional<HoldfastUser> userOf(Session session) {
    return SessionLogins.of(session).flatMap(SessionLogins::userOf);
  }

  private boolean mayGoOn(Account account) {
    return account.getState() == AccountState.ACCOUNT_STATE_ACTIVE
        || properties.surviveLockout() && isAtMostLockedOut(account.getAccountId());
  }

  private boolean isAtMostLockedOut(String id) {
    return holdfast
        .logins()
        .only()
        .findById(id)
        .filter(
            now ->
                now.isActive()
                    || now.state() == AccountState.ACCOUNT_STATE_SUSPENDED
                        && now.restrictions().equals(List.of("login_failures")))
        .isPresent();
  }
}
