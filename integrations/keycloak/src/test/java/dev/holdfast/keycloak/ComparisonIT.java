package dev.holdfast.keycloak;

import static dev.holdfast.keycloak.People.PASSWORD;
import static dev.holdfast.keycloak.People.SECRET;
import static dev.holdfast.keycloak.People.app;
import static dev.holdfast.keycloak.People.code;
import static dev.holdfast.keycloak.People.hash;
import static dev.holdfast.keycloak.People.user;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.holdfast.testing.Processes;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.Parameter;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.MethodSource;

/** Each test runs twice with the same users and events: in a plain realm, and with the provider. */
@ParameterizedClass
@MethodSource("realms")
class ComparisonIT {
  private static final Map<String, List<?>> LINKS = new HashMap<>();

  @Parameter Realm realm;

  static List<Realm> realms() throws Exception {
    for (String name : List.of("usual", "off", "temporary", "unset", "app", "locked", "linked")) {
      LINKS.put(name, Realm.link(name));
    }
    return List.of(Realm.of("plain", false), Realm.of("held", true));
  }

  @AfterAll
  static void checkLog() throws Exception {
    Keycloak.shared().assertNoSecretIsLogged();
  }

  @Test
  void importedUsersTryEveryWayIn() throws Exception {
    realm.load(
        linked("usual"),
        linked("off", "enabled", false),
        linked("temporary", "requiredActions", List.of("UPDATE_PASSWORD")),
        linked(
            "unset",
            "requiredActions",
            List.of("VERIFY_EMAIL", "CONFIGURE_TOTP"),
            "emailVerified",
            false),
        linked("app", "credentials", List.of(hash(PASSWORD), app("totp"))));
    StringBuilder table = new StringBuilder();
    for (String name : List.of("usual", "off", "temporary", "unset", "app")) {
      table.append(
          "%s: form %s, grant %s, social %s, reset %s\n"
              .formatted(
                  name,
                  realm.form(name).page(),
                  realm.grant(name, PASSWORD),
                  realm.social(name).page(),
                  realm.reset(name).page()));
    }
    // The social link is a verified identifier, so the provider mails no unverified address.
    String unverified = realm.store() == null ? "verify-email" : "login";
    // With the provider, neither a social login nor a mailbox replaces the second factor.
    String oneFactor =
        realm.store() == null ? "in, reset config-totp" : "error, reset update-password";
    assertEquals(
        """
        usual: form in, grant in, social in, reset update-password
        off: form login, grant refused, social error, reset login
        temporary: form update-password, grant refused, social update-password, \
        reset update-password
        unset: form verify-email, grant refused, social verify-email, reset %s
        app: form otp, grant refused, social %s
        """
            .formatted(unverified, oneFactor),
        table.toString());
    assertEquals("in", realm.form("temporary").newPassword("second").page());
    assertEquals("in", realm.grant("temporary", "second"));
    enable("off", true);
    assertEquals("in", realm.grant("off", PASSWORD));
  }

  @Test
  void aCodeWorksOnceInAnyFlowUntilTheAppIsRemoved() throws Exception {
    realm.load(user("coded", "credentials", List.of(hash(PASSWORD), app("totp"))));
    String code = code(SECRET, 0);
    assertEquals("refused", realm.grant("coded", PASSWORD + "&otp=" + code(SECRET, 100)));
    assertEquals("in", realm.grant("coded", PASSWORD + "&otp=" + code));
    assertEquals("refused", realm.grant("coded", PASSWORD + "&otp=" + code));
    assertEquals(
        "in", realm.form("coded").submit("otp", code).submit("otp", code(SECRET, 1)).page());
    String path = realm.path("coded") + "/credentials";
    JsonNode listed = realm.admin("GET", path, "");
    assertEquals(List.of("password", "otp"), listed.findValuesAsText("type"));
    realm.admin("DELETE", path + "/" + listed.at("/1/id").asText(), "");
    assertEquals("in", realm.form("coded").page());
  }

  @Test
  void onlyTheCodeOfTheChosenAppCounts() throws Exception {
    String other = "another secret of 20";
    var second = new HashMap<>(app("totp"));
    second.put("secretData", Keycloak.json(Map.of("value", other)));
    second.put("userLabel", "tablet");
    create("twice", "credentials", List.of(hash(PASSWORD), app("totp")));
    realm.admin("PUT", realm.path("twice"), Map.of("credentials", List.of(second)));
    String id = realm.admin("GET", realm.path("twice") + "/credentials", "").at("/2/id").asText();
    assertEquals("refused", realm.grant("twice", PASSWORD + "&otp=" + code(other, 1)));
    Visit visit = realm.form("twice").submit("selectedCredentialId", id, "otp", code(SECRET, 1));
    assertEquals("otp", visit.page());
    assertEquals("in", visit.submit("selectedCredentialId", id, "otp", code(other, 1)).page());
  }

