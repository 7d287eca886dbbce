package dev.holdfast.spring;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.springframework.security.web.context.HttpSessionSecurityContextRepository.SPRING_SECURITY_CONTEXT_KEY;

import dev.holdfast.HoldfastException;
import dev.holdfast.Item;
import dev.holdfast.Sessions;
import dev.holdfast.passwords.Passwords;
import dev.holdfast.testing.Processes;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.function.BiConsumer;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.springframework.security.authentication.TestingAuthenticationToken;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.context.SecurityContextImpl;
import org.springframework.security.web.authentication.switchuser.SwitchUserGrantedAuthority;
import org.springframework.session.Session;

class SessionsTest extends WithNode {
  private HoldfastSessions sessions;

  @BeforeEach
  void open() {
    sessions = repository(holdfast);
  }

  @Test
  void aLoginMovesAnAnonymousSessionToTheAccount() {
    for (boolean changesId : List.of(true, false)) {
      HoldfastSession session = sessions.createSession();
      session.setAttribute("cart", List.of("tea"));
      sessions.save(session);
      String first = session.getId();
      assertEquals(1, items("-").size());
      HoldfastSession late = sessions.findById(first);
      if (changesId) {
        session.changeSessionId();
      }
      save(session, logIn("ada", PASSWORD));
      late.setAttribute("late", true);
      sessions.save(late);
      assertEquals(changesId, sessions.findById(first) == null);
      assertEquals(List.of("tea"), sessions.findById(session.getId()).getAttribute("cart"));
      assertEquals(List.of(), items("-"));
      for (Item item : items("ada")) {
        String stored = item.key() + new String(item.data(), UTF_8);
        assertFalse(Stream.of(session.getId(), PASSWORD, "$argon2").anyMatch(stored::contains));
      }
    }
    assertEquals(2, items("ada").size());
  }

  @Test
  void aLoginThatAResetOvertakesGetsNoSession() {
    Authentication slow = logIn("ada", PASSWORD);
    holdfast.credentials().setPassword("ada", Passwords.hash("newer"));
    for (boolean changesId : List.of(true, false)) {
      HoldfastSession session = sessions.createSession();
      sessions.save(session);
      if (changesId) {
        session.changeSessionId();
      }
      String visitor = session.stored().key();
      save(session, slow);
      // The visitor's session stays as it was.
      assertNull(sessions.findById(SessionKeys.HANDLE + visitor).getAttribute(CONTEXT));
      assertEquals(changesId, sessions.findById(session.getId()) == null);
      assertEquals(List.of(), items("ada"));
    }
  }

  @Test
  void aSessionEndsWithItsPassword() {
    // The first login replaces the imported hash.
    List<String> ids = List.of(loggedIn("ada").getId(), loggedIn("ada").getId());
    ids.forEach(id -> assertNotNull(sessions.findById(id)));
    holdfast.credentials().setPassword("ada", Passwords.hash(PASSWORD));
    ids.forEach(id -> assertNull(sessions.findById(id)));
    String later = loggedIn("ada").getId();
    holdfast.credentials().revoke("ada", holdfast.credentials().list("ada").get(0).id());
    assertNull(sessions.findById(later));
  }

  @Test
  void aSessionEndsWithItsAccount() throws Exception {
    String bystander = loggedIn("ada").getId();
    for (String event :
        List.of("restrict %s fraud", "delete %s", "purge %s --reason asked", "merge ada %s")) {
      String id = event.split(" ")[0];
      person(id, BCRYPT);
      HoldfastSession late = loggedIn(id);
      command("account " + event.formatted(id));
      late.setAttribute("late", true);
      sessions.save(late);
      assertTrue(sessions.findByPrincipalName(id).isEmpty(), event);
      assertNull(sessions.findById(late.getId()), event);
      assertEquals(Optional.empty(), holdfast.items("sessions").lookup(late.stored().key()));
    }
    assertNotNull(sessions.findById(bystander));
  }

  @Test
  void concurrentRequestsKeepEachOthersChanges() {
    HoldfastSession first = loggedIn("ada");
    first.setAttribute("removed", true);
    sessions.save(first);
    var copies = Stream.generate(() -> sessions.findById(first.getId())).limit(8).toList();
    first.removeAttribute("removed");
    first.setMaxInactiveInterval(Duration.ofDays(1));
    sessions.save(first);
    copies.forEach(copy -> copy.setAttribute("a" + copies.indexOf(copy), true));
    atOnce(copies, sessions::save);
    Session merged = sessions.findById(first.getId());
    assertNull(merged.getAttribute("removed"));
    assertEquals(9, merged.getAttributeNames().size());
    assertEquals(Duration.ofDays(1), merged.getMaxInactiveInterval());
  }

