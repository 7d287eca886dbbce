package dev.holdfast.spring;

import jakarta.servlet.http.HttpSession;
import java.util.List;
import java.util.Optional;
import org.springframework.session.Session;

/**
 * The account of a session whose principal is no {@link HoldfastUser}, as it was at the login. The
 * session has it as a list of texts, which release 0.5.0 can read.
 *
 * @param principal tells this login from a later one in the same session
 */
record RecordedLogin(String principal, String accountId, String passwordVersion, Source source) {
  private static final String ATTRIBUTE = "dev.holdfast.spring.ACCOUNT";

  /** What leads to the account. */
  enum Source {
    /** The principal's name. */
    NAME,
    /** Its issuer and subject. */
    ISSUER,
    /** Only the password or the cookie of the login. */
    PROOF
  }

  static Optional<RecordedLogin> in(Session session) {
    return Optional.ofNullable(session.<List<String>>getAttribute(ATTRIBUTE))
        .map(
            all ->
                new RecordedLogin(all.get(0), all.get(1), all.get(2), Source.valueOf(all.get(3))))
        .filter(login -> principalOf(session).equals(Optional.of(login.principal)));
  }

  /** Two issuers may have the same subject. */
  static Optional<String> principalOf(Session session) {
    String issuer =
        SessionLogins.of(session).flatMap(ExternalName::of).map(ExternalName::issuer).orElse("");
    return SessionLogins.nameOf(session).map(name -> issuer + " " + name);
  }

  static void removeFrom(Session session) {
    session.removeAttribute(ATTRIBUTE);
  }

  /** The account of the principal with this name. The session may be null. */
  static Optional<String> accountIn(HttpSession session, String name) {
    return session != null
            && session.getAttribute(ATTRIBUTE) instanceof List<?> all
            && all.get(0).equals(" " + name)
        ? Optional.of((String) all.get(1))
        : Optional.empty();
  }

  /** The person has set a new password in this session. */
  static void renew(HttpSession session, String accountId, String passwordVersion) {
    if (session.getAttribute(ATTRIBUTE) instanceof List<?> all && all.get(1).equals(accountId)) {
      session.setAttribute(ATTRIBUTE, List.of(all.get(0), accountId, passwordVersion, all.get(3)));
    }
  }

  void storeIn(Session session) {
    if (!in(session).equals(Optional.of(this))) {
      session.setAttribute(
          ATTRIBUTE, List.of(principal, accountId, passwordVersion, source.name()));
    }
  }
}
