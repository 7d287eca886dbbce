package dev.holdfast.keycloak;

import static dev.holdfast.keycloak.People.PASSWORD;
import static dev.holdfast.v1.CodePurpose.CODE_PURPOSE_LOG_IN;
import static dev.holdfast.v1.CodePurpose.CODE_PURPOSE_SET_PASSWORD;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import dev.holdfast.Factor;
import dev.holdfast.HoldfastException;
import dev.holdfast.Item;
import dev.holdfast.LoginRecord;
import dev.holdfast.Proof;
import dev.holdfast.passwords.Passwords;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.stream.Collectors;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.CleanupMode;
import org.junit.jupiter.api.io.TempDir;

/** docs/takeover.md: its table of each way in and each way to lose access, and its procedure. */
class TakeoverIT {
  private static final Path PAGE = Path.of("../../docs/takeover.md");
  private static final String HASH = Passwords.hash(PASSWORD);

  /** Lets the intruder in, and returns the test of whether that access still works. */
  private interface Entry {
    Callable<Boolean> enter(Victim victim) throws Exception;
  }

  /** Returns what its command has printed. */
  private interface Strike {
    String hit(Victim victim) throws Exception;
  }

  /** {@code words} is a pattern for its name in a command's output. Null: none may miss it. */
  private record Way(String name, String words, Entry entry) {}

  private record Loss(String name, Strike strike) {}

  /** The intruder's {@code address} was added after {@code since}. */
  private record Victim(String id, String address, Instant since) {}

  private static final List<Way> WAYS =
      List.of(
          new Way("a library's session", null, TakeoverIT::library),
          new Way("a Spring session", null, TakeoverIT::spring),
          new Way(
              "a token in a plain collection",
              "plain collection(s| " + Company.PLAIN + ";)",
              TakeoverIT::plain),
          new Way("Keycloak's browser session", null, TakeoverIT::browser),
          new Way("Keycloak's refresh token", null, one -> token(one, "")),
          new Way("Keycloak's offline token", null, one -> token(one, "&scope=offline_access")),
          new Way("a login code", "one-time codes", TakeoverIT::code));

  private static final Loss BAN =
      new Loss("ban", one -> run("holdfast account restrict %s fraud", one.id));

  private static final List<Loss> LOSSES =
      List.of(
          BAN,
          new Loss("reset", TakeoverIT::reset),
          new Loss(
              "`account end-sessions`", one -> run("holdfast account end-sessions %s", one.id)),
          new Loss(
              "`realm end-sessions`",
              one -> run("holdfast realm end-sessions default --confirm default")),
          new Loss("undo", TakeoverIT::undo),
          new Loss("restore", one -> TakeoverIT.company.restore()));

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
  void eachWayInIsRefusedOrNamedAsThePageSays() throws Exception {
    Map<Way, List<String>> rows = new LinkedHashMap<>();
    for (Loss loss : LOSSES) {
      column("victim" + LOSSES.indexOf(loss), loss)
          .forEach((way, cell) -> rows.computeIfAbsent(way, any -> new ArrayList<>()).add(cell));
    }
    List<String> seen = new ArrayList<>();
    seen.add(row("way in", LOSSES.stream().map(Loss::name).toList()));
    rows.forEach((way, cells) -> seen.add(row(way.name, cells)));
    String table = String.join("\n", seen);
    assertFalse(table.contains("OPEN"), "no command names these:\n" + table);
    assertEquals(
        Files.readAllLines(PAGE).stream()
            .filter(line -> line.startsWith("| "))
            .collect(Collectors.joining("\n")),
        table);
  }

