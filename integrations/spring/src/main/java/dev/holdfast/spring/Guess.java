package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.LoginRecord;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.util.Set;
import org.springframework.security.web.csrf.CsrfFilter;
import org.springframework.security.web.util.OnCommittedResponseWrapper;

/**
 * A request that has read its pending login, and so may check a code. Unless it admits the person,
 * the starter reports a failed second factor. The store counts those, and locks the account.
 *
 * <p>A GET usually only shows the page. It counts only if a failure was recorded while it ran.
 *
 * @param isSent whether the request has an unsafe method of HTTP, such as POST
 */
record Guess(Holdfast holdfast, LoginRecord login, boolean isSent) {
  private static final String ATTRIBUTE = Guess.class.getName();
  private static final String METHOD = "second_factor";

  /** No code can finish the pending login any more. */
  private static final Set<String> ENDED =
      Set.of("PENDING_LOGIN_NOT_FOUND", "STATE_FORBIDS", "ACCOUNT_PURGED");

  /** Reports before the answer leaves, so that a client cannot delay that by not reading. */
  static HttpServletResponse reportedBefore(HttpServletResponse response, ServletRequest request) {
    return new OnCommittedResponseWrapper(response) {
      @Override
      protected void onResponseCommitted() {
        report(request);
      }
    };
  }

  /** A request is one guess, however often it reads its pending login. */
  static void begin(HttpServletRequest request, Holdfast holdfast, LoginRecord login) {
    if (request.getAttribute(ATTRIBUTE) == null) {
      boolean isSent = CsrfFilter.DEFAULT_CSRF_MATCHER.matches(request);
      request.setAttribute(ATTRIBUTE, new Guess(holdfast, login, isSent));
    }
  }

  /** The store has accepted a second factor of this account. */
  static void wasRight(ServletRequest request, String accountId) {
    if (request.getAttribute(ATTRIBUTE) instanceof Guess guess
        && guess.login.accountId().equals(accountId)) {
      request.removeAttribute(ATTRIBUTE);
    }
  }

  static void report(ServletRequest request) {
    if (request.getAttribute(ATTRIBUTE) instanceof Guess guess) {
      request.removeAttribute(ATTRIBUTE);
      CurrentRequest.get().run(guess::count);
    }
  }

  private void count() {
    try {
      if (isSent || hasNewFailure()) {
        holdfast.logins().failed(login, METHOD);
      }
    } catch (HoldfastException refused) {
      if (!ENDED.contains(refused.reason())) {
        throw refused;
      }
    }
  }

  private boolean hasNewFailure() {
    long before = login.activity().failuresSinceSuccess();
    return holdfast
        .logins()
        .only()
        .findById(login.accountId())
        .filter(now -> now.activity().failuresSinceSuccess() > before)
        .isPresent();
  }
}
