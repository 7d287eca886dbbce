package dev.holdfast.spring;

import static dev.holdfast.spring.HoldfastSessionRepository.REMEMBERED;
import static org.springframework.security.web.context.HttpSessionSecurityContextRepository.SPRING_SECURITY_CONTEXT_KEY;

import jakarta.servlet.http.Cookie;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.lang.System.Logger.Level;
import java.lang.reflect.Method;
import java.net.HttpCookie;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.function.Supplier;
import org.springframework.beans.DirectFieldAccessor;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.authority.AuthorityUtils;
import org.springframework.security.core.context.SecurityContextImpl;
import org.springframework.security.core.userdetails.UserDetails;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.core.userdetails.UsernameNotFoundException;
import org.springframework.security.web.authentication.RememberMeServices;
import org.springframework.security.web.authentication.rememberme.AbstractRememberMeServices;
import org.springframework.security.web.authentication.rememberme.InvalidCookieException;
import org.springframework.security.web.authentication.rememberme.PersistentTokenBasedRememberMeServices;
import org.springframework.security.web.authentication.rememberme.PersistentTokenRepository;
import org.springframework.util.ReflectionUtils;
import org.springframework.web.util.WebUtils;

/**
 * Stores a hidden session, a grant, for each separate cookie for "remember me". The cookie logs in
 * only while its grant lasts. So whatever ends an account's sessions also ends its cookies.
 *
 * @param sessions gives null if the application keeps its sessions elsewhere
 */
record CheckedCookies(
    RememberMeServices original,
    String name,
    Supplier<HoldfastSessionRepository> sessions,
    Supplier<SessionOwners> owners)
    implements RememberMeServices {
  private static final System.Logger LOG = System.getLogger(CheckedCookies.class.getName());

  static Object ifNeeded(
      Object services,
      Supplier<HoldfastSessionRepository> sessions,
      Supplier<SessionOwners> owners) {
    if (!(services instanceof AbstractRememberMeServices original)) {
      return services;
    }
    Method getter = ReflectionUtils.findMethod(AbstractRememberMeServices.class, "getCookieName");
    ReflectionUtils.makeAccessible(getter);
    String name = (String) ReflectionUtils.invokeMethod(getter, original);
    return new CheckedCookies(original, name, sessions, owners);
  }

  @Override
  public void loginSuccess(
      HttpServletRequest request, HttpServletResponse response, Authentication login) {
    if (isAsked(request) && !isKnown(login)) {
      LOG.log(
          Level.WARNING,
          "a login is not remembered, because the UserDetailsService of \"remember me\" lacks"
              + " the principal's name, or gives it further authorities");
      return;
    }
    List<String> before = List.copyOf(response.getHeaders("Set-Cookie"));
    original.loginSuccess(request, response, login);
    newCookie(response, before)
        .filter(cookie -> sessions.get() != null)
        .ifPresent(cookie -> save(grantFor(login), cookie));
  }

  @Override
  public Authentication autoLogin(HttpServletRequest request, HttpServletResponse response) {
    Cookie sent = WebUtils.getCookie(request, name);
    if (sent == null || sessions.get() == null) {
      return original.autoLogin(request, response);
    }
    // This comes first, so that an outage does not use up a persistent token.
    HoldfastSession grant = sessions.get().findById(REMEMBERED + sent.getValue());
    // Spring would replace this token, and take its next use for a theft.
    if (grant == null && isLatestOfSeries(sent.getValue())) {
      original.loginFail(request, response);
      return null;
    }
    // Spring must see any other cookie without a grant, to detect a theft.
    Authentication login = original.autoLogin(request, response);
    if (login == null) {
      return null;
    }
    if (grant == null) {
      original.loginFail(request, response);
      return null;
    }
    newCookie(response, List.of())
        .ifPresentOrElse(next -> save(grant, next), () -> sessions.get().save(grant));
    RequestLogins.get().grantId.set(grant.getId());
    SessionLogins.of(grant)
        .flatMap(SessionLogins::userOf)
        .ifPresent(user -> RequestLogins.get().proved.put(login.getName(), user));
    return login;
  }

  @Override
  public void loginFail(HttpServletRequest request, HttpServletResponse response) {
    original.loginFail(request, response);
  }

  private boolean isAsked(HttpServletRequest request) {
    Method asks =
        ReflectionUtils.findMethod(
            original.getClass(), "rememberMeRequested", HttpServletRequest.class, String.class);
    ReflectionUtils.makeAccessible(asks);
    String parameter = ((AbstractRememberMeServices) original).getParameter();
    return (Boolean) ReflectionUtils.invokeMethod(asks, original, request, parameter);
  }

  /** Spring takes the only service bean for the cookie, which may be that of the operators. */
  private boolean isKnown(Authentication login) {
    var granted = new HashSet<>(AuthorityUtils.authorityListToSet(login.getAuthorities()));
    // A mapper may have changed those of the login.
    if (login.getPrincipal() instanceof UserDetails user) {
      granted.addAll(AuthorityUtils.authorityListToSet(user.getAuthorities()));
    }
    var users = (UserDetailsService) OwnChecks.usersOf(original);
    try {
      var remembered = users.loadUserByUsername(login.getName()).getAuthorities();
      return granted.containsAll(AuthorityUtils.authorityListToSet(remembered));
    } catch (UsernameNotFoundException unknown) {
      return false;
    }
  }

  private boolean isLatestOfSeries(String cookie) {
    if (!(original instanceof PersistentTokenBasedRememberMeServices)) {
      return false;
    }
    Object tokens = new DirectFieldAccessor(original).getPropertyValue("tokenRepository");
    Method decode = ReflectionUtils.findMethod(original.getClass(), "decodeCookie", String.class);
    ReflectionUtils.makeAccessible(decode);
    try {
      var parts = (String[]) ReflectionUtils.invokeMethod(decode, original, cookie);
      var latest =
          parts.length == 2 && tokens instanceof PersistentTokenRepository repository
              ? repository.getTokenForSeries(parts[0])
              : null;
      return latest != null && latest.getTokenValue().equals(parts[1]);
    } catch (InvalidCookieException unreadable) {
      return false;
    }
  }

  /** A {@link HoldfastUser} makes the grant end when the account's password changes. */
  private HoldfastSession grantFor(Authentication login) {
    Object principal =
        login.getPrincipal() instanceof HoldfastUser user
            ? user
            : CurrentRequest.get()
                .call(() -> owners.get().atLogin(login.getName(), login))
                .<Object>map(user -> user)
                .orElse(login.getName());
    HoldfastSession grant = sessions.get().createSession();
    grant.setAttribute(
        SPRING_SECURITY_CONTEXT_KEY,
        new SecurityContextImpl(
            UsernamePasswordAuthenticationToken.unauthenticated(principal, null)));
    return grant;
  }

  private void save(HoldfastSession grant, HttpCookie cookie) {
    long age = cookie.getMaxAge() > 0 ? cookie.getMaxAge() : AbstractRememberMeServices.TWO_WEEKS_S;
    grant.setId(REMEMBERED + cookie.getValue());
    grant.setMaxInactiveInterval(Duration.ofSeconds(age));
    sessions.get().save(grant);
  }

  private Optional<HttpCookie> newCookie(HttpServletResponse response, List<String> before) {
    return response.getHeaders("Set-Cookie").stream()
        .filter(header -> header.startsWith(name + "=") && !before.contains(header))
        .reduce((earlier, later) -> later)
        .map(header -> HttpCookie.parse(header).get(0))
        .filter(cookie -> !cookie.getValue().isEmpty());
  }
}
