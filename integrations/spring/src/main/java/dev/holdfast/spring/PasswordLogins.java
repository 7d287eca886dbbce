package dev.holdfast.spring;

import dev.holdfast.Factor;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.LoginRecord;
import dev.holdfast.Proof;
import dev.holdfast.StoredCredential;
import dev.holdfast.passwords.Passwords;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import org.springframework.security.authentication.BadCredentialsException;
import org.springframework.security.authentication.InternalAuthenticationServiceException;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.authentication.dao.AbstractUserDetailsAuthenticationProvider;
import org.springframework.security.core.userdetails.UserCache;
import org.springframework.security.core.userdetails.UserDetails;

/**
 * Checks a password in the steps that docs/logins.md describes. Every refusal looks the same to the
 * person. The base class makes the result, which differs between Spring Security 6 and 7.
 */
final class PasswordLogins extends AbstractUserDetailsAuthenticationProvider {
  private static final System.Logger LOG = System.getLogger(PasswordLogins.class.getName());

  /** The reasons that mean a change of the account during the check. */
  private static final Set<String> CHANGED =
      Set.of("ETAG_MISMATCH", "CREDENTIAL_NOT_FOUND", "STATE_FORBIDS", "ACCOUNT_PURGED");

  private final Holdfast holdfast;
  private final AccountAuthorities authorities;
  private final Duration failureTime;

  PasswordLogins(Holdfast holdfast, AccountAuthorities authorities, Duration failureTime) {
    this.holdfast = holdfast;
    this.authorities = authorities;
    this.failureTime = failureTime;
  }

  @Override
  protected UserDetails retrieveUser(String typed, UsernamePasswordAuthenticationToken request) {
    long endNs = System.nanoTime() + failureTime.toNanos();
    String password = Objects.toString(request.getCredentials(), "");
    // A concurrent login may have replaced the hash, so a change gets a second check.
    for (int round = 0; round < 2; round++) {
      try {
        return check(typed, password).orElseThrow(() -> refusalAt(endNs));
      } catch (HoldfastException failed) {
        if (!CHANGED.contains(failed.reason())) {
          LOG.log(Level.WARNING, "cannot check a login: " + failed.getMessage());
          // Spring keeps this exception in the session, and may show it to the person.
          throw new InternalAuthenticationServiceException("Logins are not available");
        }
      }
    }
    throw refusalAt(endNs);
  }

  @Override
  protected void additionalAuthenticationChecks(
      UserDetails user, UsernamePasswordAuthenticationToken request) {
    // retrieveUser has checked the password.
  }

  @Override
  public void setUserCache(UserCache cache) {
    throw new UnsupportedOperationException("a cached user would skip the check of the password");
  }

  private Optional<HoldfastUser> check(String typed, String password) {
    LoginRecord login = holdfast.logins().withAccount().find(typed).orElse(null);
    if (login == null || password.isEmpty() || !isPasswordEnough(login)) {
      // Under load, too, the answer takes as long as that to a wrong password.
      Passwords.hash(password);
      return Optional.empty();
    }
    String id = login.accountId();
    StoredCredential<Factor.Password> stored = login.password().orElseThrow();
    if (!matches(id, password, stored)) {
      holdfast.logins().failed(id, "password");
      return Optional.empty();
    }
    var granted = authorities.of(login.account());
    if (!holdfast.logins().succeeded(id, Proof.password(stored)).isActive()) {
      return Optional.empty();
    }
    return rehash(id, password, stored).map(now -> new HoldfastUser(login.account(), granted, now));
  }

  private static boolean isPasswordEnough(LoginRecord login) {
    if (!login.isActive() || login.password().isEmpty()) {
      return false;
    }
    if (login.credentials().size() > 1) {
      return refuse(login.accountId(), "it has a second factor or a passkey");
    }
    // An import from Keycloak marks a temporary password in this way.
    if (login.account().containsAttributes("required_actions")) {
      return refuse(login.accountId(), "it has the attribute required_actions");
    }
    return true;
  }

  private static boolean matches(
      String id, String password, StoredCredential<Factor.Password> stored) {
    try {
      return Passwords.matches(password, stored.factor().hash().text());
    } catch (IllegalArgumentException unknown) {
      return refuse(id, unknown.getMessage());
    }
  }

  private static boolean refuse(String id, String why) {
    LOG.log(Level.WARNING, "the account " + id + " cannot log in with a password: " + why);
    return false;
  }

  /** Returns the password as it is stored afterwards, or nothing if a reset has followed. */
  private Optional<StoredCredential<Factor.Password>> rehash(
      String id, String password, StoredCredential<Factor.Password> stored) {
    if (!Passwords.isOutdated(stored.factor().hash().text())) {
      return Optional.of(stored);
    }
    String fresh = Passwords.hash(password);
    try {
      holdfast.credentials().replace(id, stored, new Factor.Password(fresh));
    } catch (HoldfastException.Unavailable later) {
      LOG.log(Level.INFO, "the account " + id + " keeps its old hash: " + later.getMessage());
      return Optional.of(stored);
    }
    return holdfast
        .logins()
        .findById(id)
        .flatMap(LoginRecord::password)
        .filter(now -> now.factor().hash().text().equals(fresh));
  }

  private BadCredentialsException refusalAt(long endNs) {
    try {
      TimeUnit.NANOSECONDS.sleep(endNs - System.nanoTime());
    } catch (InterruptedException stopping) {
      Thread.currentThread().interrupt();
    }
    return new BadCredentialsException(
        messages.getMessage(
            "AbstractUserDetailsAuthenticationProvider.badCredentials", "Bad credentials"));
  }
}
