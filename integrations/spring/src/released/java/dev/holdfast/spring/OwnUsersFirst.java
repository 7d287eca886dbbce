package dev.holdfast.spring;

import dev.holdfast.LoginRecord;
import dev.holdfast.spring.OwnChecks.Admits;
import java.lang.ref.WeakReference;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.function.Function;
import java.util.stream.Stream;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.BadCredentialsException;
import org.springframework.security.authentication.InternalAuthenticationServiceException;
import org.springframework.security.authentication.ProviderManager;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.GrantedAuthority;
import org.springframework.security.core.context.SecurityContextHolder;
import org.springframework.security.core.userdetails.UserDetails;

/**
 * Keeps the starter's provider from being a way around the application's own users.
 *
 * <p>Spring asks provider after provider until one admits. So if a table of users knows the account
 * under any identifier, this provider leaves the login to that table. A table that knows only the
 * ID may exist just for "remember me". It can refuse and has the authorities, but the principal is
 * a {@link HoldfastUser}.
 *
 * @param tables those of this manager and its parents. Those of a child call {@link #noteRefusal}
 * @param rule that of {@link OwnChecks}, unless the application has asked for accounts here
 * @param later the application's providers that Spring would skip once this one has admitted
 */
record OwnUsersFirst(
    PasswordLogins logins,
    OwnChecks checks,
    List<CheckedDaoProvider> tables,
    Function<Authentication, Admits> rule,
    List<AuthenticationProvider> later)
    implements AuthenticationProvider {
  private record Refusals(WeakReference<Authentication> request, List<CheckedDaoProvider> tables) {}

  private static final ThreadLocal<Refusals> LATEST = new ThreadLocal<>();

  OwnUsersFirst(PasswordLogins logins, OwnChecks checks, List<CheckedDaoProvider> tables) {
    this(logins, checks, tables, checks::admits, List.of());
  }

  /** Several filter chains share one parent manager, and must not get each other's users. */
  static void noteRefusal(CheckedDaoProvider table, Authentication request) {
    var all = Stream.concat(refusersOf(request), Stream.of(table)).distinct().toList();
    LATEST.set(new Refusals(new WeakReference<>(request), all));
  }

  @Override
  public boolean supports(Class<?> request) {
    return UsernamePasswordAuthenticationToken.class.isAssignableFrom(request);
  }

  @Override
  public Authentication authenticate(Authentication request) {
    List<CheckedDaoProvider> all = new ArrayList<>();
    for (var table : Stream.concat(refusersOf(request), tables.stream()).toList()) {
      if (all.stream().noneMatch(table::hasUsersOf)) {
        all.add(table);
      }
    }
    Admits admits = rule.apply(request);
    boolean admitsOthers = admits == Admits.ALL_ACCOUNTS;
    if (all.isEmpty() && admits != Admits.KNOWN_ACCOUNTS) {
      return admitsOthers ? askLater(request, logins.authenticate(request)) : null;
    }
    boolean isOnlyForAccounts = all.isEmpty();
    if (isOnlyForAccounts) {
      all.addAll(checks.onlyTable());
    }
    if (all.isEmpty()) {
      checks.warnOnce("your UserDetailsService");
      return null;
    }
    long startNs = System.nanoTime();
    LoginRecord account =
        admits == Admits.TYPED_NAMES ? null : logins.find(request.getName()).orElse(null);
    if (isOnlyForAccounts && account == null) {
      throw logins.refusal(startNs);
    }
    // Tables share a request, so that a wrong password counts once.
    Map<String, Authentication> requests = new HashMap<>(Map.of(request.getName(), request));
    boolean isRefused = false;
    for (CheckedDaoProvider table : all) {
      Optional<String> name = nameIn(table, request.getName(), account);
      try {
        if (name.isPresent()) {
          return table.authenticate(requests.computeIfAbsent(name.get(), as -> copy(request, as)));
        }
      } catch (BadCredentialsException wrong) {
        isRefused = true;
      }
    }
    if (isRefused) {
      throw logins.refusal(startNs);
    }
    return askLater(request, asAccount(request, account, all, admitsOthers, startNs));
  }

  /** Answers as if they had come first. After a refusal Spring asks them, so each is asked once. */
  private Authentication askLater(Authentication request, Authentication login) {
    if (later.isEmpty()) {
      return login;
    }
    var manager = new ProviderManager(later, refused -> login);
    manager.setEraseCredentialsAfterAuthentication(false);
    return manager.authenticate(request);
  }

  private Authentication asAccount(
      Authentication request,
      LoginRecord account,
      List<CheckedDaoProvider> all,
      boolean admitsOthers,
      long startNs) {
    Map<CheckedDaoProvider, UserDetails> users = new LinkedHashMap<>();
    String id = account == null ? null : account.accountId();
    for (CheckedDaoProvider table : all) {
      Optional.ofNullable(id).flatMap(table::find).ifPresent(user -> users.put(table, user));
    }
    if (users.isEmpty() && !admitsOthers) {
      throw logins.refusal(startNs);
    }
    Authentication login = logins.authenticate(request);
    // The identifier may have moved to an account that no table was asked about.
    if (!login.getName().equals(id)) {
      throw logins.refusal(startNs);
    }
    Authentication first = null;
    for (var found : users.entrySet()) {
      CheckedDaoProvider table = found.getKey();
      UserDetails user = found.getValue();
      if (!PasswordLogins.hasOwnHash(user, account) || table.matches(user, request)) {
        table.checkStatus(user);
        first = first == null ? withAuthoritiesOf(table, user, login) : first;
      } else if (!admitsOthers || !logins.isNameOfAnother(id)) {
        throw logins.refusal(startNs);
      }
    }
    return first == null ? login : first;
  }

  /** What Spring has added stays, such as the authority that names the factor. */
  private static Authentication withAuthoritiesOf(
      CheckedDaoProvider table, UserDetails user, Authentication login) {
    Set<GrantedAuthority> granted = new LinkedHashSet<>(login.getAuthorities());
    granted.removeAll(((UserDetails) login.getPrincipal()).getAuthorities());
    granted.addAll(table.authoritiesOf(user));
    var principal = new HoldfastUser((HoldfastUser) login.getPrincipal(), user.getAuthorities());
    var as = UsernamePasswordAuthenticationToken.authenticated(principal, null, granted);
    as.setDetails(login.getDetails());
    return as;
  }

  private static Optional<String> nameIn(
      CheckedDaoProvider table, String typed, LoginRecord account) {
    if (account == null) {
      return table.find(typed).map(user -> typed);
    }
    Stream<String> identifiers =
        account.account().getIdentifiersList().stream()
            .filter(one -> one.getIssuer().isEmpty())
            .flatMap(one -> Stream.of(one.getValue(), one.getCanonicalValue()));
    try {
      return Stream.concat(Stream.of(typed), identifiers)
          .distinct()
          .filter(name -> !isCurrentAccount(name) && table.find(name).isPresent())
          .findFirst();
    } catch (InternalAuthenticationServiceException failed) {
      // A table of IDs may throw anything when it is asked for an address.
      table.find(account.accountId()).orElseThrow(() -> failed);
      return Optional.empty();
    }
  }

  /** A {@link HoldfastUser} confirms its password with its ID. */
  private static boolean isCurrentAccount(String name) {
    Authentication current = SecurityContextHolder.getContext().getAuthentication();
    return current != null
        && current.getPrincipal() instanceof HoldfastUser
        && current.getName().equals(name);
  }

  private static Authentication copy(Authentication request, String name) {
    var copy = UsernamePasswordAuthenticationToken.unauthenticated(name, request.getCredentials());
    copy.setDetails(request.getDetails());
    return copy;
  }

  static Stream<CheckedDaoProvider> refusersOf(Authentication request) {
    return Stream.ofNullable(LATEST.get())
        .filter(latest -> latest.request().get() == request)
        .flatMap(latest -> latest.tables().stream());
  }
}
