package dev.holdfast;

import dev.holdfast.v1.AccountState;
import java.time.Instant;

/**
 * A login whose session is stored.
 *
 * @param sessionExpireTime null if the session does not expire
 */
public record CompletedLogin(
    AccountState state, LastLogins activity, String sessionEtag, Instant sessionExpireTime) {
  /** False only if the call was repeated, and the account has changed its state meanwhile. */
  public boolean isActive() {
    return state == AccountState.ACCOUNT_STATE_ACTIVE;
  }
}
