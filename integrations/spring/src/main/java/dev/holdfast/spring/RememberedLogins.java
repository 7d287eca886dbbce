package dev.holdfast.spring;

import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.security.authentication.RememberMeAuthenticationToken;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.GrantedAuthority;
import org.springframework.security.core.authority.AuthorityUtils;
import org.springframework.security.core.context.SecurityContextImpl;
import org.springframework.security.crypto.keygen.Base64StringKeyGenerator;
import org.springframework.security.crypto.keygen.StringKeyGenerator;
import org.springframework.security.web.authentication.switchuser.SwitchUserGrantedAuthority;
import org.springframework.session.Session;
import org.springframework.session.security.web.authentication.SpringSessionRememberMeServices;

/**
 * Makes a remembered session as weak as plain Spring's "remember me" once its browser has closed or
 * been idle. A request without the {@link FreshCookie} sees a {@code RememberMeAuthenticationToken}
 * without factors, so {@code fullyAuthenticated()} asks for a new login.
 *
 * <p>This happens where sessions are read and saved, so it holds in every filter chain.
 */
record RememberedLogins(FreshCookie cookie, List<HoldfastConfigurer> chains) {
  private static final StringKeyGenerator KEYS = new Base64StringKeyGenerator();

  /** With this attribute of the request, a new cookie of the session outlasts the browser. */
  private static final String LASTING = SpringSessionRememberMeServices.REMEMBER_ME_LOGIN_ATTR;

  /** The accounts that the request's session remembered when it was read. */
  private static final class Read {
    final Set<String> accountIds = ConcurrentHashMap.newKeySet();
  }

  void afterRead(HoldfastSession session) {
    SessionLogins.contextsOf(session)
        .forEach(
            (name, context) -> {
              Authentication login = context.getAuthentication();
              if (SessionLogins.originOf(login).getPrincipal() instanceof HoldfastUser person
                  && isRemembered(person, session)) {
                read().add(person.getUsername());
                if (!isFresh(person)) {
                  session.show(name, new SecurityContextImpl(weak(login)));
                }
              }
            });
  }

  /** A person stays remembered across a new ID of the session, and across their own next login. */
  void beforeSave(Session session) {
    CurrentRequest current = CurrentRequest.get();
    if (current.request == null) {
      return;
    }
    boolean isAsked = current.request.getAttribute(LASTING) != null;
    for (HoldfastUser person : SessionLogins.peopleOf(session).toList()) {
      if (isAsked || read().contains(person.getUsername())) {
        current.request.setAttribute(LASTING, true);
        if ("".equals(person.cookieKey)) {
          person.cookieKey = KEYS.generateKey();
          cookie.send(person.cookieKey, current.request, current.response);
        }
      }
    }
  }

  private boolean isRemembered(HoldfastUser person, Session session) {
    // Only its timeout shows that release 0.6.0 has remembered a login.
    return person.cookieKey == null
        ? chains.stream().anyMatch(chain -> chain.remembersFor(session.getMaxInactiveInterval()))
        : !person.cookieKey.isEmpty();
  }

  private boolean isFresh(HoldfastUser person) {
    CurrentRequest current = CurrentRequest.get();
    return person.cookieKey != null
        && current.request != null
        && cookie.slide(person.cookieKey, current.request, current.response);
  }

  /** Keeps only the account's authorities, and the way back from a switch of users. */
  private static Authentication weak(Authentication login) {
    Set<String> ofAccount =
        SessionLogins.userOf(login)
            .map(user -> AuthorityUtils.authorityListToSet(user.getAuthorities()))
            .orElseGet(() -> AuthorityUtils.authorityListToSet(login.getAuthorities()));
    List<GrantedAuthority> kept = new ArrayList<>();
    for (GrantedAuthority one : login.getAuthorities()) {
      if (one instanceof SwitchUserGrantedAuthority switched) {
        kept.add(new SwitchUserGrantedAuthority(one.getAuthority(), weak(switched.getSource())));
      } else if (ofAccount.contains(one.getAuthority())) {
        kept.add(one);
      }
    }
    var weak = new RememberMeAuthenticationToken(HoldfastUser.KEY, login.getPrincipal(), kept);
    weak.setDetails(login.getDetails());
    return weak;
  }

  private static Set<String> read() {
    return CurrentRequest.get().part(Read.class, Read::new).accountIds;
  }
}
