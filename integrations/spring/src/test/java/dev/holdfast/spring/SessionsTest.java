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
import dev.holdfast.Items;
import dev.holdfast.passwords.Passwords;
import dev.holdfast.testing.Processes;
import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.springframework.security.authentication.TestingAuthenticationToken;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.context.SecurityContextImpl;
import org.springframework.security.web.authentication.preauth.PreAuthenticatedAuthenticationToken;
import org.springframework.security.web.authentication.switchuser.SwitchUserGrantedAuthority;
import org.springframework.session.Session;

class SessionsTest extends WithNode {
  private HoldfastSessionRepository sessions;

  @BeforeEach
  void open() {
    sessions = repository("guests", false);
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
    assertEquals(Optional.empty(), holdfast.accounts().get("guests"));
  }

  @Test
  void noLateSaveBringsASessionBack() {
    List<Consumer<String>> logouts =
        List.of(sessions::deleteById, id -> sessions.logOutEverywhere("ada"));
    List<Consumer<Session>> edits =
        List.of(
            late -> late.setAttribute("late", true),
            late -> late.setLastAccessedTime(Instant.now().plusSeconds(600)),
            late -> late.removeAttribute(SPRING_SECURITY_CONTEXT_KEY),
            Session::changeSessionId);
    for (var logout : logouts) {
      for (var edit : edits) {
        HoldfastSession late = loggedIn("ada");
        logout.accept(late.getId());
        logout.accept(late.getId());
        edit.accept(late);
        sessions.save(late);
        sessions.save(late);
        assertNull(sessions.findById(late.getId()));
        assertEquals(List.of(), items("ada"));
      }
    }
  }

