package dev.holdfast.keycloak;

import static dev.holdfast.keycloak.People.PASSWORD;
import static dev.holdfast.keycloak.People.user;
import static dev.holdfast.v1.CodePurpose.CODE_PURPOSE_LOG_IN;
import static dev.holdfast.v1.CodePurpose.CODE_PURPOSE_SET_PASSWORD;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import dev.holdfast.Factor;
import dev.holdfast.HoldfastException;
import dev.holdfast.LoginRecord;
import dev.holdfast.Proof;
import dev.holdfast.Takeover;
import dev.holdfast.passwords.Passwords;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.Callable;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.CleanupMode;
import org.junit.jupiter.api.io.TempDir;

/** Each way into an account against each way to end access, and docs/takeover.md. */
class TakeoverIT {
  private static final Path PAGE = Path.of("../../docs/takeover.md");
  private static final String GOOGLE = "/federated-identity/google";
  private static final String HASH = Passwords.hash(PASSWORD);

  /**
   * "paused" works again once the restriction is lifted. "named" stays, and the command's output
   * says how to end it.
   */
  private static final String TABLE =
      """
      way in: ban, reset, account end-sessions, realm end-sessions, undo, restore, secure
      a library's session: ends, ends, ends, ends, ends, ends, ends
      a Spring session: ends, ends, ends, ends, ends, ends, ends
      a pending login: ends, ends, ends, ends, ends, ends, ends
      a token: paused, stays, named, named, named, named, ends
      Keycloak's browser session: ends, ends, ends, ends, ends, ends, ends
      Keycloak's refresh token: ends, ends, ends, ends, ends, ends, ends
      Keycloak's offline token: ends, ends, ends, ends, ends, ends, ends
      Keycloak's mailed link: ends, ends, ends, ends, ends, ends, ends
      a login code: ends, ends, ends, ends, ends, ends, ends
      an address: paused, stays, stays, stays, ends, stays, ends
      the password: paused, ends, stays, stays, stays, stays, ends
      Keycloak's social link: paused, stays, stays, stays, stays, stays, ends
      Keycloak's own factor: paused, stays, stays, stays, stays, stays, ends
      """;

  /** The first codes of RFC 4226. */
  private static final List<String> COUNTED_CODES = List.of("755224", "287082", "359152", "969429");

  /** Lets the intruder in, and returns the test of whether that access still works. */
  private interface Entry {
    Callable<Boolean> enter(Victim victim) throws Exception;
  }

  /** Returns what its command has printed. */
  private interface Strike {
    String hit(Victim victim) throws Exception;
  }

  private record Way(String name, Entry entry) {}

  /** {@code restriction} is the code that it adds, or null. */
  private record Loss(String name, String restriction, Strike strike) {}

  /** The intruder's {@code address} was added after {@code since}. */
  private record Victim(String id, String address, Instant since) {}

  private static final Way TOKEN = new Way("a token", TakeoverIT::apiToken);

  /** The last one changes how the account logs in, so it must stay last. */
  private static final List<Way> WAYS =
      List.of(
          new Way("a library's session", TakeoverIT::library),
          new Way("a Spring session", TakeoverIT::spring),
          new Way("a pending login", TakeoverIT::pending),
          TOKEN,
          new Way("Keycloak's browser session", TakeoverIT::browser),
          new Way("Keycloak's refresh token", one -> token(one, "")),
          new Way("Keycloak's offline token", one -> token(one, "&scope=offline_access")),
          new Way("Keycloak's mailed link", TakeoverIT::mailedLink),
          new Way("a login code", TakeoverIT::code),
          new Way("an address", TakeoverIT::address),
          new Way("the password", TakeoverIT::password),
          new Way("Keycloak's social link", TakeoverIT::social),
          new Way("Keycloak's own factor", TakeoverIT::ownFactor));

  private static final List<Loss> LOSSES =
      List.of(
          new Loss("ban", "fraud", one -> run("holdfast account restrict %s fraud", one.id)),
          new Loss("reset", null, TakeoverIT::reset),
          new Loss(
              "account end-sessions", null, one -> run("holdfast account end-sessions %s", one.id)),
          new Loss(
              "realm end-sessions",
              null,
              one -> run("holdfast realm end-sessions default --confirm default")),
          new Loss("undo", null, TakeoverIT::undo),
          new Loss("restore", null, one -> TakeoverIT.company.restore()),
          new Loss("secure", "takeover", TakeoverIT::secure));

  @TempDir(cleanup = CleanupMode.ON_SUCCESS)
  static Path directory;

  private static Company company;

  @BeforeAll
  static void start() throws Exception {
    company = new Company(directory);
  }

