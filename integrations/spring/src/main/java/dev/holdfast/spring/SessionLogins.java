package dev.holdfast.spring;

import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.stream.Stream;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.GrantedAuthority;
import org.springframework.security.core.context.SecurityContext;
import org.springframework.security.web.authentication.switchuser.SwitchUserGrantedAuthority;
import org.springframework.security.web.context.HttpSessionSecurityContextRepository;
import org.springframework.session.PrincipalNameIndexResolver;
import org.springframework.session.Session;

/** Who is logged in to a session. */
final class SessionLogins {
  private static final PrincipalNameIndexResolver<Session> NAMES =
      new PrincipalNameIndexResolver<>();

  private SessionLogins() {}

  static Optional<Authentication> of(Session session) {
    String name = HttpSessionSecurityContextRepository.SPRING_SECURITY_CONTEXT_KEY;
    return session.getAttribute(name) instanceof SecurityContext context
        ? Optional.ofNullable(context.getAuthentication())
        : Optional.empty();
  }

  /** Those with a login, by their attributes. A filter chain may use a name of its own. */
  static Map<String, SecurityContext> contextsOf(Session session) {
    Map<String, SecurityContext> all = new TreeMap<>();
    for (String name : session.getAttributeNames()) {
      if (session.getAttribute(name) instanceof SecurityContext context
          && context.getAuthentication() != null) {
        all.put(name, context);
      }
    }
    return all;
  }

  static Stream<Authentication> allOf(Session session) {
    return contextsOf(session).values().stream().map(SecurityContext::getAuthentication);
  }

  /** The accounts that have logged in, without those to which somebody has switched. */
  static Stream<HoldfastUser> peopleOf(Session session) {
    return allOf(session).flatMap(login -> userOf(originOf(login)).stream());
  }

  static Optional<String> nameOf(Session session) {
    return Optional.ofNullable(NAMES.resolveIndexValueFor(session));
  }

  static Optional<HoldfastUser> userOf(Authentication login) {
    return login.getPrincipal() instanceof HoldfastUser user ? Optional.of(user) : Optional.empty();
  }

  /** The login of the person who has switched users, or else this one. */
  static Authentication originOf(Authentication login) {
    for (GrantedAuthority one : login.getAuthorities()) {
      if (one instanceof SwitchUserGrantedAuthority switched) {
        return originOf(switched.getSource());
      }
    }
    return login;
  }
}
