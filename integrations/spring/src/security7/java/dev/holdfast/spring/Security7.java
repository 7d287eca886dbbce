package dev.holdfast.spring;

import java.time.Instant;
import org.springframework.security.core.GrantedAuthority;
import org.springframework.security.core.authority.FactorGrantedAuthority;

/** The only class that is compiled against Spring Security 7. Version 6 cannot load it. */
final class Security7 {
  private Security7() {}

  static GrantedAuthority factor(String authority, Instant time) {
    return FactorGrantedAuthority.withAuthority(authority).issuedAt(time).build();
  }
}
