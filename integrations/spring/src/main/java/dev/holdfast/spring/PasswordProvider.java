package dev.holdfast.spring;

import dev.holdfast.Credentials;
import dev.holdfast.Factor;
import dev.holdfast.LoginRecord;
import dev.holdfast.Proof;
import dev.holdfast.Sessions;
import dev.holdfast.passwords.Passwords;
import java.util.Objects;
import java.util.Optional;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.authentication.dao.AbstractUserDetailsAuthenticationProvider;
import org.springframework.security.core.userdetails.UserDetails;

/**
 * Checks a password in the steps that docs/logins.md describes. The base class makes the result,
 * which differs between Spring Security 6 and 7.
 */
final class PasswordProvider extends AbstractUserDetailsAuthenticationProvider {
  private final Admissions admissions;
  private final LoginChecks checks;
  private final boolean hasSecondFactorPage;

  PasswordProvider(Admissions admissions, boolean hasSecondFactorPage) {
    this.admissions = admissions;
    this.hasSecondFactorPage = hasSecondFactorPage;
    checks = admissions.checks();
  }

  @Override
  protected UserDetails retrieveUser(String typed, UsernamePasswordAuthenticationToken request) {
    return checks.decide(() -> logIn(typed, Objects.toString(request.getCredentials(), "")));
  }

  @Override
  protected void additionalAuthenticationChecks(
      UserDetails user, UsernamePasswordAuthenticationToken request) {
    // retrieveUser has checked the password.
  }

  /** Replaces a right password, even one that has leaked. {@code sessionId} may be null. */
  void change(HoldfastUser user, String sessionId, String oldPassword, String newPassword) {
    checks.refuseIfLeaked(newPassword);
    checks.decide(
        () -> {
          LoginRecord login = admissions.logins().findById(user.getUsername()).orElse(null);
          if (!isRight(login, oldPassword)) {
            return Optional.empty();
          }
          replace(login, new Factor.Password(Passwords.hash(newPassword)), user, sessionId);
          return Optional.of(login);
        });
  }

  /** A login that comes from a stored session needs that session until the change is made. */
  private void replace(
      LoginRecord login, Factor.Password next, HoldfastUser user, String sessionId) {
    Credentials credentials = admissions.holdfast().credentials();
    Sessions sessions =
        admissions.holdfast().sessions(admissions.properties().session().collection());
    if (user.sessionId != null) {
      credentials = credentials.requiring(sessions, user.sessionId);
    } else if (sessionId != null) {
      credentials = credentials.keeping(sessions, sessionId);
    }
    credentials.replace(login.accountId(), login.password().orElseThrow(), next);
  }

  private Optional<HoldfastUser> logIn(String typed, String password) {
    LoginRecord login = admissions.logins().find(typed).orElse(null);
    if (!isRight(login, password)) {
      return Optional.empty();
    }
    checks.refuseIfLeaked(password);
    Proof proof = Proof.password(login.password().orElseThrow());
    Optional<HoldfastUser> user;
    try {
      user =
          admissions.afterFirstFactor(
              login,
              "password",
              id -> admissions.holdfast().logins().succeeded(id, proof),
              hasSecondFactorPage);
    } catch (PendingLogin.Needed needed) {
      // The next request no longer has the password.
      checks.rehash(login, password);
      throw needed;
    }
    user.ifPresent(admitted -> checks.rehash(login, password));
    return user;
  }

  /** Records a wrong password. */
  private boolean isRight(LoginRecord login, String password) {
    if (login == null || password.isEmpty() || !LoginChecks.hasUsablePassword(login)) {
      // Under load, too, the answer takes as long as that to a wrong password.
      Passwords.hash(password);
      return false;
    }
    boolean matches = LoginChecks.matches(login, password);
    if (!matches) {
      admissions.holdfast().logins().failed(login.accountId(), "password");
    }
    return matches;
  }
}
