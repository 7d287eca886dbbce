package dev.holdfast.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.time.Duration;
import java.util.HexFormat;
import java.util.Objects;
import java.util.Optional;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;
import org.springframework.boot.web.server.Cookie;
import org.springframework.core.env.Environment;
import org.springframework.session.web.http.CookieSerializer.CookieValue;
import org.springframework.session.web.http.DefaultCookieSerializer;

/**
 * Shows that a browser has neither closed nor been idle since a remembered login. The cookie has no
 * expiry, so it ends with the browser. Its value is the time of a recent request, signed with the
 * login's key, so keeping it alive needs no write.
 */
final class FreshCookie {
  private static final String ALGORITHM = "HmacSHA256";

  /** The cookie is replaced at most this often within the timeout. */
  private static final int RENEWALS_MAX = 60;

  private final DefaultCookieSerializer cookie;
  private final Duration timeout;

  FreshCookie(Environment environment) {
    Cookie settings = SessionFilters.cookieSettings(environment);
    cookie = SessionFilters.cookieLike(settings);
    cookie.setCookieName(Objects.requireNonNullElse(settings.getName(), "SESSION") + "_FRESH");
    Duration usual = SessionFilters.timeout(environment);
    timeout = usual.isNegative() || usual.isZero() ? HoldfastSession.TTL_MAX : usual;
  }

  void send(String key, HttpServletRequest request, HttpServletResponse response) {
    String value = signed(Long.toString(System.currentTimeMillis()), key);
    cookie.writeCookieValue(new CookieValue(request, response, value));
  }

  /** Whether the request has a valid cookie for this key. If so, its timeout starts again. */
  boolean slide(String key, HttpServletRequest request, HttpServletResponse response) {
    Optional<Duration> age =
        cookie.readCookieValues(request).stream()
            .flatMap(value -> ageOf(value, key).stream())
            .filter(one -> one.compareTo(timeout) < 0)
            .findFirst();
    if (age.filter(one -> one.compareTo(timeout.dividedBy(RENEWALS_MAX)) > 0).isPresent()) {
      send(key, request, response);
    }
    return age.isPresent();
  }

  private static Optional<Duration> ageOf(String value, String key) {
    String time = value.substring(0, Math.max(0, value.indexOf('.')));
    return MessageDigest.isEqual(signed(time, key).getBytes(UTF_8), value.getBytes(UTF_8))
        ? Optional.of(Duration.ofMillis(System.currentTimeMillis() - Long.parseLong(time)))
        : Optional.empty();
  }

  private static String signed(String time, String key) {
    try {
      Mac mac = Mac.getInstance(ALGORITHM);
      mac.init(new SecretKeySpec(key.getBytes(UTF_8), ALGORITHM));
      return time + "." + HexFormat.of().formatHex(mac.doFinal(time.getBytes(UTF_8)));
    } catch (GeneralSecurityException impossible) {
      throw new AssertionError(impossible);
    }
  }
}
