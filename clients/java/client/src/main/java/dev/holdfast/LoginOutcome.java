package dev.holdfast;

import dev.holdfast.v1.AccountState;

/** An account after a login was recorded. */
public record LoginOutcome(AccountState state, LastLogins activity) {
  /** Admit the person only if this is true. The account may have been suspended meanwhile. */
  public boolean isActive() {
    return state == AccountState.ACCOUNT_STATE_ACTIVE;
  }
}
