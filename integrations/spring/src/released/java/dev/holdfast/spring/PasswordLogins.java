package dev.holdfast.spring;

import dev.holdfast.Factor;
import dev.holdfast.Holdfast;
import dev.holdfast.LoginRecord;
import dev.holdfast.Logins;
import dev.holdfast.Proof;
import dev.holdfast.StoredCredential;
import dev.holdfast.passwords.Passwords;
import dev.holdfast.v1.Account;
import java.lang.ref.WeakReference;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.authentication.dao.AbstractUserDetailsAuthenticationProvider;
import org.springframework.security.authentication.password.CompromisedPasswordChecker;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.context.SecurityContextHolder;
import org.springframework.security.core.userdetails.UserDetails;

/**
 * Checks a password in the steps that docs/logins.md describes. This bean is no provider, so that
 * no list of provider beans has it.
 */
final class PasswordLogins extends LoginChecks {
  private final Holdfast holdfast;
  private final AccountAuthorities authorities;
  private final HoldfastProperties.Security settings;
  private final Results results = new Results();

  /** The request whose wrong password this thread has recorded last. */
  private final ThreadLocal<WeakReference<Authentication>> lastFailure = new ThreadLocal<>();

  PasswordLogins(
      Holdfast holdfast,
      AccountAuthorities authorities,
      HoldfastProperties.Security settings,
      CompromisedPasswordChecker... checkers) {
    super(holdfast, settings.failureTime(), List.of(checkers));
    this.holdfast = holdfast;
    this.authorities = authorities;
    this.settings = settings;
  }

  boolean admitsOtherAccounts() {
    return settings.otherAccounts();
  }

  Authentication authenticate(Authentication request) {
    return results.authenticate(request);
  }

  /**
   * Refuses a user that the application has loaded, if its account would be refused. The hash
   * stays, because the application's encoder may need its form.
   *
   * <p>Returns whether the user has the account's hash. If not, it is an old copy or a namesake,
   * and the password must also match its own hash.
   */
  boolean checkIfAccount(
      UserDetails user, UsernamePasswordAuthenticationToken request, SessionOwners owners) {
    return decide(
        () -> {
          LoginRecord login = withHashOf(user, request.getName()).orElse(null);
          if ("0.4.0".equals(settings.wiring())) {
            return Optional.of(false).filter(same -> !skipsSecondFactor(user, login, owners));
          }
          if (login != null) {
            if (isMisnamed(user, login, owners) || !admits(login, request) || !succeeds(login)) {
              return Optional.empty();
            }
            String version = PasswordVersions.of(login.password().orElseThrow());
            RequestLogins.get()
                .proved
                .put(
                    user.getUsername(), PasswordVersions.user(login.account(), List.of(), version));
            return Optional.of(true);
          }
          Account named = owners.named(user.getUsername()).orElse(null);
          return Optional.of(false).filter(same -> named == null || allowsCopy(named, request));
        });
  }

  /** Release 0.4.0 left own users to Spring. {@code withHash} may be null. */
  private boolean skipsSecondFactor(UserDetails user, LoginRecord withHash, SessionOwners owners) {
    return Optional.ofNullable(withHash)
        .or(
            () ->
                owners
                    .named(user.getUsername())
                    .flatMap(named -> byId(holdfast.logins(), named.getAccountId())))
        .filter(login -> !lacksSecondFactor(login))
        .isPresent();
  }

  /** Spring may let the application replace a hash after its check. The session needs that one. */
  void followUpgrade(String principal, Authentication request) {
    HoldfastUser proved = RequestLogins.get().proved.get(principal);
    if (proved != null) {
      String version = decide(() -> versionNow(proved, passwordOf(request)));
      RequestLogins.get().proved.put(principal, PasswordVersions.withVersion(proved, version));
    }
  }

  private Optional<String> versionNow(HoldfastUser proved, String password) {
    LoginRecord now = holdfast.logins().findById(proved.getUsername()).orElse(null);
    return Optional.ofNullable(now)
        .flatMap(LoginRecord::password)
        .map(PasswordVersions::of)
        .filter(version -> version.equals(proved.passwordVersion) || matches(now, password));
  }

  /** Whether the user has one account's hash, while its sessions would follow another account. */
  boolean isMisnamed(UserDetails user, SessionOwners owners) {
    return withHashOf(user, user.getUsername())
        .filter(login -> isMisnamed(user, login, owners))
        .isPresent();
  }

  private static boolean isMisnamed(UserDetails user, LoginRecord login, SessionOwners owners) {
    return owners
        .named(user.getUsername())
        .filter(named -> !named.getAccountId().equals(login.accountId()))
        .isPresent();
  }

  /** The account that a person who types this name would log in to. */
  Optional<LoginRecord> find(String typed) {
    return decide(() -> Optional.of(byTyped(typed)));
  }

  /** Whether a stranger has taken this ID as a user name. */
  boolean isNameOfAnother(String id) {
    return decide(() -> Optional.of(holdfast.logins().only().find(id)))
        .filter(login -> !login.accountId().equals(id))
        .isPresent();
  }

  /** Whether the user has a hash, and it is not the account's. */
  static boolean hasOwnHash(UserDetails user, LoginRecord login) {
    String hash = Objects.toString(user.getPassword(), "");
    return !hash.isEmpty() && !hasHash(login, withoutEncoder(hash));
  }

