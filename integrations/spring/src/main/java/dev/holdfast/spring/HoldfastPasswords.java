package dev.holdfast.spring;

import static org.springframework.security.web.context.HttpSessionSecurityContextRepository.SPRING_SECURITY_CONTEXT_KEY;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpSession;
import org.springframework.security.access.AccessDeniedException;
import org.springframework.security.core.context.SecurityContext;

/** Lets people change their own passwords. */
public final class HoldfastPasswords {
  private final PasswordLogins logins;

  HoldfastPasswords(PasswordLogins logins) {
    this.logins = logins;
  }

  /**
   * Replaces the password of the request's principal, whose name must be the account's ID. The
   * request's session goes on. The other sessions of a {@link HoldfastUser} end.
   *
   * <p>It throws {@code BadCredentialsException} unless the old password would log in, and {@code
   * CompromisedPasswordException} if the new one has leaked.
   */
  public void change(HttpServletRequest request, String oldPassword, String newPassword) {
    if (request.getUserPrincipal() == null) {
      throw new AccessDeniedException("a change of the password needs a login");
    }
    if (newPassword.isEmpty()) {
      throw new IllegalArgumentException("the new password is empty");
    }
    // A read after the change would end the session.
    HttpSession session = request.getSession(false);
    String id = request.getUserPrincipal().getName();
    var stored = logins.change(id, oldPassword, newPassword);
    if (session != null
        && session.getAttribute(SPRING_SECURITY_CONTEXT_KEY) instanceof SecurityContext context
        && context.getAuthentication().getPrincipal() instanceof HoldfastUser user
        && user.getUsername().equals(id)) {
      user.knows(stored);
      session.setAttribute(SPRING_SECURITY_CONTEXT_KEY, context);
    }
  }
}