  @AfterAll
  static void stop() throws Exception {
    if (company != null) {
      company.realm.admin("DELETE", "", "");
      company.close();
    }
  }

  @Test
  void onlySecuringAnAccountEndsEachWayIn() throws Exception {
    Map<Way, List<String>> rows = new LinkedHashMap<>();
    for (Loss loss : LOSSES) {
      column("victim" + LOSSES.indexOf(loss), loss)
          .forEach((way, cell) -> rows.computeIfAbsent(way, any -> new ArrayList<>()).add(cell));
    }
    List<String> seen = new ArrayList<>();
    seen.add(row("way in", LOSSES.stream().map(Loss::name).toList()));
    rows.forEach((way, cells) -> seen.add(row(way.name, cells)));
    assertEquals(TABLE, String.join("", seen));
  }

  @Test
  void theProcedureLeavesOnlyTheOwnerIn() throws Exception {
    Realm realm = company.realm;
    Victim mia = victim("mia", "intruder@example.net");
    Map<Way, Callable<Boolean>> held = enterAll(mia);
    company.holdfast.credentials().add("mia", new Factor.Totp(new byte[20]));
    run("holdfast account identifiers mia --remove email=mia@example.com");
    company.holdfast.accounts().delete("mia");

    for (String step : Files.readString(PAGE).split("\n```")) {
      if (!step.startsWith("sh\n")) {
        continue;
      }
      // The intruder reads the owner's mail for as long as the procedure allows.
      if (step.contains("unrestrict")) {
        Victim robbed = new Victim("mia", "mia@example.com", mia.since);
        assertThrows(HoldfastException.class, () -> mailedCode(robbed));
        realm.reset("mia@example.com");
        assertEquals(Map.of(), realm.keycloak().mailbox.links);
      }
      company.run(
          step.substring("sh\n".length()).replaceAll("--since \\S+", "--since " + mia.since));
    }

    assertEquals(0, realm.admin("GET", realm.path("mia") + "/sessions", "").size());
    assertEquals("refused", realm.grant("mia", PASSWORD));
    assertEquals("info", realm.reset("mia@example.com").newPassword("hers again").page());
    assertEquals("in", realm.form("mia@example.com", "hers again", "").page());
    for (Way way : WAYS) {
      assertFalse(held.get(way).call(), way.name);
    }
  }

  @Test
  void theFirstProofOfAnAddressRemovesAStrangersLink() throws Exception {
    Realm realm = company.realm;
    realm.admin("POST", "/users", user("squatted", "emailVerified", false));
    realm.admin("POST", realm.path("squatted") + GOOGLE, Realm.link("squatter").get(0));
    assertTrue(linkAdmits(realm, "squatter"));
    String id = company.holdfast.accounts().lookup("squatted").orElseThrow().getAccountId();
    assertTrue(mailedCode(new Victim(id, "squatted@example.com", Instant.now())).call());
    assertFalse(linkAdmits(realm, "squatter"));
  }

  /** Like a provider that was down, this one has seen no change. It also ignores stamps. */
  @Test
  void theNextRequestHandlesATakeoverOnce() throws Exception {
    Realm shop = new Realm(Keycloak.shared(), "asleep", "asleep");
    shop.keycloak().cluster.command("realm", "create", "asleep");
    shop.create(List.of());
    var component = shop.keycloak().component("asleep", "login.internal");
    component.withObject("/config").putArray("end_sessions").add("false");
    shop.admin("POST", "/components", component);
    Instant before = Instant.now();
    shop.load(user("first"), user("merged"), user("heir"));
    for (String id : List.of("first", "merged", "heir")) {
      shop.admin("POST", shop.path(id) + GOOGLE, Realm.link("friend-of-" + id).get(0));
      assertEquals("in", shop.social("friend-of-" + id).page());
    }
    JsonNode tokens = shop.tokens("first", PASSWORD + "&scope=offline_access");
    Visit unfinished = shop.form("first", PASSWORD, "&kc_action=UPDATE_PASSWORD");
    secureAndLift(shop, "first", before);
    assertFalse(linkAdmits(shop, "friend-of-first"));
    assertEquals("refused", shop.refresh(tokens));
    assertEquals("error", unfinished.newPassword("stolen").page());

    String first = shop.path("first");
    shop.admin("POST", first + GOOGLE, Realm.link("the-owner").get(0));
    shop.holdfast().accounts().update("first", draft -> draft.displayName("Back"));
    assertTrue(linkAdmits(shop, "the-owner"));
    secureAndLift(shop, "first", before);
    assertFalse(linkAdmits(shop, "the-owner"));

    secureAndLift(shop, "merged", before);
    shop.command("account", "merge", "heir", "merged");
    assertFalse(linkAdmits(shop, "friend-of-merged"));
    assertTrue(linkAdmits(shop, "friend-of-heir"));
  }

