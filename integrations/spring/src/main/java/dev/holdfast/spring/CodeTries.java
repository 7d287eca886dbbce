package dev.holdfast.spring;

import dev.holdfast.HoldfastException;
import dev.holdfast.LastLogins;
import dev.holdfast.LoginRecord;
import jakarta.servlet.http.HttpServletRequest;
import java.time.Duration;
import org.springframework.security.web.csrf.CsrfFilter;
import org.springframework.security.web.util.matcher.RequestMatcher;

/**
 * Limits the codes that a pending login may try.
 *
 * <p>The application checks a code after it has asked for the pending login. So a request that asks
 * takes a try first, from a counter in the store. That also holds for concurrent requests, and if
 * the application records no failure. A GET takes none, because it usually only shows the page. The
 * recorded failures limit an application that checks codes there.
 */
record CodeTries(SessionCollections collections) {
  private static final int MAX = 5;

  /** Matches all but the safe methods of HTTP, such as GET. */
  private static final RequestMatcher SENDS = CsrfFilter.DEFAULT_CSRF_MATCHER;

  /** Whether this request may check a code. A request takes at most one try. */
  boolean allow(PendingLogin login, LoginRecord now, HttpServletRequest request) {
    if (recordedFailures(login, now.activity()) >= MAX) {
      return false;
    }
    String key = "tries/" + SessionKeys.hashOf(login.accountId() + " " + login.end());
    String taken = CodeTries.class.getName() + key;
    if (!SENDS.matches(request) || request.getAttribute(taken) != null) {
      return true;
    }
    try {
      collections
          .of(SessionCollections.REALM)
          .expiringAfter(lifetime(request))
          .increment(SessionCollections.REALM, key, 1, 0, MAX);
    } catch (HoldfastException refused) {
      if (refused.reason().equals("COUNTER_OUT_OF_BOUNDS")) {
        return false;
      }
      throw refused;
    }
    request.setAttribute(taken, true);
    return true;
  }

  /** Anybody can send wrong passwords, so those alone must not end the owner's login. */
  private static long recordedFailures(PendingLogin login, LastLogins activity) {
    return login.failuresBefore() == null || "password".equals(activity.lastFailureMethod())
        ? 0
        : activity.failuresSinceSuccess() - login.failuresBefore();
  }

  /** The collection need not take items that outlive a session. */
  private static Duration lifetime(HttpServletRequest request) {
    long seconds = request.getSession().getMaxInactiveInterval();
    return seconds > 0 && seconds < PendingLogin.LIFETIME.toSeconds()
        ? Duration.ofSeconds(seconds)
        : PendingLogin.LIFETIME;
  }
}