  @Test
  void useExtendsASessionWithFewWritesAndAnIdleOneExpires() throws Exception {
    HoldfastSession session = loggedIn("ada");
    Item first = items("ada").get(0);
    session.setLastAccessedTime(session.getLastAccessedTime().plusSeconds(59));
    sessions.save(session);
    assertEquals(first, items("ada").get(0));
    Processes.await("a later time", () -> Instant.now().isAfter(first.updateTime().plusMillis(50)));
    session = sessions.findById(session.getId());
    session.setLastAccessedTime(session.getLastAccessedTime().plusSeconds(61));
    sessions.save(session);
    assertTrue(expiry().isAfter(first.expireTime().orElseThrow()));
    assertTrue(
        sessions.findById(session.getId()).getLastAccessedTime().isAfter(first.updateTime()));
    session.setMaxInactiveInterval(Duration.ofSeconds(-1));
    sessions.save(session);
    assertTrue(expiry().isAfter(Instant.now().plus(Duration.ofDays(3_000))));
    session.setMaxInactiveInterval(Duration.ofSeconds(1));
    sessions.save(session);
    String id = session.getId();
    Processes.await("the expiry", () -> sessions.findById(id) == null);
  }

  @Test
  void anyPrincipalHasSessionsThatCanBeListed() {
    for (String name : List.of("ada", "f:holdfast:ada", "admin", "guests", "-", "a/b c@d")) {
      String id = of(name).getId();
      var listed = sessions.findByPrincipalName(name);
      assertEquals(1, listed.size(), name);
      String handle = listed.keySet().iterator().next();
      HoldfastSession found = sessions.findById(handle);
      found.setAttribute("seen", true);
      sessions.save(found);
      assertEquals(true, sessions.findById(id).getAttribute("seen"));
      sessions.deleteById(handle);
      assertNull(sessions.findById(id));
      assertTrue(sessions.findByPrincipalName(name).isEmpty());
    }
  }

  @Test
  void aSwitchedSessionEndsWithEitherPerson() {
    person("bob", BCRYPT);
    Sessions store = holdfast.sessions("sessions");
    List<BiConsumer<HoldfastSession, Authentication>> ends =
        List.of(
            (session, ada) -> store.endEverywhere("bob"),
            (session, ada) -> store.endEverywhere("ada"),
            (late, ada) -> {
              store.endEverywhere("ada");
              save(late, ada);
            },
            (session, ada) -> holdfast.accounts().restrict("ada", "fraud"));
    for (var end : ends) {
      Authentication ada = logIn("ada", PASSWORD);
      var source = new SwitchUserGrantedAuthority("ROLE_PREVIOUS_ADMINISTRATOR", ada);
      Object bob = logIn("bob", PASSWORD).getPrincipal();
      var asBob = new TestingAuthenticationToken(bob, "", List.of(source));
      HoldfastSession session = sessions.createSession();
      List.of(ada, asBob, ada, asBob).forEach(login -> save(session, login));
      assertNotNull(sessions.findById(session.getId()));
      assertTrue(sessions.findByPrincipalName("ada").isEmpty());
      end.accept(session, ada);
      assertNull(sessions.findById(session.getId()));
    }
  }

  @Test
  void anIntervalOfZeroEndsASession() {
    var all = List.of(loggedIn("ada"), of("admin"), sessions.createSession());
    for (HoldfastSession session : all) {
      session.setMaxInactiveInterval(Duration.ZERO);
      sessions.save(session);
      assertNull(sessions.findById(session.getId()));
    }
  }

  @Test
  void anUnreadableItemIsNoSession() {
    holdfast.items("sessions_guests").put("-", SessionKeys.of("id"), "{}");
    assertNull(sessions.findById("id"));
  }

  @Test
  void whatCannotBeStoredIsAnError() {
    HoldfastSession large = loggedIn("ada");
    large.setAttribute("large", new byte[70_000]);
    assertThrows(HoldfastException.Invalid.class, () -> sessions.save(large));
  }

  @Test
  void noLateSaveBringsAGuestBack() {
    for (boolean changesId : List.of(true, false)) {
      HoldfastSession late = of("admin");
      sessions.deleteById(late.getId());
      late.setAttribute("late", true);
      if (changesId) {
        late.changeSessionId();
      }
      sessions.save(late);
      assertNull(sessions.findById(late.getId()));
    }
  }

  private HoldfastSession of(String principal) {
    HoldfastSession session = sessions.createSession();
    save(session, new TestingAuthenticationToken(principal, ""));
    return session;
  }

  private HoldfastSession loggedIn(String id) {
    HoldfastSession session = sessions.createSession();
    save(session, logIn(id, PASSWORD));
    return Objects.requireNonNull(sessions.findById(session.getId()));
  }

  private void save(HoldfastSession session, Authentication login) {
    session.setAttribute(SPRING_SECURITY_CONTEXT_KEY, new SecurityContextImpl(login));
    sessions.save(session);
  }

  private List<Item> items(String id) {
    return holdfast.items(id.equals("-") ? "sessions_guests" : "sessions").list(id, "").toList();
  }

  private Instant expiry() {
    return items("ada").get(0).expireTime().orElseThrow();
  }
}
