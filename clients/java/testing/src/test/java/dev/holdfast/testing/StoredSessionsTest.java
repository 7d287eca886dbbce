package dev.holdfast.testing;

import static dev.holdfast.testing.OneNodeTest.assertReason;
import static dev.holdfast.v1.CodePurpose.CODE_PURPOSE_SET_PASSWORD;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.Accounts;
import dev.holdfast.BegunSession;
import dev.holdfast.CheckedSession;
import dev.holdfast.Code;
import dev.holdfast.Credentials;
import dev.holdfast.Factor;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Items;
import dev.holdfast.ListedSession;
import dev.holdfast.LoginRecord;
import dev.holdfast.NewSession;
import dev.holdfast.Proof;
import dev.holdfast.RefreshedSession;
import dev.holdfast.Sessions;
import dev.holdfast.junit.HoldfastExtension;
import dev.holdfast.junit.TestNode;
import dev.holdfast.v1.AccountState;
import dev.holdfast.v1.Collection;
import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;

/** Sessions that the store ends. */
class StoredSessionsTest {
  @RegisterExtension
  static final HoldfastExtension REALMS = new HoldfastExtension().withSessions("web", "app");

  private static final String OLD = "$2b$12$" + "e".repeat(53);
  private static final String NEW = "$2b$12$" + "u".repeat(53);
  private static final Duration DAY = Duration.ofDays(1);

  /** All libraries test this pair: the SHA-256 of "abc", from FIPS 180. */
  private static final String TOKEN = "abc";

  private static final String KEY =
      "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

  private Holdfast holdfast;
  private Credentials credentials;
  private Sessions web;
  private Sessions app;

  @BeforeEach
  void signUp(Holdfast client) {
    holdfast = client;
    credentials = client.credentials();
    web = client.sessions("web");
    app = client.sessions("app");
    client
        .accounts()
        .create(
            "ada", draft -> draft.email("ada@example.com").displayName("Ada").set("plan", "free"));
    credentials.add("ada", "first", new Factor.Password(OLD));
  }

  private LoginRecord ada() {
    return holdfast.logins().findById("ada").orElseThrow();
  }

  private static LoginRecord withoutStamp(LoginRecord login) {
    return new LoginRecord(
        login.accountId(),
        login.state(),
        List.of(),
        null,
        false,
        null,
        List.copyOf(login.credentials()),
        login.activity(),
        null);
  }

  private String logIn(Sessions sessions) {
    LoginRecord login = ada();
    return sessions
        .begin(login, Proof.password(login.password().orElseThrow()), "1")
        .token()
        .text();
  }

  @Test
  void aSessionBeginsIsExtendedAndEnds() {
    BegunSession begun = web.expiringAfter(Duration.ofMinutes(5)).begin(ada(), "google", "[1]");
    String token = begun.token().text();
    assertTrue(token.matches("[\\w-]{43}"));
    assertNotEquals(token, logIn(web));
    CheckedSession session = web.check(token).orElseThrow();
    assertEquals(List.of("ada", "[1]"), List.of(session.accountId(), session.item().json()));
    assertNull(session.account());
    assertEquals(Optional.of(begun.login().sessionExpireTime()), session.item().expireTime());
    assertTrue(begun.login().sessionExpireTime().isBefore(Instant.now().plusSeconds(1800)));
    assertFalse((begun + " " + session + session.item().toMap()).contains(token));
    assertEquals(Optional.empty(), app.check(token));

    assertTrue(web.extend(token, DAY));
    session = web.withAccount("display_name").check(token).orElseThrow();
    assertEquals("[1]", session.item().json());
    assertEquals("Ada", session.account().getDisplayName());
    assertEquals(0, session.account().getAttributesCount());
    assertFalse(session.toString().contains("Ada"));
    assertTrue(session.item().expireTime().orElseThrow().isAfter(Instant.now().plusSeconds(7200)));
    assertTrue(web.extend(token, DAY, new byte[] {-1}));
    session = web.withAccount().check(token).orElseThrow();
    assertArrayEquals(new byte[] {-1}, session.item().data());
    assertEquals(1, session.account().getAttributesCount());

    web.end(token);
    web.end(token);
    assertFalse(web.extend(token, DAY, "2"));
    assertEquals(Optional.empty(), web.check(token));
  }

