package dev.holdfast.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.Factor;
import dev.holdfast.Holdfast;
import dev.holdfast.Items;
import dev.holdfast.junit.TestNode;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.security.authentication.TestingAuthenticationToken;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.context.SecurityContextImpl;
import org.springframework.session.Session;

/** The repository of {@link HoldfastLogins} under requests that overlap. */
class StoredLoginsTest extends WithNode {
  private HoldfastSessions sessions;

  @BeforeEach
  void open() {
    sessions = repository(holdfast);
  }

  @ParameterizedTest
  @ValueSource(
      strings = {
        "",
        "end-sessions ada",
        "restrict ada fraud",
        "delete ada",
        "purge ada --reason asked",
        "merge bob ada"
      })
  void noLateSaveBringsASessionBack(String end) throws Exception {
    person("bob", BCRYPT);
    Authentication ada = account("ada");
    List<Consumer<Session>> edits =
        List.of(
            late -> late.setAttribute("late", true),
            late -> late.setLastAccessedTime(Instant.now().plusSeconds(600)),
            late -> late.removeAttribute(CONTEXT),
            Session::changeSessionId);
    List<HoldfastSession> all =
        edits.stream().map(edit -> save(sessions.createSession(), ada)).toList();
    if (end.isEmpty()) {
      all.forEach(session -> sessions.deleteById(session.getId()));
    } else {
      command("account " + end);
      assertNull(sessions.findById(save(sessions.createSession(), ada).getId()));
    }
    for (HoldfastSession late : all) {
      edits.get(all.indexOf(late)).accept(late);
      sessions.save(late);
      assertNull(sessions.findById(late.getId()));
    }
    assertEquals(Map.of(), sessions.findByPrincipalName("ada"));
  }

  @Test
  void concurrentRequestsKeepEachOthersChangesAndBothClicksLogIn() {
    HoldfastSession form = sessions.createSession();
    sessions.save(form);
    for (HoldfastSession click : List.of(sessions.findById(form.getId()), form)) {
      click.changeSessionId();
      assertNotNull(sessions.findById(save(click, account("ada")).getId()));
    }
    var copies = Stream.generate(() -> sessions.findById(form.getId())).limit(8).toList();
    copies.forEach(copy -> copy.setAttribute("a" + copies.indexOf(copy), true));
    atOnce(copies, sessions::save);
    assertEquals(9, sessions.findById(form.getId()).getAttributeNames().size());
  }

  @Test
  void onlyANewLoginTakesASessionFromItsAccount() {
    var staff = new TestingAuthenticationToken("boss", "");
    HoldfastSession replaced = save(save(sessions.createSession(), account("ada")), staff);
    HoldfastSession left = save(sessions.createSession(), account("ada"));
    left.changeSessionId();
    save(left, staff);
    holdfast.accounts().restrict("ada", "fraud");
    assertNull(sessions.findById(replaced.getId()));
    String handle = sessions.findByPrincipalName("boss").keySet().iterator().next();
    assertNotNull(sessions.findById(left.getId()));
    sessions.deleteById(handle);
    assertNull(sessions.findById(left.getId()));
  }

  @Test
  void theNextPersonIsRememberedOnlyOnRequest() {
    person("bob", BCRYPT);
    HoldfastSession session = sessions.createSession();
    for (Authentication next :
        List.of(account("bob"), new TestingAuthenticationToken("boss", ""))) {
      session.changeSessionId();
      session.setMaxInactiveInterval(Duration.ofDays(30));
      save(session, account("ada"));
      assertEquals(
          Duration.ofDays(30), sessions.findById(session.getId()).getMaxInactiveInterval());
      session.changeSessionId();
      save(session, next);
      assertEquals(
          Duration.ofHours(1), sessions.findById(session.getId()).getMaxInactiveInterval());
    }
  }

