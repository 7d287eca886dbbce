package dev.holdfast;

import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.BiFunction;
import java.util.function.Function;

/**
 * The second step of a login: reads the pending login, lets the application check the second
 * factor, and then begins the session or reports the failure.
 *
 * <p>A right code during a lockout has the same result as a wrong one, so it reveals nothing.
 */
record SecondStep(
    Holdfast holdfast,
    Function<LoginRecord, Optional<Proof>> check,
    BiFunction<LoginRecord, Proof, Pending<BegunSession>> beginning) {
  private static final String METHOD = "second_factor";

  /** The pending login has ended during the check, or the account is locked or gone. */
  private static final Set<String> ENDED =
      Set.of(
          "PENDING_LOGIN_NOT_FOUND", "SESSION_STAMP_OUTDATED", "STATE_FORBIDS", "ACCOUNT_PURGED");

  /** The code was right, but is used or replaced. It counts as a wrong one. */
  private static final Set<String> OUTDATED =
      Set.of("CREDENTIAL_USED", "CREDENTIAL_NOT_FOUND", "ETAG_MISMATCH");

  /** Runs the check on this thread. */
  Optional<BegunSession> await(String token) {
    return holdfast.logins().pending(token).flatMap(login -> deciding(login).await());
  }

  /** Runs the check as a callback. */
  CompletableFuture<Optional<BegunSession>> handOver(String token) {
    CompletableFuture<Optional<BegunSession>> result =
        holdfast
            .logins()
            .resuming(token)
            .result()
            .thenComposeAsync(
                found ->
                    found
                        .map(login -> deciding(login).result())
                        .orElseGet(() -> CompletableFuture.completedFuture(Optional.empty())),
                holdfast.callbacks());
    return holdfast.pending(result).handOver();
  }

  private Pending<Optional<BegunSession>> deciding(LoginRecord login) {
    return checked(login)
        .map(proof -> beginning.apply(login, proof))
        .orElseGet(() -> holdfast.pending(CompletableFuture.completedFuture(null)))
        .absentIf(refused -> OUTDATED.contains(refused.reason()))
        .then(begun -> begun == null ? failing(login) : CompletableFuture.completedFuture(begun))
        .absentIf(refused -> ENDED.contains(refused.reason()))
        .map(Optional::ofNullable);
  }

  /** A check that throws has used a guess, too. */
  private Optional<Proof> checked(LoginRecord login) {
    try {
      return Objects.requireNonNull(check.apply(login), "the check must not return null");
    } catch (RuntimeException thrown) {
      try {
        holdfast.logins().failed(login, METHOD);
      } catch (HoldfastException unreported) {
        thrown.addSuppressed(unreported);
      }
      throw thrown;
    }
  }

  private CompletableFuture<BegunSession> failing(LoginRecord login) {
    Logins logins = holdfast.logins().continuing(login);
    return logins.failing(login.accountId(), METHOD).result().thenApply(counted -> null);
  }
}