  @Test
  void eachStepIsOneCallAlsoWithoutBlocking(TestNode node) {
    List<String> methods = new CopyOnWriteArrayList<>();
    var settings = node.settings().realm(holdfast.realmName().substring("realms/".length()));
    try (Holdfast counted = settings.onAttempt(one -> methods.add(one.method())).connect()) {
      Sessions sessions = counted.sessions("web");
      LoginRecord copy = withoutStamp(ada());
      assertThrows(IllegalArgumentException.class, () -> sessions.begin(copy, "google", "1"));
      String token = sessions.beginAsync(ada(), "google", new byte[] {-1}).join().token().text();
      assertTrue(sessions.withAccount().checkAsync(token).join().isPresent());
      assertTrue(sessions.extendAsync(token, DAY).join());
      sessions.endAsync(token).join();
      sessions.endEverywhereAsync("ada").join();
    }
    assertEquals(
        List.of("CompleteLogin", "LookupItem", "UpdateItem", "DeleteItem", "EndSessions"),
        methods.stream().map(one -> one.replaceFirst(".*/", "")).toList());
  }

  @Test
  void devicesAreListedRotatedAndEnded() {
    List<String> tokens = List.of(logIn(web), logIn(web), logIn(web));
    String other = logIn(app);
    List<String> ids = web.list("ada").stream().map(ListedSession::id).toList();
    String rotated = web.rotate(tokens.get(0), "[2]").orElseThrow().text();
    CheckedSession session = web.check(rotated).orElseThrow();
    assertEquals(List.of(ids.get(0), "[2]"), List.of(session.id(), session.item().json()));
    assertEquals(Optional.empty(), web.rotateAsync(tokens.get(0)).join());
    assertTrue(web.endById("ada", ids.get(0)));
    assertFalse(web.endById("ada", ids.get(0)) || web.endById("ada", null));
    assertFalse(web.endOthers(rotated));
    assertEquals(2, web.list("ada").size());
    assertTrue(web.endOthersAsync(tokens.get(1)).join());
    assertEquals(List.of(ids.get(1)), web.list("ada").stream().map(ListedSession::id).toList());
    assertEquals(Optional.empty(), app.check(other));
    assertTrue(holdfast.items("web").rules().getSessions());
  }

  @Test
  void aSaveKeepsTheExpiry() {
    String token = logIn(web);
    var end = web.check(token).orElseThrow().item().expireTime();
    assertTrue(web.expiringAfter(DAY).save(token, "[2]"));
    var saved = web.check(token).orElseThrow().item();
    assertEquals(List.of("[2]", end), List.of(saved.json(), saved.expireTime()));
    web.end(token);
    assertFalse(web.saveAsync(token, new byte[] {3}).join());
  }

  @Test
  void theReuseOfAnEarlierTokenEndsItsSession() throws InterruptedException {
    holdfast.items("web").withSessionStamp(ada().sessionStamp()).put("ada", KEY, "1");
    RefreshedSession second = web.withAccount("display_name").refresh(TOKEN).orElseThrow();
    assertEquals("ada", second.session().accountId());
    assertEquals("Ada", second.session().account().getDisplayName());
    String stolen = second.token().text();
    String third = web.refreshAsync(stolen).join().orElseThrow().token().text();
    assertTrue(stolen.startsWith(KEY + ".") && third.matches(KEY + "\\.[\\w-]{43}"));
    String first = logIn(web);
    String rotated = web.rotate(first).orElseThrow().text();
    // Two tabs may race.
    assertEquals(Optional.empty(), web.refresh(stolen));
    assertTrue(web.check(third).isPresent());

    Thread.sleep(10_500);
    assertReason("SESSION_TOKEN_REUSED", () -> web.refresh(stolen));
    assertEquals(Optional.empty(), web.refresh(third));
    try (var warnings = new Warnings()) {
      assertEquals(Optional.empty(), web.rotate(first));
      assertTrue(warnings.contain("SESSION_TOKEN_REUSED"));
    }
    assertEquals(Optional.empty(), web.check(rotated));
  }

