package dev.holdfast.spring;

import java.time.Instant;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.stream.Stream;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.GrantedAuthority;
import org.springframework.util.ClassUtils;

/**
 * Collects the authorities with which Spring Security 7 says how and when a person has logged in.
 * Version 6 has none. Add the newest factors first, because the first of each name counts.
 */
final class LoginFactors {
  private static final String PREFIX = "FACTOR_";
  private static final boolean EXIST =
      ClassUtils.isPresent(
          "org.springframework.security.core.authority.FactorGrantedAuthority",
          LoginFactors.class.getClassLoader());

  /** The methods for which Spring has another name. */
  private static final Map<String, String> NAMES =
      Map.of("oauth2", "AUTHORIZATION_CODE", "one_time_token", "OTT", "passkey", "WEBAUTHN");

  private final Map<String, GrantedAuthority> byName = new LinkedHashMap<>();

  /** {@code method} is what the account's activity shows, such as {@code totp}. */
  LoginFactors add(String method, Instant time) {
    if (EXIST) {
      String name = PREFIX + NAMES.getOrDefault(method, method.toUpperCase(Locale.ROOT));
      byName.putIfAbsent(name, Security7.factor(name, time));
    }
    return this;
  }

  /** Keeps the factors of the session's present login, if the same person has made it. */
  LoginFactors keep(Authentication present, HoldfastUser user) {
    if (present != null
        && present.getPrincipal() instanceof HoldfastUser known
        && known.getUsername().equals(user.getUsername())
        && SessionLogins.originOf(present) == present) {
      present.getAuthorities().stream()
          .filter(one -> one.getAuthority() != null && one.getAuthority().startsWith(PREFIX))
          .filter(one -> !known.getAuthorities().contains(one))
          .forEach(one -> byName.putIfAbsent(one.getAuthority(), one));
    }
    return this;
  }

  /** All authorities of this user's login. */
  List<GrantedAuthority> beside(HoldfastUser user) {
    return Stream.concat(user.getAuthorities().stream(), byName.values().stream()).toList();
  }
}