  @Test
  void theProcedureLeavesOnlyTheOwnerIn() throws Exception {
    Realm realm = company.realm;
    Victim mia = victim("mia", "intruder@example.net");
    Map<Way, Callable<Boolean>> held = enterAll(mia);
    Callable<Boolean> stolenMail = () -> true;
    String user = "/users/f:company:mia";
    realm.admin("POST", user + "/federated-identity/google", Realm.link("intruder").get(0));
    assertEquals("in", realm.social("intruder").page());
    realm.admin("PUT", user, Map.of("credentials", List.of(People.app("hotp"))));
    company.holdfast.credentials().add("mia", new Factor.Totp(new byte[20]));

    List<String> steps = List.of(Files.readString(PAGE).split("\n```"));
    for (String step : steps.stream().filter(one -> one.startsWith("sh\n")).toList()) {
      // The intruder uses each mailbox for as long as the procedure allows.
      if (step.contains("--remove")) {
        setPassword("mia", mia.address, HASH);
      } else if (step.contains("unrestrict")) {
        stolenMail = mailedCode(new Victim("mia", "mia@example.com", mia.since));
      }
      String script = step.substring("sh\n".length()).replace("shop", "company");
      realm.keycloak().run(company.variables, script);
    }

    assertAllRefused(held);
    assertFalse(stolenMail.call());
    assertEquals("refused", realm.grant("mia", PASSWORD));
    assertEquals(Optional.empty(), company.holdfast.accounts().lookup("intruder"));
    realm.social("intruder");
    assertTrue(company.holdfast.accounts().lookup("intruder").isPresent(), "a separate account");
    assertEquals(0, realm.admin("GET", user + "/sessions", "").size());
    assertEquals(Optional.empty(), company.holdfast.logins().find(mia.address));
    assertEquals("info", realm.reset("mia@example.com").newPassword("hers again").page());
    assertEquals("in", realm.form("mia@example.com", "hers again", "").page());
    assertAllRefused(held);
  }

  private static Map<Way, String> column(String id, Loss loss) throws Exception {
    Victim victim = victim(id, id + "@example.net");
    Map<Way, Callable<Boolean>> held = enterAll(victim);
    String said = loss.strike.hit(victim);
    Map<Way, String> cells = new LinkedHashMap<>();
    for (Way way : WAYS) {
      Optional<String> line = naming(way, said);
      if (!held.get(way).call()) {
        cells.put(way, "ends");
      } else if (line.isEmpty()) {
        cells.put(way, "OPEN");
      } else {
        cells.put(way, "named");
        if (line.get().contains("`")) {
          run(line.get().split("`")[1].replace("ACCOUNT", id));
          assertFalse(held.get(way).call(), line.get());
        }
      }
    }
    if (loss == BAN) {
      // A second intruder waits until the ban is over.
      Victim patient = victim(id + "-waiting", id + "-waiting@example.net");
      Map<Way, Callable<Boolean>> waiting = enterAll(patient);
      loss.strike.hit(patient);
      run("holdfast account unrestrict %s fraud", patient.id);
      for (Way way : WAYS) {
        if (waiting.get(way).call()) {
          cells.replace(way, "ends", naming(way, said).isPresent() ? "paused" : "OPEN");
        }
      }
    }
    return cells;
  }

  private static Optional<String> naming(Way way, String said) {
    return said.lines()
        .filter(one -> one.startsWith("not reached"))
        .filter(one -> way.words != null && one.matches(".*" + way.words + ".*"))
        .findFirst();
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

  private static void assertAllRefused(Map<Way, Callable<Boolean>> held) throws Exception {
    for (Way way : WAYS) {
      assertFalse(held.get(way).call(), way.name);
    }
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

  /** Its application checks that the account is active, and still has the same password. */
  private static Callable<Boolean> plain(Victim victim) throws Exception {
    Callable<Optional<String>> password =
        () ->
            company
                .holdfast
                .logins()
                .findById(victim.id)
                .filter(LoginRecord::isActive)
                .flatMap(LoginRecord::password)
                .map(stored -> '"' + stored.id() + " " + stored.etag() + '"');
    company.holdfast.items(Company.PLAIN).put(victim.id, victim.id, password.call().orElseThrow());
    return working(
        () -> {
          var token = company.holdfast.items(Company.PLAIN).get(victim.id, victim.id);
          return token.isPresent() && token.map(Item::json).equals(password.call());
        });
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
      LoginRecord record = company.holdfast.logins().findById(victim.id).orElseThrow();
      try {
        company.holdfast.codes().redeem(victim.id, CODE_PURPOSE_LOG_IN, code.value().text());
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
    setPassword(victim.id, victim.id + "@example.com", Passwords.hash("new"));
    return "";
  }

  private static void setPassword(String id, String address, String hash) {
    var codes = company.holdfast.codes();
    var code = codes.create(id, CODE_PURPOSE_SET_PASSWORD, address);
    codes.redeem(id, CODE_PURPOSE_SET_PASSWORD, code.value().text(), hash);
  }

  private static String undo(Victim victim) throws Exception {
    return run(
        "holdfast undo place --by-actor %s-job --since %s --apply --accept-no-feed %s",
        victim.id, victim.since, Company.PLAIN + ",sessions_guests");
  }

  private static String run(String command, Object... values) throws Exception {
    return company.run(command.formatted(values));
  }

  private static String row(String first, List<String> cells) {
    return "| " + first + " | " + String.join(" | ", cells) + " |";
  }
}