  @Test
  void aSecurityKeyIsAskedForAndChecked() throws Exception {
    SecurityKey imported = new SecurityKey();
    SecurityKey created = new SecurityKey();
    realm.load(
        user("keyed", "credentials", List.of(hash(PASSWORD), imported.credential("webauthn"))));
    create("keyed2", "credentials", List.of(hash(PASSWORD), created.credential("webauthn")));
    assertEquals("webauthn-error", created.sign(realm.form("keyed"), "keyed", 2).page());
    assertEquals("in", imported.sign(realm.form("keyed"), "keyed", 2).page());
    assertEquals("webauthn-error", imported.sign(realm.form("keyed"), "keyed", 2).page());
    assertEquals("in", created.sign(realm.form("keyed2"), "", 2).page());
    // This flow has no step for a key, so the provider refuses the login.
    assertEquals(realm.store() == null ? "in" : "refused", realm.grant("keyed", PASSWORD));
  }

  @Test
  void onlyAPasskeyReplacesThePassword() throws Exception {
    offerPasskeys(true);
    try {
      for (String type : List.of("webauthn", "webauthn-passwordless")) {
        SecurityKey key = new SecurityKey();
        create(type, "credentials", List.of(key.credential(type)));
        assertEquals(
            type.equals("webauthn") ? "login" : "in",
            key.sign(realm.open("auth", ""), realm.path(type).replace("/users/", ""), 2).page());
      }
    } finally {
      offerPasskeys(false);
    }
  }

  @Test
  void recoveryCodesWorkOnceAndInOrder() throws Exception {
    var credentials = List.of(hash(PASSWORD), People.recoveryCodes("FIRST", "LAST"));
    realm.load(user("spare", "credentials", credentials));
    create("spare2", "credentials", credentials);
    for (String name : List.of("spare", "spare2")) {
      Visit visit = realm.form(name).submit("recoveryCodeInput", "LAST");
      assertTrue(visit.document().text().contains("#11"), visit.document().text());
      assertEquals("in", visit.submit("recoveryCodeInput", "FIRST").page());
      visit = realm.form(name).submit("recoveryCodeInput", "FIRST");
      assertEquals("recovery-authn-code-input", visit.page());
      assertEquals("recovery-authn-code-config", visit.submit("recoveryCodeInput", "LAST").page());
    }
  }

  @Test
  void eachNewPasswordEndsTheOldOne() throws Exception {
    create("hashed");
    assertEquals("in", realm.grant("hashed", PASSWORD));
    realm.admin("PUT", realm.path("hashed") + "/reset-password", Map.of("value", "second"));
    assertEquals("refused", realm.grant("hashed", PASSWORD));
    assertEquals("in", realm.grant("hashed", "second"));
    // Keycloak's default algorithm. This hash of "pässword" was made by libargon2.
    var argon2 =
        People.credential(
            "password",
            Map.of("salt", "c2FsdHNhbHRzYWx0c2FsdA==", "value", "Mesy9XvtN6JKojr8Rl4T8Q=="),
            """
            {"algorithm": "argon2", "hashIterations": 2, "additionalParameters": {"type": ["id"],
             "version": ["1.3"], "memory": ["64"], "parallelism": ["2"], "hashLength": ["16"]}}
            """);
    realm.admin("PUT", realm.path("hashed"), Map.of("credentials", List.of(argon2)));
    assertEquals("refused", realm.grant("hashed", "second"));
    assertEquals("in", realm.form("hashed", "pässword", "").page());
    realm.reset("hashed").newPassword("fourth");
    assertEquals("login", realm.form("hashed", "pässword", "").page());
    assertEquals("in", realm.grant("hashed", "fourth"));
  }

  /** Holdfast takes both spellings for one address. A mail server and a token's reader may not. */
  @Test
  void anotherSpellingOfAnAddressNeedsItsOwnProof() throws Exception {
    create("jess", "email", "jeß@example.com");
    create("mia", "emailVerified", false);
    assertEquals(
        List.of("jess@example.com false", "mıa@example.com true"),
        List.of(
            changeEmail("jess", "jess@example.com", false),
            changeEmail("mia", "mıa@example.com", true)));
  }

