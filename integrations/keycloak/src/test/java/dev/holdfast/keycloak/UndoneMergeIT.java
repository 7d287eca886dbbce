package dev.holdfast.keycloak;

import static dev.holdfast.keycloak.People.PASSWORD;
import static dev.holdfast.keycloak.People.SECRET;
import static dev.holdfast.keycloak.People.app;
import static dev.holdfast.keycloak.People.code;
import static dev.holdfast.keycloak.People.hash;
import static dev.holdfast.keycloak.People.recoveryCodes;
import static dev.holdfast.keycloak.People.user;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import dev.holdfast.passwords.Hashing;
import dev.holdfast.passwords.Passwords;
import dev.holdfast.testing.Processes;
import dev.holdfast.v1.Credential;
import java.util.Collections;
import java.util.HashSet;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/**
 * After an undone merge, nobody logs in until an administrator has looked, and clients are told.
 * The realm "watched" follows the change feed. The certificate of "polled" cannot.
 */
class UndoneMergeIT {
  private static Keycloak keycloak;
  private static Realm watched;
  private static Realm polled;

  @BeforeAll
  static void start() throws Exception {
    keycloak = Keycloak.shared();
    watched = Realm.of("watched", true);
    polled = new Realm(keycloak, "polled", "polled");
    keycloak.cluster.command("realm", "create", "polled");
    polled.create(List.of(noted("late", "other merge"), noted("upgraded", "other removed otp")));
    polled.admin("POST", "/components", keycloak.component("polled", "login.internal"));
  }

  @AfterAll
  static void checkLog() throws Exception {
    keycloak.assertNoSecretIsLogged();
  }

  @ParameterizedTest
  @CsvSource({
    "watched, holdfast, merged",
    "watched, holdfast, survivor",
    "polled, holdfast, merged",
    "polled, holdfast, survivor",
    "polled, admin, merged",
    "watched, console, survivor"
  })
  void aLostFactorStopsBothAccountsUntilEachIsEnabled(String name, String way, String loser)
      throws Exception {
    Realm shop = new Realm(keycloak, name, name);
    String guarded = way + "-" + loser;
    String bare = guarded + "-bare";
    String survivor = loser.equals("survivor") ? guarded : bare;
    String merged = loser.equals("survivor") ? bare : guarded;
    shop.load(withApp(guarded), user(bare, "credentials", List.of(hash("another"))));
    String app = appOf(shop, guarded);
    shop.command("account", "merge", survivor, merged);
    switch (way) {
      case "holdfast" -> new Vault(shop.holdfast(), survivor).revoke(app);
      case "admin" -> shop.admin("DELETE", shop.path(survivor) + "/credentials/" + app, "");
      default ->
          shop.form(survivor, PASSWORD, "&kc_action=delete_credential:" + app)
              .submit("otp", code(SECRET, 0))
              .submit("accept", "");
    }
    shop.command("account", "unmerge", merged);
    assertEquals(1, new Vault(shop.holdfast(), guarded).known().size(), "only the password");

    assertEquals("refused", shop.grant(guarded, PASSWORD));
    assertEquals("refused", shop.grant(bare, "another"));
    shop.enable(bare);
    assertEquals("in", shop.grant(bare, "another"));
    assertEquals("login", shop.form(guarded).page());

    var release = Map.of("enabled", true, "requiredActions", List.of("CONFIGURE_TOTP"));
    shop.admin("PUT", shop.path(guarded), release);
    Visit setUp = shop.form(guarded);
    String secret = setUp.document().select("#totpSecret").val();
    assertEquals("in", setUp.submit("totp", code(secret, 0), "userLabel", "new").page());
    assertEquals("otp", shop.form(guarded).page());
  }

  /** Each login notes the merge in the rows of both accounts, and only the survivor has some. */
  @Test
  void loginsAtTheSameTimeAllOutlastTheFirstNoteOfAMerge() throws Exception {
    ExecutorService people = Executors.newCachedThreadPool();
    try {
      for (int round = 0; round < 8; round++) {
        String survivor = "busy" + round;
        String merged = "idle" + round;
        polled.load(user(survivor), user(merged, "credentials", List.of()));
        Callable<String> login = () -> polled.grant(survivor, PASSWORD);
        assertEquals("in", login.call());
        polled.command("account", "merge", survivor, merged);
        for (Future<String> answer : people.invokeAll(Collections.nCopies(4, login))) {
          assertEquals("in", answer.get());
        }
      }
    } finally {
      people.shutdownNow();
    }
  }

  /** No credential changes during this merge, so the history shows no loss. */
  @Test
  void theUndoItselfDropsCodesThatTheSurvivorOnceHad() throws Exception {
    var credentials = List.of(hash(PASSWORD), recoveryCodes("SHARED"));
    polled.load(
        user("renewed", "credentials", List.of(hash("another"), recoveryCodes("SHARED"))),
        user("copy", "credentials", credentials));
    Vault vault = new Vault(polled.holdfast(), "renewed");
    Credential old = vault.secrets().stream().filter(Credential::hasRecoveryCodes).toList().get(0);
    var fresh = old.toBuilder();
    fresh.getRecoveryCodesBuilder().getCodesBuilder(0).setHash(Passwords.hash("FRESH"));
    vault.replace(old.getCredentialId(), "", fresh.build());
    polled.command("account", "merge", "renewed", "copy");
    polled.command("account", "unmerge", "copy");
    assertEquals(1, new Vault(polled.holdfast(), "copy").known().size(), "only the password");
    assertEquals("login", polled.form("copy").page());
  }