  /** Only the first save happens, as if an outage had followed it. */
  @Test
  void aLoginThatAResetOvertakesGetsNoSession() {
    Authentication slow = logIn("ada", PASSWORD);
    holdfast.credentials().setPassword("ada", Passwords.hash("newer"));
    sessions.logOutEverywhere("ada");
    for (boolean changesId : List.of(true, false)) {
      HoldfastSession session = sessions.createSession();
      sessions.save(session);
      if (changesId) {
        session.changeSessionId();
      }
      save(session, slow);
      assertNull(sessions.findById(session.getId()));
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
  void undoingAMergeEndsTheSessionsOfTheSurvivor() throws Exception {
    holdfast.accounts().create("heir", draft -> {});
    command("account merge heir ada");
    // Another way to log in, such as a mailed link, leaves no password to check.
    List<HoldfastSession> during = Stream.generate(sessions::createSession).limit(3).toList();
    during.forEach(session -> save(session, new PreAuthenticatedAuthenticationToken("heir", "")));
    storeAsRelease040(during.get(1));
    holdfast.accounts().update("heir", draft -> draft.displayName("Heir"));
    HoldfastSession late = sessions.findById(during.get(2).getId());

    command("account unmerge ada");
    holdfast.accounts().update("heir", draft -> draft.displayName("Heiress"));
    late.changeSessionId();
    sessions.save(late);
    for (Session session : List.of(during.get(0), during.get(1), late)) {
      assertNull(sessions.findById(session.getId()));
    }
    assertEquals(List.of(), items("heir"));

    for (boolean isOld : List.of(true, false)) {
      HoldfastSession after = sessions.createSession();
      save(after, new PreAuthenticatedAuthenticationToken("heir", ""));
      if (isOld) {
        storeAsRelease040(after);
      }
      assertNotNull(sessions.findById(after.getId()));
    }
  }

  @Test
  void aSessionOutlastsOtherChangesAndChecksEachOnce() throws Exception {
    String id = loggedIn("ada").getId();
    holdfast.accounts().create("bob", draft -> {});
    command("account merge ada bob");
    sessions.save(sessions.findById(id));
    assertFalse(sessions.findById(id).isChanged());
  }

  @Test
  void aSessionSurvivesOnlyALockoutAndOnlyIfAllowed() {
    var lenient = repository("guests", true);
    List<String> ids = Stream.generate(() -> loggedIn("ada").getId()).limit(3).toList();
    holdfast.accounts().restrict("ada", "login_failures");
    assertNotNull(lenient.findById(ids.get(0)));
    assertNull(sessions.findById(ids.get(0)));
    holdfast.accounts().restrict("ada", "fraud");
    assertNull(lenient.findById(ids.get(1)));
    holdfast.accounts().unrestrict("ada", "fraud");
    holdfast.accounts().delete("ada");
    assertNull(lenient.findById(ids.get(2)));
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
    session.setLastAccessedTime(session.getLastAccessedTime().plusSeconds(2));
    sessions.save(session);
    assertTrue(expiry().isAfter(first.expireTime().orElseThrow()));
    assertTrue(
        sessions.findById(session.getId()).getLastAccessedTime().isAfter(first.updateTime()));
    session.setMaxInactiveInterval(Duration.ofSeconds(-1));
    sessions.save(session);
    assertTrue(expiry().isAfter(Instant.now().plus(Duration.ofDays(3_000))));
    session.setMaxInactiveInterval(Duration.ofSeconds(1));
    sessions.save(session);
    Processes.await("the expiry", () -> sessions.findById(session.getId()) == null);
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
  void noBarredAccountPassesForAGuest() throws Exception {
    String early = of("bob").getId();
    HoldfastSession signUp = of("bob");
    person("bob", BCRYPT);
    sessions.save(signUp);
    assertNotNull(sessions.findById(signUp.getId()));
    String viaKeycloak = of("f:holdfast:bob").getId();
    holdfast.accounts().restrict("bob", "fraud");
    List.of(early, signUp.getId(), viaKeycloak).forEach(id -> assertNull(sessions.findById(id)));
    command("account purge bob --reason asked");
    assertNull(sessions.findById(of("bob").getId()));
    assertTrue(sessions.findByPrincipalName("bob").isEmpty());
  }

  @Test
  void bothClicksOfADoubleClickLogIn() {
    HoldfastSession form = sessions.createSession();
    form.setAttribute("cart", "tea");
    sessions.save(form);
    for (HoldfastSession click : List.of(sessions.findById(form.getId()), form)) {
      click.changeSessionId();
      save(click, logIn("ada", PASSWORD));
      assertEquals("tea", sessions.findById(click.getId()).getAttribute("cart"));
    }
  }

  @Test
  void aSwitchedSessionEndsWithEitherPerson() {
    holdfast.accounts().create("bob", draft -> {});
    Authentication ada = logIn("ada", PASSWORD);
    var source = new SwitchUserGrantedAuthority("ROLE_PREVIOUS_ADMINISTRATOR", ada);
    var asBob = new TestingAuthenticationToken("bob", "", List.of(source));
    List<Consumer<HoldfastSession>> ends =
        List.of(
            session -> sessions.logOutEverywhere("bob"),
            session -> sessions.logOutEverywhere("ada"),
            late -> {
              sessions.logOutEverywhere("ada");
              save(late, ada);
            },
            session -> holdfast.accounts().restrict("ada", "fraud"));
    for (var end : ends) {
      HoldfastSession session = sessions.createSession();
      List.of(ada, asBob, ada, asBob).forEach(login -> save(session, login));
      assertNotNull(sessions.findById(session.getId()));
      assertTrue(sessions.findByPrincipalName("ada").isEmpty());
      end.accept(session);
      assertNull(sessions.findById(session.getId()));
    }
  }

  @Test
  void anIntervalOfZeroEndsASession() {
    for (HoldfastSession session : List.of(of("ada"), of("admin"), sessions.createSession())) {
      session.setMaxInactiveInterval(Duration.ZERO);
      sessions.save(session);
      assertNull(sessions.findById(session.getId()));
    }
  }

  @Test
  void anUnreadableItemIsNoSession() {
    holdfast.items("sessions").put("ada", HoldfastSessionRepository.keyOf("id"), "{}");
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

  @Test
  void guestsShareAnAccountUntilTheirCollectionIsDeclared() throws Exception {
    command("collection set old --unique-keys true");
    assertThrows(
        IllegalStateException.class,
        () -> repository("old", "ada", false).save(sessions.createSession()));
    sessions = repository("old", "guests", false);
    var otherProcess = repository("old", "guests", false);
    HoldfastSession visitor = sessions.createSession();
    visitor.setAttribute("cart", "tea");
    sessions.save(visitor);
    storeAsRelease040(visitor);
    HoldfastSession admin = of("admin");
    assertEquals("guests", otherProcess.findById(admin.getId()).stored().owner());

    command(GUESTS.replace("sessions", "old"));
    assertEquals("-", otherProcess.findById(of("admin").getId()).stored().owner());
    assertEquals(2, sessions.findByPrincipalName("admin").size());
    save(sessions.findById(visitor.getId()), logIn("ada", PASSWORD));
    admin.setAttribute("moved", true);
    sessions.save(admin);

    command("account purge guests --reason unused");
    assertEquals("ada", sessions.findById(visitor.getId()).stored().owner());
    assertEquals(2, sessions.findByPrincipalName("admin").size());
  }

  @Test
  void guestsGoOnGettingSessionsIfTheirCollectionIsDropped() throws Exception {
    var otherProcess = repository("guests", false);
    assertNotNull(otherProcess.findById(of("admin").getId()));
    command("collection drop sessions_guests");
    assertEquals("guests", otherProcess.findById(of("admin").getId()).stored().owner());
  }

  @Test
  void aBanReachesAPrincipalThatIsNamedByAnIdentifier() throws Exception {
    holdfast.accounts().update("ada", draft -> draft.username("countess"));
    holdfast.accounts().create("namesake", draft -> draft.username("root"));
    holdfast.accounts().delete("namesake");
    assertNotNull(sessions.findById(of("root").getId()));
    List<String> names = List.of("ADA@example.com", "countess");
    List<String> ids = names.stream().map(name -> of(name).getId()).toList();
    names.forEach(name -> assertEquals(1, sessions.findByPrincipalName(name).size()));
    holdfast.accounts().restrict("ada", "fraud");
    ids.forEach(id -> assertNull(sessions.findById(id)));
    command("account purge ada --reason asked");
    names.forEach(name -> assertNull(sessions.findById(of(name).getId())));
  }

  private HoldfastSessionRepository repository(String guests, boolean surviveLockout) {
    return repository("sessions", guests, surviveLockout);
  }

  private HoldfastSessionRepository repository(String name, String guests, boolean surviveLockout) {
    var properties = new HoldfastProperties.Sessions(true, name, guests, surviveLockout, List.of());
    return new HoldfastSessionRepository(
        new SessionOwners(holdfast, properties, null, "root"::equals),
        Duration.ofHours(1),
        getClass().getClassLoader());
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

  /** Cuts off the block with the revision. */
  private void storeAsRelease040(HoldfastSession session) {
    Items stored = sessions.items().ofAccounts();
    String key = session.stored().key();
    byte[] data = stored.lookup(key).orElseThrow().item().data();
    stored.replace(Items.ANY_ACCOUNT, key, Arrays.copyOf(data, data.length - 10));
  }

  private List<Item> items(String id) {
    return sessions.items().of(id).list(id, "").toList();
  }

  private Instant expiry() {
    return items("ada").get(0).expireTime().orElseThrow();
  }
}
