package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import dev.holdfast.LoginOutcome;
import dev.holdfast.LoginRecord;
import dev.holdfast.Logins;
import dev.holdfast.Proof;
import dev.holdfast.v1.Account;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import org.springframework.security.core.userdetails.UserDetailsChecker;

/**
 * Makes the principals. Every way to log in ends here, so all have the same rules.
 *
 * <p>A principal has the session stamp that was read before its credential was checked. The store
 * refuses its session if the account's sessions have ended since.
 */
record Admissions(
    Holdfast holdfast,
    HoldfastProperties properties,
    LoginChecks checks,
    PresentAuthorities authorities,
    List<UserDetailsChecker> checkers) {
  /** Records a successful login of this account. */
  interface Success {
    LoginOutcome record(String accountId);
  }

  /** A principal, and the method of its last factor, such as {@code totp}. */
  record Admitted(HoldfastUser user, String method) {}

  /** Reads records with all that a principal needs. */
  Logins logins() {
    return holdfast.logins().withAccount();
  }

  /** The record of an active account, unless its sessions have ended since it had this stamp. */
  Optional<LoginRecord> unchanged(String accountId, String stamp) {
    return logins()
        .findById(accountId)
        .filter(now -> now.isActive() && now.sessionStamp().equals(stamp));
  }

  /** The record of a pending login. Empty if that has ended, or the account is locked. */
  Optional<LoginRecord> resumed(PendingLogin first) {
    if (first.token() != null) {
      return logins().pending(first.token());
    }
    // The first factor was checked before the application's upgrade.
    String method = Objects.requireNonNullElse(first.method(), "password");
    return unchanged(first.accountId(), first.stamp())
        .flatMap(login -> logins().pending(logins().pend(login, method).text()));
  }

  /**
   * Ends a login whose first factor is right, unless the account has a second one.
   *
   * @throws PendingLogin.Needed if the account has a second factor, and the chain a page for it
   */
  Optional<HoldfastUser> afterFirstFactor(
      LoginRecord login, String method, Success success, boolean hasPage) {
    if (!login.isActive()) {
      return Optional.empty();
    }
    HoldfastUser user = principalOf(login);
    if (!LoginChecks.hasSecondFactor(login)) {
      return recorded(user, success).map(Admitted::user);
    }
    if (hasPage) {
      throw new PendingLogin.Needed(login, method, logins().pend(login, method));
    }
    LoginChecks.refuse(login, "it has a second factor, and the chain lacks secondFactor(path)");
    return Optional.empty();
  }

  HoldfastUser afterOwnFirstFactor(LoginRecord checked, String method, boolean hasPage) {
    Success success = id -> holdfast.logins().succeeded(id, method);
    return checks.decide(
        () ->
            unchanged(checked.accountId(), checked.sessionStamp())
                .flatMap(now -> afterFirstFactor(now, method, success, hasPage)));
  }

  /**
   * Ends a login with its last factor.
   *
   * @param first this account's pending login in the session
   * @param isLoggedIn whether the person is logged in to this account, and only proves a factor
   */
  Admitted afterAllFactors(
      LoginRecord checked, Proof proof, Optional<PendingLogin> first, boolean isLoggedIn) {
    Logins logins = isLoggedIn ? logins().firstFactorVerified() : logins();
    Admitted admitted =
        checks.decide(
            () ->
                first
                    .flatMap(this::resumed)
                    .or(() -> unchanged(checked.accountId(), checked.sessionStamp()))
                    .filter(now -> isEnough(now, proof, isLoggedIn))
                    .flatMap(
                        now -> recorded(principalOf(now), id -> logins.succeeded(now, proof))));
    admitted.user().waiver = "login_recorded";
    return admitted;
  }

  /** RecordLogin takes a code alone, because it stores no session. But here a session follows. */
  private static boolean isEnough(LoginRecord now, Proof proof, boolean isLoggedIn) {
    boolean isEnough =
        switch (proof.method()) {
          case "passkey" -> true;
          case "password" -> !LoginChecks.hasSecondFactor(now);
          default -> isLoggedIn || now.pendingLogin().isPresent();
        };
    return isEnough || LoginChecks.refuse(now, "admit has no other factor than " + proof.method());
  }

  /** A switch is no login of the person, so nothing is recorded. */
  HoldfastUser forSwitch(String accountId) {
    return checks.decide(
        () ->
            LoginChecks.byId(logins(), accountId)
                .filter(LoginRecord::isActive)
                .map(this::principalOf));
  }

  private HoldfastUser principalOf(LoginRecord login) {
    Account account = login.account();
    var user =
        new HoldfastUser(
            login.accountId(),
            account.getDisplayName(),
            authorities.of(account),
            login.sessionStamp());
    checkers.forEach(checker -> checker.check(user));
    return user;
  }

  private static Optional<Admitted> recorded(HoldfastUser user, Success success) {
    LoginOutcome outcome = success.record(user.getUsername());
    if (!outcome.isActive()) {
      return Optional.empty();
    }
    CurrentRequest.get().hasAdmitted = true;
    return Optional.of(new Admitted(user, outcome.activity().lastSuccessMethod()));
  }
}
