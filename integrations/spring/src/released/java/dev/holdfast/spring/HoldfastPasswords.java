package dev.holdfast.spring;

import static org.springframework.security.web.context.HttpSessionSecurityContextRepository.SPRING_SECURITY_CONTEXT_KEY;

import dev.holdfast.v1.Account;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpSession;
import java.util.Optional;
import org.springframework.security.access.AccessDeniedException;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.context.SecurityContext;

/** Lets people change their own passwords. */
public final class HoldfastPasswords {
  private final PasswordLogins logins;
  private final SessionOwners owners;

  HoldfastPasswords(PasswordLogins logins, SessionOwners owners) {
    this.owners = owners;
    this.logins = logins;
  }

  /**
   * Replaces the password of the request's principal. The request's session goes on. The other
   * sessions of the account end. An application with its own copy of the hash must replace that
   * too.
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
    String name = request.getUserPrincipal().getName();
    Authentication login = request.getUserPrincipal() instanceof Authentication one ? one : null;
    String id =
        Optional.ofNullable(login)
            .flatMap(SessionLogins::userOf)
            .or(() -> Optional.ofNullable(RequestLogins.get().proved.get(name)))
            .map(HoldfastUser::getUsername)
            .or(() -> owners.named(name, login).map(Account::getAccountId))
            .or(() -> RecordedLogin.accountIn(session, name))
            .orElseThrow(() -> new AccessDeniedException("the principal has no account"));
    String version = PasswordVersions.of(logins.change(id, oldPassword, newPassword));
    RequestLogins.get()
        .proved
        .computeIfPresent(name, (same, user) -> PasswordVersions.withVersion(user, version));
    if (session != null) {
      RecordedLogin.renew(session, id, version);
    }
    if (session != null
        && session.getAttribute(SPRING_SECURITY_CONTEXT_KEY) instanceof SecurityContext context
        && context.getAuthentication().getPrincipal() instanceof HoldfastUser user
        && user.getUsername().equals(id)) {
      user.passwordVersion = version;
      session.setAttribute(SPRING_SECURITY_CONTEXT_KEY, context);
    }
  }
}