  /** Replaces a right password, even one that has leaked. Returns the new one as it is stored. */
  StoredCredential<Factor.Password> change(String id, String oldPassword, String newPassword) {
    refuseIfLeaked(newPassword);
    var request = UsernamePasswordAuthenticationToken.unauthenticated(id, oldPassword);
    return decide(
        () ->
            byId(holdfast.logins().withAccount(), id)
                .filter(login -> isRight(login, request) && succeeds(login))
                .flatMap(login -> replace(id, newPassword, login.password().orElseThrow())));
  }

  private Optional<LoginRecord> byTyped(String typed) {
    Logins logins = holdfast.logins().withAccount();
    // An application confirms a password with the principal's name, which is an ID.
    return Optional.ofNullable(SecurityContextHolder.getContext().getAuthentication())
        .filter(current -> typed.equals(current.getName()))
        .flatMap(current -> byId(logins, typed))
        .or(() -> logins.find(typed));
  }

  private Optional<HoldfastUser> logIn(String typed, Authentication request) {
    LoginRecord login = byTyped(typed).orElse(null);
    if (!admits(login, request)) {
      return Optional.empty();
    }
    var granted = authorities.of(login.account());
    if (!succeeds(login)) {
      return Optional.empty();
    }
    return rehash(login, passwordOf(request))
        .map(fresh -> storedAs(login.accountId(), fresh))
        .orElse(login.password())
        .map(now -> PasswordVersions.user(login.account(), granted, PasswordVersions.of(now)));
  }

  /** An account whose password was revoked looks like one that never had any. */
  private boolean allowsCopy(Account account, Authentication request) {
    LoginRecord login = byId(holdfast.logins().withAccount(), account.getAccountId()).orElse(null);
    if (login != null && login.isActive() && login.credentials().isEmpty()) {
      return settings.ownPasswords()
          || refuse(login, "it has no password, and holdfast.security.own-passwords is off");
    }
    return admits(login, request) && succeeds(login);
  }

  /** Anybody can sign up with the name of a user of another store, so only the hash is proof. */
  private Optional<LoginRecord> withHashOf(UserDetails user, String typed) {
    Logins logins = holdfast.logins().withAccount();
    String hash = withoutEncoder(Objects.toString(user.getPassword(), ""));
    return byId(logins, user.getUsername())
        .filter(login -> hasHash(login, hash))
        .or(() -> logins.find(user.getUsername()).filter(login -> hasHash(login, hash)))
        .or(() -> logins.find(typed).filter(login -> hasHash(login, hash)))
        .or(() -> byId(logins, typed).filter(login -> hasHash(login, hash)));
  }

  private static boolean hasHash(LoginRecord login, String hash) {
    return login
        .password()
        .map(stored -> withoutEncoder(stored.factor().hash().text()))
        .equals(Optional.of(hash));
  }

  /** Spring names the encoder in front of a hash, as in {@code {bcrypt}}. */
  private static String withoutEncoder(String hash) {
    return hash.replaceFirst("^\\{[^}]*}", "");
  }

  /** Whether the password is right, and is all that the account needs. Records a wrong one. */
  private boolean isRight(LoginRecord login, Authentication request) {
    String password = passwordOf(request);
    if (login == null
        || password.isEmpty()
        || !hasUsablePassword(login)
        || !lacksSecondFactor(login)) {
      // Under load, too, the answer takes as long as that to a wrong password.
      Passwords.hash(password);
      return false;
    }
    if (!matches(login, password)) {
      // Spring gives one request to provider after provider.
      if (lastFailure.get() == null || lastFailure.get().get() != request) {
        holdfast.logins().failed(login.accountId(), "password");
        lastFailure.set(new WeakReference<>(request));
      }
      return false;
    }
    return true;
  }

  private boolean admits(LoginRecord login, Authentication request) {
    if (!isRight(login, request)) {
      return false;
    }
    refuseIfLeaked(passwordOf(request));
    return true;
  }

  private boolean succeeds(LoginRecord login) {
    Proof proof = Proof.password(login.password().orElseThrow());
    return holdfast.logins().succeeded(login.accountId(), proof).isActive();
  }

  private static String passwordOf(Authentication request) {
    return Objects.toString(request.getCredentials(), "");
  }

  private static boolean lacksSecondFactor(LoginRecord login) {
    return !hasSecondFactor(login) || refuse(login, "it has a second factor or a passkey");
  }

  private Optional<StoredCredential<Factor.Password>> replace(
      String id, String password, StoredCredential<Factor.Password> stored) {
    String fresh = Passwords.hash(password);
    holdfast.credentials().replace(id, stored, new Factor.Password(fresh));
    return storedAs(id, fresh);
  }

  private Optional<StoredCredential<Factor.Password>> storedAs(String id, String fresh) {
    return holdfast
        .logins()
        .findById(id)
        .flatMap(LoginRecord::password)
        .filter(now -> now.factor().hash().text().equals(fresh));
  }

  /** The base class makes the result, which differs between Spring Security 6 and 7. */
  private final class Results extends AbstractUserDetailsAuthenticationProvider {
    @Override
    protected UserDetails retrieveUser(String typed, UsernamePasswordAuthenticationToken request) {
      return decide(() -> logIn(typed, request));
    }

    @Override
    protected void additionalAuthenticationChecks(
        UserDetails user, UsernamePasswordAuthenticationToken request) {
      // retrieveUser has checked the password.
    }
  }
}
