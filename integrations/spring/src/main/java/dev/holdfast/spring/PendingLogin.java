package dev.holdfast.spring;

import dev.holdfast.LoginRecord;
import dev.holdfast.Secret;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpSession;
import java.io.Serializable;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import org.springframework.security.core.Authentication;

/**
 * A login that has passed its first factor. The store decides whether it goes on. The session
 * keeps the store's token, and what Spring needs after the second factor.
 *
 * @param stamp the account's session stamp at that check
 * @param method the first factor. Null if release 0.6.0 has stored this, and so is all that follows
 * @param token the store's pending login. Null if release 0.7.0 has stored this
 * @param external what an issuer has said, if that was the first factor
 * @param tokens that issuer's access token, and its refresh token if there is one
 */
record PendingLogin(
    String accountId,
    String stamp,
    Instant end,
    boolean isRemembered,
    String method,
    String token,
    Authentication external,
    List<Serializable> tokens)
    implements Serializable {
  /** That of the store's token. */
  private static final Duration LIFETIME = Duration.ofMinutes(5);

  private static final String ATTRIBUTE = PendingLogin.class.getName();

  /** Ends the first factor. It passes Spring's filters, because it is no refusal. */
  static final class Needed extends RuntimeException {
    private static final long serialVersionUID = 1;

    final String accountId;
    private final String stamp;
    private final String method;
    private final String token;
    private Authentication external;
    private transient List<Serializable> tokens;

    Needed(LoginRecord login, String method, Secret token) {
      super("the login needs a second factor; let this exception reach the filter chain");
      accountId = login.accountId();
      stamp = login.sessionStamp();
      this.token = token.text();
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
          new PendingLogin(accountId, stamp, end, asks, method, token, external, tokens));
    }
  }

  static Optional<PendingLogin> of(HttpServletRequest request) {
    return Optional.ofNullable(request.getSession(false))
        .map(session -> (PendingLogin) session.getAttribute(ATTRIBUTE))
        .filter(login -> Instant.now().isBefore(login.end));
  }

  /** The pending login, if it is this account's, and has this session stamp. */
  static Optional<PendingLogin> of(HttpServletRequest request, String accountId, String stamp) {
    return of(request).filter(one -> one.accountId.equals(accountId) && one.stamp.equals(stamp));
  }

  static Optional<PendingLogin> of(HttpServletRequest request, HoldfastUser user) {
    return of(request, user.getUsername(), user.stamp());
  }

  static void remove(HttpServletRequest request) {
    Optional.ofNullable(request.getSession(false))
        .ifPresent(session -> session.removeAttribute(ATTRIBUTE));
  }

  Instant start() {
    return end.minus(LIFETIME);
  }

  /** Leaves out the tokens. */
  @Override
  public String toString() {
    return "PendingLogin[accountId=%s, end=%s]".formatted(accountId, end);
  }
}