  @Test
  void unlinkingAndEnrollingKeepOnlyTheOwnSession() {
    holdfast.accounts().update("ada", draft -> draft.external("town", "7"));
    String own = logIn(web);
    String ended = logIn(app);
    holdfast.identifiers().requiring(web, own).unlink("ada", "town", "7");
    assertTrue(web.check(own).isPresent() && app.check(ended).isEmpty());
    assertReason(
        "ITEM_NOT_FOUND",
        () -> holdfast.identifiers().requiring(app, ended).remove("ada", "ada@example.com"));
    String other = logIn(app);
    credentials.endingSessions().requiring(web, own).add("ada", new Factor.Totp(new byte[20]));
    assertTrue(web.check(own).isPresent() && app.check(other).isEmpty());
  }

  @Test
  void aSlidingCheckSeldomWrites(TestNode node) throws InterruptedException {
    List<String> methods = new CopyOnWriteArrayList<>();
    var settings = node.settings().realm(holdfast.realmName().substring("realms/".length()));
    try (Holdfast counted = settings.onAttempt(one -> methods.add(one.method())).connect()) {
      Sessions sliding = counted.sessions("web").sliding();
      assertTrue(sliding.check(logIn(web)).isPresent());
      BegunSession begun = web.expiringAfter(Duration.ofSeconds(20)).begin(ada(), "google", "1");
      Thread.sleep(2_200);
      Instant end = sliding.check(begun.token().text()).orElseThrow().item().expireTime().get();
      assertTrue(end.isAfter(begun.login().sessionExpireTime().plusSeconds(2)));
    }
    assertEquals(
        List.of("LookupItem", "LookupItem", "SlideSession"),
        methods.stream().map(one -> one.replaceFirst(".*/", "")).toList());
  }

  @Test
  void aCheckIgnoresTheConsistencyOfItsClient() {
    // A node refuses this staleness, so a check that passed it on would fail.
    Holdfast stale = holdfast.withStaleness(Duration.ofSeconds(-1));
    assertThrows(HoldfastException.Invalid.class, () -> stale.items("web").lookup(KEY));
    assertTrue(stale.sessions("web").check(logIn(web)).isPresent());
  }

  @Test
  void anyCookieIsNoSession() {
    String stolenKey = web.check(logIn(web)).orElseThrow().item().key();
    for (String cookie :
        Arrays.asList(null, "", "a/b", "\0", "\ud800", "x".repeat(5_000_000), stolenKey)) {
      assertEquals(Optional.empty(), web.check(cookie));
      assertFalse(web.extend(cookie, DAY) || web.save(cookie, "2"));
      assertEquals(Optional.empty(), web.refresh(cookie));
      web.end(cookie);
    }
  }

  @Test
  void theStoreEndsSessionsForGood() {
    Accounts accounts = holdfast.accounts();
    assertEndedBy(() -> web.endEverywhere("ada"));
    assertEndedBy(() -> credentials.setPassword("ada", NEW));
    assertEndedBy(
        () -> accounts.restrict("ada", "fraud"), () -> accounts.unrestrict("ada", "fraud"));
    assertEndedBy(() -> accounts.delete("ada"), () -> accounts.undelete("ada"));
  }

  private void assertEndedBy(Runnable... steps) {
    LoginRecord before = ada();
    String first = logIn(web);
    String second = logIn(app);
    for (Runnable step : steps) {
      step.run();
      assertEquals(Optional.empty(), web.check(first).or(() -> app.check(second)));
      assertFalse(web.extend(first, DAY));
      app.end(second);
    }
    assertReason("SESSION_STAMP_OUTDATED", () -> web.begin(before, "google", "1"));
  }

  @Test
  void aLockoutLeavesTheSessionValid() {
    String token = logIn(web);
    holdfast.accounts().restrict("ada", "login_failures");
    assertEquals(
        AccountState.ACCOUNT_STATE_SUSPENDED, web.check(token).orElseThrow().accountState());
    assertTrue(web.extend(token, DAY));
  }