  @Test
  void aThirdAccountHidesNoLoss() throws Exception {
    polled.load(withApp("first"), user("second"), withApp("third"));
    String app = appOf(polled, "first");
    polled.command("account", "merge", "first", "second");
    polled.admin("DELETE", polled.path("first") + "/credentials/" + app, "");
    polled.command("account", "merge", "first", "third");
    polled.command("account", "unmerge", "second");
    polled.enable("first");
    polled.command("account", "unmerge", "third");
    assertEquals("refused", polled.grant("first", PASSWORD));
  }

  @Test
  void aFurtherMergeHidesNoUndo() throws Exception {
    polled.load(user("wrong"), withApp("passed"), user("right", "credentials", List.of()));
    String app = appOf(polled, "passed");
    polled.command("account", "merge", "wrong", "passed");
    new Vault(polled.holdfast(), "wrong").revoke(app);
    polled.command("account", "unmerge", "passed");
    polled.command("account", "merge", "right", "passed");
    assertEquals("refused", polled.grant("passed", PASSWORD));
    polled.command("account", "unrestrict", "right", "merge_undone");
    assertEquals("in", polled.grant("passed", PASSWORD));
  }

  /** A real node keeps its history for an hour at least, so these notes came with the realm. */
  @Test
  void aNoteOfTheMergeNeedsNoHistory() throws Exception {
    polled.load(user("late"), user("upgraded"), user("other"));
    for (String name : List.of("late", "upgraded")) {
      assertEquals("refused", polled.grant(name, PASSWORD), name);
      polled.enable(name);
      assertEquals("in", polled.grant(name, PASSWORD), name);
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"watched", "polled"})
  void clientsGetTheirLogoutEvenIfOneFails(String name) throws Exception {
    Realm shop = new Realm(keycloak, name, name);
    String issuer = keycloak.address + "/realms/" + name;
    try (var oidc = new Application(200);
        var saml = new Application(200);
        var broken = new Application(503)) {
      addClient(
          shop,
          "told",
          "openid-connect",
          Map.of(
              "backchannel.logout.url",
              oidc.address(),
              "backchannel.logout.session.required",
              "true"));
      addClient(shop, "down", "openid-connect", Map.of("backchannel.logout.url", broken.address()));
      addClient(
          shop,
          "legacy",
          "saml",
          Map.of(
              "saml.client.signature",
              "false",
              "saml_idp_initiated_sso_url_name",
              "legacy",
              "saml_assertion_consumer_url_post",
              saml.address(),
              "saml_single_logout_service_url_post",
              saml.address()));
      shop.load(user("stays"), user("goes"), user("bystander"));
      shop.command("account", "merge", "stays", "goes");
      logIn(shop, "told", "bystander", "");
      logIn(shop, "down", "goes", "");
      Set<String> sessions =
          Set.of(
              logIn(shop, "told", "goes", ""),
              logIn(shop, "told", "goes", "&scope=offline_access"));
      Visit visit = new Visit().open(issuer + "/protocol/saml/clients/legacy");
      visit.submit("username", "goes", "password", PASSWORD);
      assertFalse(visit.document().select("[name=SAMLResponse]").isEmpty());

      shop.command("account", "unmerge", "goes");
      // The follower has no request from which Keycloak could learn its own address.
      if (shop.equals(watched)) {
        Processes.await(
            "the logouts",
            () ->
                oidc.received("logout_token").size() >= 2
                    && !saml.received("SAMLRequest").isEmpty()
                    && keycloak.log().contains("client down of f:watched:stays"));
      }
      assertEquals(0, shop.admin("GET", shop.path("stays") + "/sessions", "").size());

      assertEquals(2, oidc.received("logout_token").size());
      Set<String> ended = new HashSet<>();
      for (String token : oidc.received("logout_token")) {
        JsonNode claims = Keycloak.JSON.readTree(Hashing.decode(token.split("\\.")[1]));
        assertEquals(issuer, claims.get("iss").asText());
        assertEquals("f:" + name + ":stays", claims.get("sub").asText());
        ended.add(claims.get("sid").asText());
      }
      assertEquals(sessions, ended);
      String request = new String(Hashing.decode(saml.received("SAMLRequest").get(0)), UTF_8);
      assertTrue(request.contains("LogoutRequest") && request.contains(issuer + "<"), request);
      assertTrue(keycloak.log().contains("client down of f:" + name + ":stays"));
    }
  }

  private static void addClient(Realm shop, String id, String protocol, Map<String, ?> attributes)
      throws Exception {
    shop.admin(
        "POST",
        "/clients",
        Map.of(
            "clientId",
            id,
            "protocol",
            protocol,
            "publicClient",
            true,
            "directAccessGrantsEnabled",
            true,
            "frontchannelLogout",
            false,
            "attributes",
            attributes));
  }

  /** Returns the ID of the session. */
  private static String logIn(Realm shop, String client, String user, String parameters)
      throws Exception {
    String form = "grant_type=password&client_id=%s&username=%s&password=%s%s";
    var answer = keycloak.token(shop.name(), form.formatted(client, user, PASSWORD, parameters));
    return Keycloak.JSON.readTree(answer.body()).required("session_state").asText();
  }

  private static Map<String, Object> withApp(String name) {
    return user(name, "credentials", List.of(hash(PASSWORD), app("totp")));
  }

  private static String appOf(Realm shop, String account) {
    return new Vault(shop.holdfast(), account)
        .known().stream().filter(Credential::hasTotp).toList().get(0).getCredentialId();
  }

  private static Map<String, Object> noted(String account, String text) {
    String digest = HexFormat.of().formatHex(Hashing.digest("sha256", text.getBytes(UTF_8)));
    var note = Map.of("holdfast:in-merge:" + digest, List.of(text));
    return Map.of("id", "f:polled:" + account, "attributes", note);
  }
}
