package example;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.LoginRecord;
import dev.holdfast.passwords.Passwords;
import dev.holdfast.v1.AccountState;
import dev.holdfast.v1.CodePurpose;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Set;
import org.springframework.stereotype.Service;

/** Sign-up and reset. Both accept a password only from the person who reads the address's mail. */
@Service
class Registration {
  /** The reasons for which an account gets no code at an address. */
  private static final Set<String> NO_CODE =
      Set.of("IDENTIFIER_NOT_FOUND", "IDENTIFIER_SPELLING_DIFFERS", "STATE_FORBIDS");

  /** The restrictions that the owner of an account may have, and that a reset is for. */
  private static final Set<String> NO_BANS = Set.of("login_failures", "credentials_outdated");

  private final Holdfast holdfast;
  private final Outbox outbox;

  Registration(Holdfast holdfast, Outbox outbox) {
    this.holdfast = holdfast;
    this.outbox = outbox;
  }

  void signUp(String name, String email) {
    try {
      var created = holdfast.accounts().create(draft -> draft.displayName(name).email(email));
      mailLink(created.getAccountId(), email, false);
    } catch (HoldfastException.AlreadyExists taken) {
      LoginRecord found = holdfast.logins().only().find(email).orElse(null);
      if (found == null || isBarredStranger(found) || !mailLink(found, email)) {
        // The code takes the address out of quarantine, or from an account that has not proved it.
        String id = holdfast.accounts().create(draft -> draft.displayName(name)).getAccountId();
        mailLink(id, email, true);
      }
    }
  }

  void reset(String email) {
    if (email.contains("@")) {
      holdfast.logins().only().find(email).ifPresent(found -> mailLink(found, email));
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

  /** The ban of whoever has typed in the address must not keep its owner out. */
  private static boolean isBarredStranger(LoginRecord found) {
    return !found.identifierVerified() && !NO_BANS.containsAll(found.restrictions());
  }

  private boolean mailLink(LoginRecord found, String email) {
    boolean isDeleted = found.state() == AccountState.ACCOUNT_STATE_PENDING_DELETION;
    return mailLink(found.accountId(), email, isDeleted);
  }

  /** Returns false if the account gets no code. The page must not show that. */
  private boolean mailLink(String id, String email, boolean returning) {
    try {
      var code =
          holdfast.codes().expiringAfter(Duration.ofHours(1)).create(id, purpose(returning), email);
      outbox.send(code.recipient(), new Link(id, code.value().text(), returning));
      return true;
    } catch (HoldfastException refused) {
      if (!NO_CODE.contains(refused.reason())) {
        throw refused;
      }
      System.getLogger("registration").log(Level.INFO, id + " gets no link: " + refused.reason());
      return false;
    }
  }

  private static CodePurpose purpose(boolean returning) {
    return returning ? CodePurpose.CODE_PURPOSE_RETURN : CodePurpose.CODE_PURPOSE_SET_PASSWORD;
  }
}
