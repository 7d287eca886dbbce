package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.LoginRecord;
import dev.holdfast.Logins;
import dev.holdfast.passwords.Passwords;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import org.springframework.context.MessageSource;
import org.springframework.context.MessageSourceAware;
import org.springframework.context.support.MessageSourceAccessor;
import org.springframework.security.authentication.BadCredentialsException;
import org.springframework.security.authentication.InternalAuthenticationServiceException;
import org.springframework.security.authentication.password.CompromisedPasswordChecker;
import org.springframework.security.authentication.password.CompromisedPasswordException;
import org.springframework.security.core.SpringSecurityMessageSource;

/** The steps that all checks of a login share. Every refusal looks the same to the person. */
final class LoginChecks implements MessageSourceAware {
  private static final System.Logger LOG = System.getLogger(LoginChecks.class.getName());

  /** The reasons that mean a change of the account during the check. */
  private static final Set<String> CHANGED =
      Set.of(
          "ETAG_MISMATCH",
          "CREDENTIAL_NOT_FOUND",
          "CREDENTIAL_USED",
          "ITEM_NOT_FOUND",
          "PENDING_LOGIN_NOT_FOUND",
          "SECOND_FACTOR_REQUIRED",
          "SESSION_STAMP_OUTDATED",
          "STATE_FORBIDS",
          "ACCOUNT_PURGED");

  private final Holdfast holdfast;
  private final Duration failureTime;
  private final List<CompromisedPasswordChecker> checkers;
  private volatile MessageSourceAccessor messages = SpringSecurityMessageSource.getAccessor();

  LoginChecks(Holdfast holdfast, Duration failureTime, List<CompromisedPasswordChecker> checkers) {
    this.holdfast = holdfast;
    this.failureTime = failureTime;
    this.checkers = checkers;
  }

  @Override
  public void setMessageSource(MessageSource source) {
    messages = new MessageSourceAccessor(source);
  }

  /** Returns what the check has found, or refuses. */
  <T> T decide(Supplier<Optional<T>> check) {
    long startNs = System.nanoTime();
    // A concurrent login may have replaced the hash, so a change gets a second check.
    for (int round = 0; round < 2; round++) {
      try {
        return CurrentRequest.get().call(check).orElseThrow(() -> refusal(startNs));
      } catch (HoldfastException failed) {
        if (!CHANGED.contains(failed.reason())) {
          LOG.log(Level.WARNING, "cannot check a login: " + failed.getMessage());
          // Spring keeps this exception in the session, and may show it to the person.
          throw new InternalAuthenticationServiceException("Logins are not available");
        }
      }
    }
    throw refusal(startNs);
  }

  /** Waits until the login has taken the minimum time of a failure. */
  private BadCredentialsException refusal(long startNs) {
    try {
      TimeUnit.NANOSECONDS.sleep(startNs + failureTime.toNanos() - System.nanoTime());
    } catch (InterruptedException stopping) {
      Thread.currentThread().interrupt();
    }
    return new BadCredentialsException(
        messages.getMessage(
            "AbstractUserDetailsAuthenticationProvider.badCredentials", "Bad credentials"));
  }

  void refuseIfLeaked(String password) {
    if (checkers.stream().anyMatch(checker -> checker.check(password).isCompromised())) {
      throw new CompromisedPasswordException("This password has leaked. Choose a new one.");
    }
  }

  /** Replaces an outdated hash of the record's password. */
  void rehash(LoginRecord login, String password) {
    if (!Passwords.isOutdated(hashOf(login))) {
      return;
    }
    try {
      holdfast.credentials().rehash(login, Passwords.hash(password));
    } catch (HoldfastException.Unavailable later) {
      LOG.log(
          Level.INFO,
          "the account " + login.accountId() + " keeps its old hash: " + later.getMessage());
    }
  }

  static Optional<LoginRecord> byId(Logins logins, String id) {
    try {
      return logins.findById(id);
    } catch (HoldfastException.Invalid | IllegalArgumentException noId) {
      return Optional.empty();
    }
  }

  /**
   * Stricter than the store: recovery codes count, and so does every passkey, because the person
   * may rely on it in place of the password.
   */
  static boolean hasSecondFactor(LoginRecord login) {
    return login.credentials().size() > (login.password().isPresent() ? 1 : 0);
  }

  static boolean hasUsablePassword(LoginRecord login) {
    // An import from Keycloak marks a temporary password with this attribute.
    return login.isActive()
        && login.password().isPresent()
        && (!login.account().containsAttributes("required_actions")
            || refuse(login, "it has the attribute required_actions"));
  }

  static boolean matches(LoginRecord login, String password) {
    try {
      return Passwords.matches(password, hashOf(login));
    } catch (IllegalArgumentException unknown) {
      return refuse(login, unknown.getMessage());
    }
  }

  /** Tells the operator what the person is not told. */
  static boolean refuse(LoginRecord login, String why) {
    LOG.log(Level.WARNING, "the account " + login.accountId() + " cannot log in: " + why);
    return false;
  }

  private static String hashOf(LoginRecord login) {
    return login.password().orElseThrow().factor().hash().text();
  }
}
