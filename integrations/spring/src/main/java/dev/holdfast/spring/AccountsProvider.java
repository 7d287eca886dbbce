package dev.holdfast.spring;

import java.util.List;
import java.util.function.BooleanSupplier;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.InternalAuthenticationServiceException;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.core.Authentication;

/**
 * The provider that an application can get. Even in a manager that {@link CheckedProviders} cannot
 * find, it respects the tables that have refused the request.
 */
record AccountsProvider(PasswordLogins logins, BooleanSupplier hasOwnUsers)
    implements AuthenticationProvider {
  @Override
  public boolean supports(Class<?> request) {
    return UsernamePasswordAuthenticationToken.class.isAssignableFrom(request);
  }

  @Override
  public Authentication authenticate(Authentication request) {
    boolean admitsOthers =
        logins.admitsOtherAccounts() || OwnUsersFirst.refusersOf(request).findAny().isEmpty();
    if (admitsOthers && !logins.admitsOtherAccounts() && hasOwnUsers.getAsBoolean()) {
      throw new InternalAuthenticationServiceException(
          "this login would bypass your UserDetailsService: wrap a DaoAuthenticationProvider bean"
              + " instead of the starter's provider, or set holdfast.security.other-accounts");
    }
    return new OwnUsersFirst(logins, List.of(), kind -> admitsOthers).authenticate(request);
  }
}
