package dev.holdfast;

import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountState;

/**
 * A valid session, and its account at the same moment.
 *
 * @param accountState SUSPENDED during a lockout, which refuses only new logins
 * @param item has the session's value and expiry
 * @param account null unless {@link Sessions#withAccount} has asked for it
 */
public record CheckedSession(
    String accountId, AccountState accountState, Item item, Account account) {
  /** As {@link ListedSession#id}. */
  public String id() {
    return item.message.getSession().getId();
  }

  /** Leaves out the account, which is personal data. */
  @Override
  public String toString() {
    return "CheckedSession[accountId=%s, accountState=%s]".formatted(accountId, accountState);
  }
}
