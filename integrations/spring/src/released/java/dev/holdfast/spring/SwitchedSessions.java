package dev.holdfast.spring;

import static dev.holdfast.spring.HoldfastSessionRepository.REMEMBERED;
import static org.springframework.security.web.context.HttpSessionSecurityContextRepository.SPRING_SECURITY_CONTEXT_KEY;

import java.util.Optional;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.context.SecurityContext;
import org.springframework.security.core.context.SecurityContextImpl;
import org.springframework.security.web.authentication.switchuser.SwitchUserGrantedAuthority;
import org.springframework.session.Session;

/**
 * Ties a session of Spring's {@code SwitchUserFilter} to the administrator who has switched.
 *
 * <p>The session belongs to the target. The administrator gets a hidden session, a grant, as for
 * {@link CheckedCookies}. So whatever ends the sessions of either person ends this one.
 */
record SwitchedSessions(HoldfastSessionRepository sessions) {
  private static final String GRANT = "dev.holdfast.spring.SWITCH_GRANT";

  boolean hasLostGrant(Session session) {
    return administratorOf(session).isPresent()
        && !(session.getAttribute(GRANT) instanceof String id && sessions.findById(id) != null);
  }

  /** Creates or extends the grant before a write. Returns the ID of an earlier grant, or null. */
  String prepare(Session session) {
    String id = session.getAttribute(GRANT);
    Authentication administrator = administratorOf(session).orElse(null);
    if (administrator == null) {
      session.removeAttribute(GRANT);
      return id;
    }
    HoldfastSession grant = id == null ? sessions.createSession() : sessions.findById(id);
    if (id == null) {
      grant.setId(REMEMBERED + grant.getId());
      session.setAttribute(GRANT, grant.getId());
    }
    if (grant != null) {
      grant.setAttribute(SPRING_SECURITY_CONTEXT_KEY, new SecurityContextImpl(administrator));
      grant.setMaxInactiveInterval(session.getMaxInactiveInterval());
      sessions.save(grant);
    }
    return id;
  }

  private static Optional<Authentication> administratorOf(Session session) {
    return session.getAttribute(SPRING_SECURITY_CONTEXT_KEY) instanceof SecurityContext context
            && context.getAuthentication() != null
        ? context.getAuthentication().getAuthorities().stream()
            .filter(SwitchUserGrantedAuthority.class::isInstance)
            .map(one -> ((SwitchUserGrantedAuthority) one).getSource())
            .findFirst()
        : Optional.empty();
  }
}