  private static void secureAndLift(Realm shop, String id, Instant since) {
    var accounts = shop.holdfast().accounts();
    accounts.secure(id, Takeover.since(since).owner(id + "@example.com").owner(id));
    accounts.unrestrict(id, "takeover");
  }

  private static Map<Way, String> column(String id, Loss loss) throws Exception {
    Victim victim = victim(id, id + "@example.net");
    Map<Way, Callable<Boolean>> held = enterAll(victim);
    String said = loss.strike.hit(victim);
    Map<Way, String> cells = new LinkedHashMap<>();
    for (Way way : WAYS) {
      cells.put(way, held.get(way).call() ? "stays" : "ends");
    }
    String naming = "not reached.*plain collection(s| " + Company.TOKENS + ";).*";
    for (String line : said.lines().filter(one -> one.matches(naming)).toList()) {
      cells.replace(TOKEN, "stays", "named");
      if (line.contains("`")) {
        run(line.split("`")[1].replace("ACCOUNT", id));
        assertFalse(held.get(TOKEN).call(), line);
      }
    }
    if (loss.restriction != null) {
      // A second intruder waits until the restriction is lifted.
      Victim patient = victim(id + "-waiting", id + "-waiting@example.net");
      Map<Way, Callable<Boolean>> waiting = enterAll(patient);
      loss.strike.hit(patient);
      company.holdfast.accounts().unrestrict(patient.id, loss.restriction);
      for (Way way : WAYS) {
        if (waiting.get(way).call()) {
          cells.replace(way, "ends", "paused");
        }
      }
    }
    return cells;
  }

  private static Victim victim(String id, String address) throws Exception {
    company
        .holdfast
        .accounts()
        .create(
            id,
            one ->
                one.username(id)
                    .email(id + "@example.com")
                    .set("given_name", "A")
                    .set("family_name", "B"));
    company.holdfast.credentials().setPassword(id, HASH);
    run("holdfast account identifiers %1$s --verify email=%1$s@example.com", id);
    Instant since = Instant.now();
    run(
        "holdfast account identifiers %1$s --add email=%2$s --verify email=%2$s --actor %1$s-job",
        id, address);
    return new Victim(id, address, since);
  }

  private static Map<Way, Callable<Boolean>> enterAll(Victim victim) throws Exception {
    Map<Way, Callable<Boolean>> held = new LinkedHashMap<>();
    for (Way way : WAYS) {
      held.put(way, way.entry.enter(victim));
    }
    return held;
  }

  private static Callable<Boolean> library(Victim victim) throws Exception {
    LoginRecord record = company.holdfast.logins().findById(victim.id).orElseThrow();
    Proof proof = Proof.password(record.password().orElseThrow());
    String token =
        company.holdfast.sessions(Company.SESSIONS).begin(record, proof, "{}").token().text();
    return working(() -> company.holdfast.sessions(Company.SESSIONS).check(token).isPresent());
  }

  private static Callable<Boolean> spring(Victim victim) throws Exception {
    String home = company.shop();
    Visit visit = new Visit().open(home).submit("username", victim.id, "password", PASSWORD);
    return working(
        () -> {
          var page = visit.open(home).document();
          boolean isIn = page.text().equals(Shop.PAGE);
          assertTrue(isIn || page.location().startsWith(home + "login"), page.text());
          return isIn;
        });
  }

  private static Callable<Boolean> pending(Victim victim) throws Exception {
    LoginRecord record = company.holdfast.logins().findById(victim.id).orElseThrow();
    Proof proof = Proof.password(record.password().orElseThrow());
    String token = company.holdfast.logins().pend(record, proof).text();
    return working(() -> company.holdfast.logins().pending(token).isPresent());
  }

  private static Callable<Boolean> apiToken(Victim victim) throws Exception {
    String key = UUID.randomUUID().toString();
    company.holdfast.items(Company.TOKENS).put(victim.id, key, "{}");
    return working(() -> company.holdfast.items(Company.TOKENS).lookup(key).isPresent());
  }

  private static Callable<Boolean> address(Victim victim) throws Exception {
    return working(
        () ->
            company
                .holdfast
                .logins()
                .find(victim.address)
                .filter(LoginRecord::isActive)
                .isPresent());
  }

  private static Callable<Boolean> password(Victim victim) throws Exception {
    return working(
        () ->
            company
                .holdfast
                .logins()
                .findById(victim.id)
                .filter(LoginRecord::isActive)
                .flatMap(LoginRecord::password)
                .filter(stored -> Passwords.matches(PASSWORD, stored.factor().hash().text()))
                .isPresent());
  }

