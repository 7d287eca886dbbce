package dev.holdfast.spring;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;

/** What the logins of the current request have shown. */
final class RequestLogins {
  /** The grant of the cookie that has logged it in, until its session is saved. */
  final AtomicReference<String> grantId = new AtomicReference<>();

  /** The accounts whose password or cookie was checked, by the principal's name. */
  final Map<String, HoldfastUser> proved = new ConcurrentHashMap<>();

  static RequestLogins get() {
    return CurrentRequest.get().part(RequestLogins.class, RequestLogins::new);
  }
}