  @Test
  void aNewSecondFactorStopsALoginButNoSession() {
    HoldfastSession earlier = save(sessions.createSession(), logIn("ada", PASSWORD));
    Authentication overtaken = logIn("ada", PASSWORD);
    holdfast.credentials().add("ada", new Factor.Totp(new byte[20]));
    assertNull(sessions.findById(save(sessions.createSession(), overtaken).getId()));
    // Spring's migrateSession copies a login like this.
    Authentication copied = SessionLogins.of(sessions.findById(earlier.getId())).orElseThrow();
    assertNotNull(sessions.findById(save(sessions.createSession(), copied).getId()));
  }

  @Test
  void aBanReachesAnAccountInAGuestsItem() {
    HoldfastSession session = save(sessions.createSession(), account("ada"));
    byte[] stored =
        holdfast.items("sessions").take(session.stored().key()).orElseThrow().item().data();
    holdfast.items("sessions_guests").put("-", session.stored().key(), stored);
    holdfast.accounts().restrict("ada", "fraud");
    assertNull(sessions.findById(session.getId()));
  }

  @Test
  void anotherClusterWithTheSameItemsHasTheCartsButNoLoginsOfStaff() throws Exception {
    HoldfastSession cart = sessions.createSession();
    sessions.save(cart);
    var staff = save(sessions.createSession(), new TestingAuthenticationToken("boss", ""));
    assertNotNull(sessions.findById(staff.getId()));
    Items guests = holdfast.items("sessions_guests");
    try (TestNode restored = new TestNode();
        Holdfast client = restored.settings().connect()) {
      prepare(client, restored);
      for (HoldfastSession session : List.of(cart, staff)) {
        String key = session.stored().key();
        client.items("sessions_guests").put("-", key, guests.get("-", key).orElseThrow().data());
      }
      HoldfastSessions later = repository(client);
      assertNotNull(later.findById(cart.getId()));
      assertNull(later.findById(staff.getId()));
    }
  }

  @Test
  void anUnchangedSessionSlidesAndKeepsItsEtag() throws Exception {
    HoldfastSession session = save(sessions.createSession(), account("ada"));
    var before = holdfast.sessions("sessions").check(session.getId()).orElseThrow().item();
    Thread.sleep(20);
    HoldfastSession later = sessions.findById(session.getId());
    later.setLastAccessedTime(Instant.now().plusSeconds(600));
    sessions.save(later);
    var after = holdfast.sessions("sessions").check(session.getId()).orElseThrow().item();
    assertEquals(before.etag(), after.etag());
    assertTrue(after.expireTime().orElseThrow().isAfter(before.expireTime().orElseThrow()));
  }

  @Test
  void aLoginEvictsTheOldestAndObeysTheAbsoluteTimeout() throws Exception {
    HoldfastSession oldest = save(sessions.createSession(), account("ada"));
    command("collection set sessions --items-max 2 --evict-oldest true --absolute-timeout 12h");
    // This write adds the session to the list for evictions. It keeps its ID and its start.
    String id = holdfast.sessions("sessions").list("ada").get(0).id();
    oldest.changeSessionId();
    sessions.save(oldest);
    assertEquals(id, holdfast.sessions("sessions").list("ada").get(0).id());
    HoldfastSession remembered = sessions.createSession();
    remembered.setMaxInactiveInterval(Duration.ofDays(30));
    save(remembered, account("ada"));
    save(sessions.createSession(), account("ada"));
    assertNull(sessions.findById(oldest.getId()));
    var listed = holdfast.sessions("sessions").list("ada").get(0);
    assertEquals(Duration.ofHours(12), Duration.between(listed.startTime(), listed.expireTime()));
  }

  private Authentication account(String id) {
    String stamp = holdfast.logins().findById(id).orElseThrow().sessionStamp();
    return new TestingAuthenticationToken(new HoldfastUser(id, "", List.of(), stamp), "");
  }

  private HoldfastSession save(HoldfastSession session, Authentication login) {
    session.setAttribute(CONTEXT, new SecurityContextImpl(login));
    sessions.save(session);
    return session;
  }
}