  @Test
  void onlyAValidSessionChangesCredentialsIfItIsRequired() {
    String id = ada().password().orElseThrow().id();
    String ended = logIn(web);
    web.endEverywhere("ada");
    holdfast.accounts().create("bob", account -> account.email("bob@example.com"));
    // This one passes the library's own check, so only the node can refuse it.
    var bob = holdfast.logins().find("bob@example.com").orElseThrow();
    for (String token : List.of(ended, web.begin(bob, "google", "1").token().text())) {
      Credentials thief = credentials.requiring(web, token);
      assertReason("ITEM_NOT_FOUND", () -> thief.setPassword("ada", NEW));
      assertReason("ITEM_NOT_FOUND", () -> thief.add("ada", Factor.RecoveryCodes.of(List.of(NEW))));
      assertReason("ITEM_NOT_FOUND", () -> thief.rename("ada", id, "mine"));
      assertReason("ITEM_NOT_FOUND", () -> thief.revoke("ada", id));
    }
    String own = logIn(web);
    credentials.requiring(web, own).revoke("ada", id);
    String other = web.begin(ada(), "google", "1").token().text();
    credentials.requiring(web, own).setPassword("ada", NEW);
    assertTrue(web.check(own).isPresent() && web.check(other).isEmpty());
  }

  @Test
  void otherCollectionsFailClosed() {
    var plain = Collection.newBuilder().setUniqueKeys(true).build();
    var kept = Collection.newBuilder().setSessions(true);
    kept.getDefaultTtlBuilder().setSeconds(3600);
    Realms.configure(
        holdfast,
        rules ->
            rules
                .putCollections("plain", plain)
                .putCollections("web", kept.build())
                .putCollections("app", kept.build()));
    holdfast.items("plain").put("ada", KEY, "1");
    var error =
        assertThrows(HoldfastException.class, () -> holdfast.sessions("plain").check(TOKEN));
    assertTrue(error.getMessage().contains("plain is not declared with --sessions"));
    error = assertThrows(HoldfastException.class, () -> holdfast.sessions("plain").list("ada"));
    assertTrue(error.getMessage().contains("plain is not declared with --sessions"));
  }

  @Test
  void putsAndLoginsPassTheStamp() {
    assertReason("SESSION_STAMP_MISSING", () -> holdfast.items("web").put("ada", KEY, "1"));
    Items stamped = holdfast.items("web").withSessionStamp(ada().sessionStamp()).expiringAfter(DAY);
    stamped.ifAbsent().put("ada", KEY, "1");
    holdfast.logins().complete("ada", "google", NewSession.of(stamped, "second", "2"));
    holdfast
        .transaction()
        .put(stamped, "ada", "third", "3")
        .touch(stamped, "ada", KEY, DAY)
        .commit();
    assertEquals(3, stamped.list("ada", "").count());
    assertTrue(web.check(TOKEN).isPresent());
  }

  @Test
  void aChangeOfCredentialsKeepsOneSession() {
    String codesId = credentials.add("ada", Factor.RecoveryCodes.of(List.of(OLD)));
    LoginRecord login = ada();
    var old = login.password().orElseThrow();
    Proof code = Proof.recoveryCode(login.recoveryCodes().orElseThrow(), 0);
    String own = web.withPassword(old).begin(login, code, "1").token().text();
    assertNotNull(ada().password().orElseThrow().lastUseTime());
    Credentials keeping = credentials.keeping(web, own);
    for (Runnable change :
        List.<Runnable>of(
            () -> keeping.replace("ada", old, new Factor.Password(NEW)),
            () -> keeping.setPassword("ada", OLD),
            () -> keeping.revoke("ada", codesId))) {
      String other = logIn(web);
      change.run();
      assertTrue(web.check(own).isPresent());
      assertEquals(Optional.empty(), web.check(other));
    }
  }

  @Test
  void aRehashEndsNothing() {
    String token = logIn(web);
    Code code = holdfast.codes().create("ada", CODE_PURPOSE_SET_PASSWORD, "ada@example.com");
    LoginRecord before = ada();
    credentials.rehash(before, NEW);
    var now = ada().password().orElseThrow();
    assertEquals(List.of(NEW, "first"), List.of(now.factor().hash().text(), now.displayName()));
    assertNotNull(now.lastUseTime());
    assertEquals(before.password().orElseThrow().lastUseTime(), now.lastUseTime());
    assertTrue(web.check(token).isPresent());
    assertReason("ETAG_MISMATCH", () -> credentials.rehash(before, OLD));
    holdfast.codes().redeem("ada", CODE_PURPOSE_SET_PASSWORD, code.value().text(), OLD);
  }
}
