package dev.holdfast.spring;

import dev.holdfast.LoginRecord;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpSession;
import java.io.Serializable;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import org.springframework.security.core.Authentication;

/**
 * A login that has passed its first factor. The session keeps it.
 *
 * @param stamp the account's session stamp at that check
 * @param method the first factor. Null if release 0.6.0 has stored this, and so is all that follows
 * @param failuresBefore the account's count of failed logins at that check
 * @param external what an issuer has said, if that was the first factor
 * @param tokens that issuer's access token, and its refresh token if there is one
 */
record PendingLogin(
    String accountId,
    String stamp,
    Instant end,
    boolean isRemembered,
    String method,
    Long failuresBefore,
    Authentication external,
    List<Serializable> tokens)
    implements Serializable {
  static final Duration LIFETIME = Duration.ofMinutes(5);

  private static final String ATTRIBUTE = PendingLogin.class.getName();

  /** Ends the first factor. It passes Spring's filters, because it is no refusal. */
  static final class Needed extends RuntimeException {
    private static final long serialVersionUID = 1;

    final String accountId;
    private final String stamp;
    private final String method;
    private final long failures;
    private Authentication external;
    private transient List<Serializable> tokens;

    Needed(LoginRecord login, String method) {
      super("the login needs a second factor; let this exception reach the filter chain");
      accountId = login.accountId();
      stamp = login.sessionStamp();
      failures = login.activity().failuresSinceSuccess();
      this.method = method;
    }

    Needed after(Authentication atIssuer, List<Serializable> itsTokens) {
      external = atIssuer;
      tokens = itsTokens;
      return this;
    }

    void store(HttpServletRequest request) {
      HttpSession session = request.getSession();
      // Whoever has planted the cookie must not get past the first factor with it.
      request.changeSessionId();
      Instant end = Instant.now().plus(LIFETIME);
      boolean asks = RememberMeParameter.isIn(request);
      session.setAttribute(
          ATTRIBUTE,
          new PendingLogin(accountId, stamp, end, asks, method, failures, external, tokens));
    }
  }

  static Optional<PendingLogin> of(HttpServletRequest request) {
    return Optional.ofNullable(request.getSession(false))
        .map(session -> (PendingLogin) session.getAttribute(ATTRIBUTE))
        .filter(login -> Instant.now().isBefore(login.end));
  }

  /** The pending login, if it is this user's, and their sessions have not ended since. */
  static Optional<PendingLogin> of(HttpServletRequest request, HoldfastUser user) {
    return of(request)
        .filter(login -> login.accountId.equals(user.getUsername()))
        .filter(login -> login.stamp.equals(user.stamp()));
  }

  static void remove(HttpServletRequest request) {
    Optional.ofNullable(request.getSession(false))
        .ifPresent(session -> session.removeAttribute(ATTRIBUTE));
  }

  Instant start() {
    return end.minus(LIFETIME);
  }
}
