package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountState;
import java.util.Optional;

/** The account that has the sessions without an account, because each item needs one. */
final class GuestAccount {
  private final Holdfast holdfast;
  private final String id;
  private volatile boolean isReady;

  GuestAccount(Holdfast holdfast, String id) {
    this.holdfast = holdfast;
    this.id = id;
  }

  /** Creates it if needed. */
  void prepare() {
    if (isReady) {
      return;
    }
    Optional<Account> account = holdfast.accounts().get(id).or(this::create);
    if (account
        .filter(
            one ->
                one.getIdentifiersCount() == 0
                    && one.getState() == AccountState.ACCOUNT_STATE_ACTIVE)
        .isEmpty()) {
      throw new IllegalStateException(
          "holdfast.session.guest-account: " + id + " belongs to a person, or is not active");
    }
    isReady = true;
  }

  private Optional<Account> create() {
    try {
      return Optional.of(
          holdfast.accounts().create(id, draft -> draft.displayName("Anonymous sessions")));
    } catch (HoldfastException.AlreadyExists raced) {
      return holdfast.accounts().get(id);
    }
  }
}
