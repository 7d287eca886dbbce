package dev.holdfast.spring;

import dev.holdfast.spring.OwnChecks.Admits;
import java.util.List;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.InternalAuthenticationServiceException;
import org.springframework.security.authentication.ProviderManager;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.core.Authentication;

/**
 * The provider that an application can get. {@link CheckedProviders} replaces it in the managers
 * that it finds, so this code serves other managers, wrappers and direct calls.
 */
record AccountsProvider(PasswordLogins logins, OwnChecks checks) implements AuthenticationProvider {
  @Override
  public boolean supports(Class<?> request) {
    return UsernamePasswordAuthenticationToken.class.isAssignableFrom(request);
  }

  @Override
  public Authentication authenticate(Authentication request) {
    return new OwnUsersFirst(logins, checks, List.of(), this::admits, List.of())
        .authenticate(request);
  }

  private Admits admits(Authentication request) {
    if (logins.admitsOtherAccounts()) {
      return Admits.ALL_ACCOUNTS;
    }
    boolean isRefused = OwnUsersFirst.refusersOf(request).findAny().isPresent();
    if (!isRefused && checks.hasServices()) {
      throw new InternalAuthenticationServiceException(
          "this login would bypass your UserDetailsService: wrap a DaoAuthenticationProvider bean"
              + " instead of the starter's provider, or set holdfast.security.other-accounts");
    }
    // A manager moves on after a refusal. Any other caller has chosen to ask about an account.
    boolean isInManager =
        OwnChecks.callers().stream()
            .dropWhile(type -> type == OwnUsersFirst.class || type == AccountsProvider.class)
            .limit(1)
            .anyMatch(ProviderManager.class::equals);
    return isRefused || isInManager ? checks.admits(request) : Admits.ALL_ACCOUNTS;
  }
}
