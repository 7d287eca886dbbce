package dev.holdfast.spring;

import java.util.Collection;
import java.util.Optional;
import java.util.function.Supplier;
import org.springframework.beans.DirectFieldAccessor;
import org.springframework.security.authentication.InternalAuthenticationServiceException;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.authentication.dao.DaoAuthenticationProvider;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.AuthenticationException;
import org.springframework.security.core.GrantedAuthority;
import org.springframework.security.core.authority.mapping.GrantedAuthoritiesMapper;
import org.springframework.security.core.userdetails.UserDetails;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.core.userdetails.UsernameNotFoundException;
import org.springframework.util.ReflectionUtils;

/**
 * Spring's check of passwords, which leaves those of Holdfast's accounts to {@link PasswordLogins}.
 * It keeps the application's principal, authorities and other checks.
 */
final class CheckedDaoProvider extends DaoAuthenticationProvider {
  private final Supplier<PasswordLogins> logins;
  private final Supplier<SessionOwners> owners;

  CheckedDaoProvider(
      DaoAuthenticationProvider original,
      UserDetailsService users,
      Supplier<PasswordLogins> logins,
      Supplier<SessionOwners> owners) {
    super(users);
    // Most of its settings have no public getter.
    ReflectionUtils.shallowCopyFieldState(original, this);
    this.logins = logins;
    this.owners = owners;
  }

  boolean hasUsersOf(CheckedDaoProvider other) {
    return getUserDetailsService() == other.getUserDetailsService();
  }

  Optional<UserDetails> find(String name) {
    try {
      return Optional.ofNullable(getUserDetailsService().loadUserByUsername(name));
    } catch (UsernameNotFoundException unknown) {
      return Optional.empty();
    } catch (RuntimeException failed) {
      throw new InternalAuthenticationServiceException(failed.getMessage(), failed);
    }
  }

  /** A hash that the application's encoder cannot read matches nothing. */
  boolean matches(UserDetails user, Authentication request) {
    try {
      return getPasswordEncoder().matches(request.getCredentials().toString(), user.getPassword());
    } catch (IllegalArgumentException unreadable) {
      return false;
    }
  }

  Collection<? extends GrantedAuthority> authoritiesOf(UserDetails user) {
    Object mapper = new DirectFieldAccessor(this).getPropertyValue("authoritiesMapper");
    return ((GrantedAuthoritiesMapper) mapper).mapAuthorities(user.getAuthorities());
  }

  /** Refuses a user that is disabled, locked or expired. */
  void checkStatus(UserDetails user) {
    getPreAuthenticationChecks().check(user);
    getPostAuthenticationChecks().check(user);
  }

  @Override
  public Authentication authenticate(Authentication request) {
    try {
      Authentication login = super.authenticate(request);
      logins.get().followUpgrade(login.getName(), request);
      return login;
    } catch (AuthenticationException refused) {
      OwnUsersFirst.noteRefusal(this, request);
      throw refused;
    }
  }

  @Override
  protected void additionalAuthenticationChecks(
      UserDetails user, UsernamePasswordAuthenticationToken request) {
    if (!logins.get().checkIfAccount(user, request, owners.get())) {
      super.additionalAuthenticationChecks(user, request);
    }
  }
}
