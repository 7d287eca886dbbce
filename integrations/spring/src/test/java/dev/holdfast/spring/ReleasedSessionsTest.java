package dev.holdfast.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.springframework.security.web.context.HttpSessionSecurityContextRepository.SPRING_SECURITY_CONTEXT_KEY;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.springframework.security.core.authority.AuthorityUtils;
import org.springframework.security.core.context.SecurityContext;
import org.springframework.security.core.context.SecurityContextImpl;
import org.springframework.security.web.csrf.CsrfToken;
import org.springframework.security.web.csrf.DefaultCsrfToken;
import org.springframework.session.MapSession;
import org.springframework.session.Session;

/** The sessions that releases have stored. With HOLDFAST_RELEASE, this first adds a sample. */
class ReleasedSessionsTest extends WithNode {
  private static final Path RELEASES = Path.of("../../tests/released");
  private static final String FILE = "spring.session";

  private final SessionCodec codec = new SessionCodec(List.of(), getClass().getClassLoader());

  @Test
  void theyAreFoundAndRead() throws IOException {
    String newRelease = System.getenv("HOLDFAST_RELEASE");
    if (newRelease != null) {
      Files.write(RELEASES.resolve(newRelease).resolve(FILE), codec.encode(afterLogin(), 0));
    }
    assertEquals(
        "a56145270ce6b3bebd1dd012b73948677dd618d496488bc608a3cb43ce3547dd", SessionKeys.of("id"));
    List<Path> samples;
    try (var folders = Files.list(RELEASES)) {
      samples = folders.map(folder -> folder.resolve(FILE)).filter(Files::exists).toList();
    }
    assertFalse(samples.isEmpty());
    for (Path sample : samples) {
      Session session = codec.decode("id", Files.readAllBytes(sample)).values();
      var login =
          session.<SecurityContext>getAttribute(SPRING_SECURITY_CONTEXT_KEY).getAuthentication();
      assertTrue(login.isAuthenticated());
      var user = (HoldfastUser) login.getPrincipal();
      assertEquals(List.of("ada", "ada"), List.of(user.getUsername(), user.getDisplayName()));
      assertEquals(Set.of("ROLE_USER"), AuthorityUtils.authorityListToSet(user.getAuthorities()));
      assertEquals("token", session.<CsrfToken>getAttribute("csrf").getToken());
      assertEquals(List.of("tea"), session.getAttribute("cart"));
      assertEquals(Duration.ofHours(1), session.getMaxInactiveInterval());
    }
  }

  private Session afterLogin() {
    Session session = new MapSession();
    session.setMaxInactiveInterval(Duration.ofHours(1));
    session.setAttribute(
        SPRING_SECURITY_CONTEXT_KEY, new SecurityContextImpl(logIn("ada", PASSWORD)));
    session.setAttribute("csrf", new DefaultCsrfToken("X-CSRF-TOKEN", "_csrf", "token"));
    session.setAttribute("cart", List.of("tea"));
    return session;
  }
}
