package example;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.passwords.Passwords;
import dev.holdfast.v1.AccountState;
import dev.holdfast.v1.CodePurpose;
import java.lang.System.Logger.Level;
import java.time.Duration;
import org.springframework.stereotype.Service;

/** Sign-up and reset. Both accept a password only from the person who reads the address's mail. */
@Service
class Registration {
  private final Holdfast holdfast;
  private final Outbox outbox;

  Registration(Holdfast holdfast, Outbox outbox) {
    this.holdfast = holdfast;
    this.outbox = outbox;
  }

  void signUp(String name, String email) {
    try {
      holdfast.accounts().create(draft -> draft.displayName(name).email(email));
    } catch (HoldfastException.AlreadyExists taken) {
      if (holdfast.accounts().lookup(email).isEmpty()) {
        // The address is in quarantine. Its code adds it to a new account.
        String id = holdfast.accounts().create(draft -> draft.displayName(name)).getAccountId();
        mailLink(id, email, true);
        return;
      }
    }
    reset(email);
  }

  void reset(String email) {
    if (email.contains("@")) {
      holdfast
          .logins()
          .only()
          .find(email)
          .ifPresent(
              found ->
                  mailLink(
                      found.accountId(),
                      // The typed spelling may be a stranger's mailbox: jeß@ finds jess@.
                      found.identifier(),
                      found.state() == AccountState.ACCOUNT_STATE_PENDING_DELETION));
    }
  }

  /** Also ends the account's sessions. Returns false if the link is wrong, used or expired. */
  boolean setPassword(Link link, String password) {
    if (link.account() == null || link.code() == null) {
      return false;
    }
    try {
      holdfast
          .codes()
          .redeem(link.account(), purpose(link.returning()), link.code(), Passwords.hash(password));
    } catch (HoldfastException.NotFound
        | HoldfastException.Conflict
        | HoldfastException.AlreadyExists
        | HoldfastException.Invalid
        | IllegalArgumentException refused) {
      return false;
    }
    return true;
  }

  private void mailLink(String id, String email, boolean returning) {
    try {
      var code =
          holdfast.codes().expiringAfter(Duration.ofHours(1)).create(id, purpose(returning), email);
      outbox.send(email, new Link(id, code.value().text(), returning));
    } catch (HoldfastException.NotFound unverified) {
      // An unverified second address gets no code, and the answer must not show that.
      System.getLogger("registration")
          .log(Level.INFO, id + " gets no link: " + unverified.reason());
    }
  }

  private static CodePurpose purpose(boolean returning) {
    return returning ? CodePurpose.CODE_PURPOSE_RETURN : CodePurpose.CODE_PURPOSE_SET_PASSWORD;
  }
}