  @Test
  void theRealmsRulesApply() throws Exception {
    create("ruled");
    String password = realm.path("ruled") + "/reset-password";
    String policy = realm.admin("GET", "", "").get("passwordPolicy").asText();
    String action = "/authentication/required-actions/CONFIGURE_TOTP";
    ObjectNode setUp = (ObjectNode) realm.admin("GET", action, "");
    try {
      realm.admin(
          "PUT",
          "",
          Map.of(
              "passwordPolicy",
              policy + " and passwordHistory(3)",
              "loginWithEmailAllowed",
              false));
      assertEquals("refused", realm.grant("ruled@example.com", PASSWORD));
      realm.admin("PUT", password, Map.of("value", "second"));
      assertTrue(realm.refusal("PUT", password, Map.of("value", PASSWORD)).contains("History"));
      realm.admin(
          "PUT", "", Map.of("passwordPolicy", policy + " and forceExpiredPasswordChange(0)"));
      // Keycloak measures the age in whole seconds.
      Thread.sleep(1_500);
      assertEquals("update-password", realm.form("ruled", "second", "").page());
      realm.admin("PUT", action, setUp.put("defaultAction", true));
      create("novice");
    } finally {
      realm.admin("PUT", "", Map.of("passwordPolicy", policy, "loginWithEmailAllowed", true));
      realm.admin("PUT", action, setUp.put("defaultAction", false));
    }
    assertEquals("config-totp", realm.form("novice").page());
    create("unsaid", "enabled", null);
    assertEquals("refused", realm.grant("unsaid", PASSWORD));
  }

  @Test
  void aLockSparesSessionsAndDisablingOutlastsIt() throws Exception {
    realm.load(linked("locked"));
    JsonNode tokens = realm.tokens("locked", PASSWORD);
    try {
      // With the provider, only Holdfast locks.
      lock("locked", realm.store() == null, false);
      assertEquals("refused", realm.grant("locked", PASSWORD));
      assertEquals("error", realm.social("locked").page());
      assertEquals("in", realm.refresh(tokens));
      enable("locked", false);
    } finally {
      unlock("locked");
    }
    assertEquals("refused", realm.grant("locked", PASSWORD));
    assertEquals("refused", realm.refresh(tokens));
    enable("locked", true);
    assertEquals("in", realm.grant("locked", PASSWORD));
  }

  @Test
  void aPermanentLockoutStays() throws Exception {
    realm.load(user("barred"));
    JsonNode tokens = realm.tokens("barred", PASSWORD);
    try {
      lock("barred", true, true);
      Processes.await("the lockout", () -> realm.refresh(tokens).equals("refused"));
    } finally {
      unlock("barred");
    }
    assertEquals("refused", realm.grant("barred", PASSWORD));
  }

  @Test
  void importedRolesAreInTokensUntilTheyAreTakenAway() throws Exception {
    realm.load(
        user(
            "roled",
            "realmRoles",
            List.of("editor"),
            "groups",
            List.of("/staff"),
            "clientRoles",
            Map.of("Back-Office", List.of("auditor"))));
    realm.trustImports();
    assertEquals("auditor clerk editor", Realm.roles(realm.tokens("roled", PASSWORD)));
    String group = "/groups/" + realm.admin("GET", "/groups", "").at("/0/id").asText();
    assertEquals(List.of("roled"), realm.names(group + "/members"));
    realm.admin("DELETE", realm.path("roled") + group, "");
    realm.admin(
        "DELETE",
        realm.path("roled") + "/role-mappings/realm",
        List.of(realm.admin("GET", "/roles/editor", "")));
    assertEquals("auditor", Realm.roles(realm.tokens("roled", PASSWORD)));
    create("stripped");
    realm.admin(
        "DELETE",
        realm.path("stripped") + "/role-mappings/realm",
        List.of(realm.admin("GET", "/roles/default-roles-" + realm, "")));
    assertEquals("", Realm.roles(realm.tokens("stripped", PASSWORD)));
  }