  /** The link first asks for a confirmation, so opening it does not use it up. */
  private static Callable<Boolean> mailedLink(Victim victim) throws Exception {
    Realm realm = company.realm;
    realm.admin(
        "PUT", realm.path(victim.id) + "/execute-actions-email", List.of("UPDATE_PASSWORD"));
    String link = realm.keycloak().mailbox.links.get(victim.id + "@example.com");
    return working(() -> new Visit().open(link).page().equals("info"));
  }

  private static Callable<Boolean> social(Victim victim) throws Exception {
    String person = "friend-of-" + victim.id;
    company.realm.admin("POST", company.realm.path(victim.id) + GOOGLE, Realm.link(person).get(0));
    return working(() -> linkAdmits(company.realm, person));
  }

  /** Without a link, the login gets a user of its own. */
  private static boolean linkAdmits(Realm realm, String person) throws Exception {
    Visit visit = realm.social(person);
    return visit.lacksSecondFactor()
        || visit.page().equals("in")
            && realm.names("/users?exact=true&username=" + person).isEmpty();
  }

  /** Keycloak keeps HOTP itself. This intruder also learns the owner's next password. */
  private static Callable<Boolean> ownFactor(Victim victim) throws Exception {
    Realm realm = company.realm;
    realm.admin("PUT", realm.path(victim.id), Map.of("credentials", List.of(People.app("hotp"))));
    Iterator<String> codes = COUNTED_CODES.iterator();
    Callable<Boolean> test =
        () ->
            realm.grant(victim.id, PASSWORD).equals("refused")
                && realm.grant(victim.id, PASSWORD + "&otp=" + codes.next()).equals("in");
    working(test);
    return () -> {
      try {
        company.holdfast.credentials().setPassword(victim.id, HASH);
      } catch (HoldfastException refused) {
        // The next password comes only once the restriction `takeover` is lifted.
        assertEquals("STATE_FORBIDS", refused.reason());
      }
      return test.call();
    };
  }

  private static Callable<Boolean> browser(Victim victim) throws Exception {
    Visit visit = company.realm.form(victim.id);
    return working(() -> visit.open(company.realm.address("auth", "")).page().equals("in"));
  }

  private static Callable<Boolean> token(Victim victim, String parameters) throws Exception {
    JsonNode tokens = company.realm.tokens(victim.id, PASSWORD + parameters);
    return working(() -> company.realm.refresh(tokens).equals("in"));
  }

  /** A code works once, so the intruder keeps a second one. */
  private static Callable<Boolean> code(Victim victim) throws Exception {
    working(mailedCode(victim));
    return mailedCode(victim);
  }

  /** Its test is the login by a mailed link of docs/logins.md. */
  private static Callable<Boolean> mailedCode(Victim victim) {
    var code = company.holdfast.codes().create(victim.id, CODE_PURPOSE_LOG_IN, victim.address);
    return () -> {
      try {
        LoginRecord record =
            company
                .holdfast
                .codes()
                .redeemForLogin(victim.id, CODE_PURPOSE_LOG_IN, code.value().text());
        company.holdfast.sessions(Company.SESSIONS).begin(record, "email_link", "{}");
        return true;
      } catch (HoldfastException refused) {
        assertTrue(
            refused.reason().matches("VERIFICATION_CODE_.*|IDENTIFIER_NOT_FOUND|STATE_FORBIDS"),
            refused.toString());
        return false;
      }
    };
  }

  private static Callable<Boolean> working(Callable<Boolean> test) throws Exception {
    assertTrue(test.call(), "the intruder did not get in");
    return test;
  }

  private static String reset(Victim victim) {
    var codes = company.holdfast.codes();
    var code = codes.create(victim.id, CODE_PURPOSE_SET_PASSWORD, victim.id + "@example.com");
    codes.redeem(victim.id, CODE_PURPOSE_SET_PASSWORD, code.value().text(), Passwords.hash("new"));
    return "";
  }

  private static String secure(Victim victim) throws Exception {
    return run(
        "holdfast account secure %1$s --since %2$s --owner email=%1$s@example.com",
        victim.id, victim.since);
  }

  private static String undo(Victim victim) throws Exception {
    return run(
        "holdfast undo place --by-actor %s-job --since %s --apply --accept-no-feed %s",
        victim.id, victim.since, Company.TOKENS + ",sessions_guests");
  }

  private static String run(String command, Object... values) throws Exception {
    return company.run(command.formatted(values));
  }

  private static String row(String first, List<String> cells) {
    return first + ": " + String.join(", ", cells) + "\n";
  }
}
