package dev.holdfast.spring;

import java.util.Objects;
import java.util.Optional;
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

  /** Also those that a filter chain keeps under a name of its own. */
  static Stream<Authentication> allOf(Session session) {
    return session.getAttributeNames().stream()
        .sorted()
        .<Object>map(session::getAttribute)
        .filter(SecurityContext.class::isInstance)
        .map(context -> ((SecurityContext) context).getAuthentication())
        .filter(Objects::nonNull);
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
