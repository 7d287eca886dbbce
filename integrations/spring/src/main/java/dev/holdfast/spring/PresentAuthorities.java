package dev.holdfast.spring;

import dev.holdfast.v1.Account;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.GrantedAuthority;
import org.springframework.security.core.authority.AuthorityUtils;

/**
 * Gives logins the authorities that their accounts have now. A principal has those of its account
 * alone, so it tells them from the factors and from what the application has added to the login.
 */
record PresentAuthorities(AccountAuthorities bean) {
  /** Stands in if the application has no such bean. */
  static final AccountAuthorities EVERYBODY =
      account -> AuthorityUtils.createAuthorityList("ROLE_USER");

  private static final class OfRequest {
    final Map<String, List<GrantedAuthority>> byId = new ConcurrentHashMap<>();
  }

  boolean dependOnAccount() {
    return bean != EVERYBODY;
  }

  /**
   * One answer for the whole request. Spring Security 7 can copy the session's authorities to a new
   * login. A role that its principal lacked would then look like the application's own, and stay.
   */
  List<GrantedAuthority> of(Account account) {
    var known = CurrentRequest.get().part(OfRequest.class, OfRequest::new).byId;
    return known.computeIfAbsent(account.getAccountId(), id -> List.copyOf(bean.of(account)));
  }

  /**
   * The login with its account's present authorities. Empty if it cannot go on: its class is
   * unknown and a role is gone, or the person who has switched users has lost a role.
   *
   * @param accounts those of the login and of its origin, by their IDs
   */
  Optional<Authentication> renew(Authentication login, Map<String, Account> accounts) {
    Authentication origin = SessionLogins.originOf(login);
    if (origin != login && hasLostOne(origin, accounts)) {
      return Optional.empty();
    }
    if (!(login.getPrincipal() instanceof HoldfastUser old)) {
      return Optional.of(login);
    }
    HoldfastUser next = old.with(of(accounts.get(old.getUsername())));
    if (List.copyOf(next.getAuthorities()).equals(List.copyOf(old.getAuthorities()))) {
      return Optional.of(login);
    }
    Set<String> before = names(old.getAuthorities());
    Set<String> held = names(login.getAuthorities());
    List<GrantedAuthority> all = new ArrayList<>(next.getAuthorities());
    // The application may withhold roles from a login. In a switch, that may concern any new one.
    all.removeIf(
        one ->
            !held.contains(one.getAuthority())
                && (origin != login || before.contains(one.getAuthority())));
    before.addAll(names(all));
    login.getAuthorities().stream()
        .filter(one -> !before.contains(one.getAuthority()))
        .forEach(all::add);
    return next.loginLike(login, all)
        .or(() -> hasLostOne(login, accounts) ? Optional.empty() : Optional.of(login));
  }

  private boolean hasLostOne(Authentication login, Map<String, Account> accounts) {
    return login.getPrincipal() instanceof HoldfastUser user
        && !names(of(accounts.get(user.getUsername()))).containsAll(names(user.getAuthorities()));
  }

  private static Set<String> names(Collection<? extends GrantedAuthority> authorities) {
    return AuthorityUtils.authorityListToSet(authorities);
  }
}
