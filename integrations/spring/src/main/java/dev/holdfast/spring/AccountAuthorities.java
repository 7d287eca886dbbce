package dev.holdfast.spring;

import dev.holdfast.v1.Account;
import java.util.Collection;
import org.springframework.security.core.GrantedAuthority;

/** A bean that says what a person may do. Without one, everybody has {@code ROLE_USER}. */
@FunctionalInterface
public interface AccountAuthorities {
  /**
   * Runs once in each request that has a login, so it must be fast. Trust only attributes that the
   * person cannot edit.
   */
  Collection<? extends GrantedAuthority> of(Account account);
}
