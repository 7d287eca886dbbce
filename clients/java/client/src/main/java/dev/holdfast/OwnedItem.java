package dev.holdfast;

import dev.holdfast.v1.AccountState;

/** An item that was found by its unique key, and the state of its account at that moment. */
public record OwnedItem(String accountId, AccountState accountState, Item item) {
  /** Accept a session or a token only if this is true. */
  public boolean isActive() {
    return accountState == AccountState.ACCOUNT_STATE_ACTIVE;
  }
}
