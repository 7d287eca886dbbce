package dev.holdfast.spring;

import dev.holdfast.HoldfastException;
import java.util.function.Predicate;
import java.util.function.Supplier;
import org.springframework.security.authentication.AuthenticationManager;
import org.springframework.security.authentication.AuthenticationManagerResolver;
import org.springframework.security.authentication.DisabledException;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.userdetails.UserDetails;

/** Refuses a restricted or deleted account that something other than the starter has admitted. */
record Bans(
    Supplier<PasswordLogins> logins, Supplier<SessionOwners> owners, Predicate<String> isInMemory) {
  /** Stands in the place of an object of the application. */
  interface Wrapper {
    Object original();
  }

  record CheckedResolver<C>(AuthenticationManagerResolver<C> original, Bans bans)
      implements AuthenticationManagerResolver<C>, Wrapper {
    @Override
    public AuthenticationManager resolve(C request) {
      return bans.around(original.resolve(request));
    }
  }

  record CheckedManager(AuthenticationManager original, Bans bans)
      implements AuthenticationManager, Wrapper {
    @Override
    public Authentication authenticate(Authentication request) {
      return bans.check(original.authenticate(request));
    }
  }

  /** Spring's managers only pass a request on, to providers that are checked. */
  AuthenticationManager around(AuthenticationManager manager) {
    boolean isOwn =
        manager != null
            && !(manager instanceof CheckedManager)
            && !OwnChecks.targetOf(manager).getClass().getName().startsWith("org.springframework.");
    return isOwn ? new CheckedManager(manager, this) : manager;
  }

  Authentication check(Authentication login) {
    if (login != null && isRefused(login)) {
      throw new DisabledException("User is disabled");
    }
    return login;
  }

  /** A user in memory needs no cluster. */
  private boolean isRefused(Authentication login) {
    if (!isInMemory.test(login.getName())) {
      return CurrentRequest.get().call(() -> isBarred(login));
    }
    try {
      return isBarred(login);
    } catch (HoldfastException failure) {
      if (CurrentRequest.isOutage(failure)) {
        return false;
      }
      throw failure;
    }
  }

  private boolean isBarred(Authentication login) {
    return owners.get().isBarred(login)
        || login.getPrincipal() instanceof UserDetails user
            && logins.get().isMisnamed(user, owners.get());
  }
}