  @Test
  void defaultGroupsAreGrantedOnce() throws Exception {
    realm.admin("POST", "/roles", Map.of("name", "premium"));
    realm.admin("POST", "/groups", Map.of("name", "vip"));
    String group = realm.admin("GET", "/group-by-path/vip", "").get("id").asText();
    realm.admin(
        "POST",
        "/groups/" + group + "/role-mappings/realm",
        List.of(realm.admin("GET", "/roles/premium", "")));
    createTwice("before");
    realm.admin("PUT", "/default-groups/" + group, "");
    createTwice("during");
    assertFalse(Realm.roles(realm.tokens("before", PASSWORD)).contains("premium"));
    assertTrue(realm.names("/groups/" + group + "/members").contains("during"));
    realm.admin("DELETE", "/default-groups/" + group, "");
    createTwice("after");
    for (String time : List.of("before", "during", "after")) {
      for (String name : List.of(time, time + "-outside")) {
        String roles = Realm.roles(realm.tokens(name, PASSWORD));
        assertEquals(time.equals("during"), roles.contains("premium"), name);
        assertTrue(roles.contains("offline_access"), name);
      }
    }
    assertEquals(
        List.of("during", "during-outside"),
        realm.names("/groups/" + group + "/members").stream().sorted().toList());
    realm.admin("DELETE", realm.path("during-outside") + "/groups/" + group, "");
    assertFalse(Realm.roles(realm.tokens("during-outside", PASSWORD)).contains("premium"));
    realm.admin("DELETE", "/groups/" + group, "");
  }

  @Test
  void linksAndAttributesAreFoundAndALinkCanBeRemoved() throws Exception {
    realm.load(linked("linked"));
    create("housed", "attributes", Map.of("street", List.of("Elm")));
    assertEquals(List.of("housed"), realm.names("/users?q=street:Elm"));
    assertEquals(List.of("linked"), realm.names("/users?idpAlias=google&idpUserId=social-linked"));
    List<String> all = realm.names("/users?idpAlias=google");
    assertTrue(all.contains("linked") && !all.contains("housed"), all.toString());
    assertEquals("in", realm.social("linked").page());
    assertEquals("in", realm.social("linked").page());
    realm.admin("DELETE", realm.path("linked") + "/federated-identity/google", "");
    assertEquals("idp-link-confirm", realm.social("linked").page());
  }

  private static Map<String, Object> linked(String name, Object... pairs) {
    Map<String, Object> user = user(name, pairs);
    user.put("federatedIdentities", LINKS.get(name));
    return user;
  }

  private void create(String name, Object... pairs) throws Exception {
    realm.admin("POST", "/users", user(name, pairs));
  }

  /** With the provider, Keycloak does not see the second user yet. Its import claims an age. */
  private void createTwice(String name) throws Exception {
    create(name);
    if (realm.store() == null) {
      create(name + "-outside");
    } else {
      realm.load(user(name + "-outside", "createdTimestamp", 1_600_000_000_000L));
    }
  }

  /** Returns the stored address, and whether it is verified. */
  private String changeEmail(String name, String address, boolean verified) throws Exception {
    realm.admin("PUT", realm.path(name), Map.of("email", address, "emailVerified", verified));
    JsonNode stored = realm.admin("GET", realm.path(name), "");
    return stored.get("email").asText() + " " + stored.get("emailVerified");
  }

  private void enable(String name, boolean enabled) throws Exception {
    realm.admin("PUT", realm.path(name), Map.of("enabled", enabled));
  }

  private void lock(String name, boolean byKeycloak, boolean isPermanent) throws Exception {
    realm.admin(
        "PUT",
        "",
        Map.of(
            "bruteForceProtected",
            byKeycloak,
            "permanentLockout",
            isPermanent,
            "failureFactor",
            5,
            "quickLoginCheckMilliSeconds",
            0,
            "waitIncrementSeconds",
            900));
    String failures = "/attack-detection/brute-force" + realm.path(name);
    for (int count = 0; count < 5; count++) {
      assertEquals("refused", realm.grant(name, "wrong"));
    }
    // Keycloak counts in the background, and skips an attempt while it does.
    Processes.await(
        "the lock",
        () ->
            !byKeycloak
                || realm.form(name, "wrong", "").page().equals("login")
                    && realm.admin("GET", failures, "").get("numFailures").asInt() >= 5);
  }

  private void unlock(String name) throws Exception {
    realm.admin("PUT", "", Map.of("bruteForceProtected", false));
    if (realm.store() != null) {
      realm
          .holdfast()
          .accounts()
          .update(
              name,
              draft -> {
                var kept =
                    draft.account().getRestrictionsList().stream()
                        .filter(one -> !one.getCode().equals("login_failures"))
                        .toList();
                draft
                    .lifting("login_failures")
                    .account()
                    .clearRestrictions()
                    .addAllRestrictions(kept);
              });
    }
  }

  private void offerPasskeys(boolean offer) throws Exception {
    realm.admin(
        "PUT",
        "",
        Map.of(
            "webAuthnPolicyPasswordlessRpEntityName",
            "shop",
            "webAuthnPolicyPasswordlessPasskeysEnabled",
            offer));
  }
}
