package dev.holdfast.spring;

import dev.holdfast.LoginRecord;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpSession;
import java.io.Serializable;
import java.time.Duration;
import java.time.Instant;
import java.util.Optional;

/**
 * A login that has passed its first factor. The session keeps it.
 *
 * @param stamp the account's session stamp at that check
 */
record PendingLogin(String accountId, String stamp, Instant end, boolean isRemembered)
    implements Serializable {
  private static final String ATTRIBUTE = PendingLogin.class.getName();
  private static final Duration LIFETIME = Duration.ofMinutes(5);

  /** Ends the first factor. It passes Spring's filters, because it is no refusal. */
  static final class Needed extends RuntimeException {
    private static final long serialVersionUID = 1;

    private final String accountId;
    private final String stamp;

    Needed(LoginRecord login) {
      super("the login needs a second factor; let this exception reach the filter chain");
      accountId = login.accountId();
      stamp = login.sessionStamp();
    }

    void store(HttpServletRequest request, boolean isRemembered) {
      HttpSession session = request.getSession();
      // Whoever has planted the cookie must not get past the first factor with it.
      request.changeSessionId();
      session.setAttribute(
          ATTRIBUTE,
          new PendingLogin(accountId, stamp, Instant.now().plus(LIFETIME), isRemembered));
    }
  }

  static Optional<PendingLogin> of(HttpServletRequest request) {
    return Optional.ofNullable(request.getSession(false))
        .map(session -> (PendingLogin) session.getAttribute(ATTRIBUTE))
        .filter(login -> Instant.now().isBefore(login.end));
  }

  static Optional<PendingLogin> take(HttpServletRequest request) {
    Optional<PendingLogin> login = of(request);
    login.ifPresent(taken -> request.getSession().removeAttribute(ATTRIBUTE));
    return login;
  }
}
