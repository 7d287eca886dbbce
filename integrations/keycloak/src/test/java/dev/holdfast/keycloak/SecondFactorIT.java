package dev.holdfast.keycloak;

import static dev.holdfast.keycloak.People.PASSWORD;
import static dev.holdfast.keycloak.People.SECRET;
import static dev.holdfast.keycloak.People.app;
import static dev.holdfast.keycloak.People.code;
import static dev.holdfast.keycloak.People.hash;
import static dev.holdfast.keycloak.People.recoveryCodes;
import static dev.holdfast.keycloak.People.user;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.holdfast.v1.LoginActivity;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;

/** No flow admits an account with one of its two factors. Holdfast has its default rules. */
class SecondFactorIT {
  private static final String WRONG = "12345";
  private static Realm realm;

  @BeforeAll
  static void start() throws Exception {
    Keycloak keycloak = Keycloak.shared();
    realm = new Realm(keycloak, "guarded", "guarded");
    keycloak.cluster.command("realm", "create", "guarded");
    realm.create(List.of());
    realm.admin("POST", "/components", keycloak.component("guarded", "keycloak"));
  }

  @AfterEach
  void restoreTheRealm() throws Exception {
    realm.admin("PUT", "", Map.of("directGrantFlow", "direct grant"));
    offerPasskeys(false);
  }

  @Test
  void tenWrongCodesLockTheAccountAndNoPasswordForgivesThem() throws Exception {
    realm.load(with("guessed", app("totp")));
    Visit open = realm.form("guessed");
    assertFalse(activity("guessed").hasLastSuccess());
    for (int count = 1; count <= 5; count++) {
      assertEquals("otp", realm.form("guessed").submit("otp", WRONG).page());
      assertEquals("refused", realm.grant("guessed", PASSWORD + "&otp=" + WRONG));
      assertEquals(2 * count, activity("guessed").getSecondFactorFailures());
    }
    assertEquals("login", realm.form("guessed").page());
    // A form that was open before the lock checks no code, so it neither counts nor uses one up.
    String code = code(SECRET, 1);
    assertEquals("otp", open.submit("otp", WRONG).submit("otp", code).page());
    assertEquals(10, activity("guessed").getSecondFactorFailures());
    realm.enable("guessed");
    assertEquals("in", realm.form("guessed").submit("otp", code).page());
    assertEquals(0, activity("guessed").getSecondFactorFailures());
  }

  @Test
  void wrongRecoveryCodesAndKeysCountToo() throws Exception {
    realm.load(with("spare", recoveryCodes("ONE", "TWO")));
    Visit visit = realm.form("spare").submit("recoveryCodeInput", WRONG);
    assertEquals("in", realm.grant("spare", PASSWORD));
    assertEquals(1, activity("spare").getSecondFactorFailures());
    assertEquals("in", visit.submit("recoveryCodeInput", "ONE").page());
    assertEquals(0, activity("spare").getSecondFactorFailures());

    // Keycloak keeps HOTP itself. The right code is the first of RFC 4226.
    realm.admin("POST", "/users", with("counted", app("hotp")));
    assertEquals("refused", realm.grant("counted", PASSWORD + "&otp=" + WRONG));
    assertEquals(1, activity(idOf("counted")).getSecondFactorFailures());
    assertEquals("in", realm.grant("counted", PASSWORD + "&otp=755224"));
    assertEquals(0, activity(idOf("counted")).getSecondFactorFailures());

    // Many keys have no counter.
    SecurityKey key = new SecurityKey(0);
    realm.admin("POST", "/users", with("keyed", key.credential("webauthn")));
    String id = idOf("keyed");
    assertTrue(realm.holdfast().logins().findById(id).orElseThrow().needsSecondFactor());
    assertEquals("webauthn-error", new SecurityKey().sign(realm.form("keyed"), "", 2).page());
    assertEquals("webauthn-error", key.forged().sign(realm.form("keyed"), "", 0).page());
    assertEquals(2, activity(id).getSecondFactorFailures());
    assertEquals("refused", realm.grant("keyed", PASSWORD));
    assertEquals("in", key.sign(realm.form("keyed"), "", 0).page());
    assertEquals(0, activity(id).getSecondFactorFailures());
  }

  @Test
  void aStrangerLocksNobodyOut() throws Exception {
    var passkey = new SecurityKey().credential("webauthn-passwordless");
    realm.admin("POST", "/users", with("known", app("totp"), passkey));
    String id = idOf("known");
    offerPasskeys(true);
    realm.createFlow(
        "bare", "REQUIRED", "direct-grant-validate-username", "direct-grant-validate-otp");
    realm.admin("PUT", "", Map.of("directGrantFlow", "bare"));
    for (int count = 0; count < 11; count++) {
      assertEquals("login", realm.form("known", WRONG, "").page());
      assertEquals("refused", realm.grant("known", "&otp=" + WRONG));
      assertEquals(
          "login", new SecurityKey().sign(realm.open("auth", ""), "f:guarded:" + id, 2).page());
    }
    String code = code(SECRET, 1);
    assertEquals("refused", realm.grant("known", "&otp=" + code), "a code alone is one factor");
    assertEquals(0, activity(id).getSecondFactorFailures());
    assertEquals("in", realm.form("known").submit("otp", code).page());
  }

  @Test
  void aPasskeyIsBothFactorsOnlyIfItVerifiesItsUser() throws Exception {
    SecurityKey key = new SecurityKey();
    realm.admin(
        "POST", "/users", with("modern", app("totp"), key.credential("webauthn-passwordless")));
    offerPasskeys(true);
    String handle = "f:guarded:" + idOf("modern");
    assertEquals("login", key.withoutPin().sign(realm.open("auth", ""), handle, 2).page());
    assertEquals("in", key.sign(realm.open("auth", ""), handle, 3).page());
  }

  @Test
  void aMailboxReplacesOnlyThePassword() throws Exception {
    realm.load(with("forgetful", app("totp")));
    String path = realm.path("forgetful");
    realm.admin("PUT", path, Map.of("requiredActions", List.of("CONFIGURE_TOTP")));
    Visit visit = realm.open("auth", "&kc_action=CONFIGURE_TOTP");
    visit.open(visit.document().select("a[href*=reset-credentials]").first().absUrl("href"));
    visit.submit("username", "forgetful");
    assertTrue(visit.open(mailOf("forgetful")).lacksSecondFactor());

    visit = realm.reset("forgetful");
    visit.submit("password-new", "second", "password-confirm", "second", "logout-sessions", "on");
    assertEquals("info", visit.page());
    assertEquals("login", visit.open(realm.address("auth", "")).page());
    assertEquals(2, realm.admin("GET", path + "/credentials", "").size());
    Visit login = realm.form("forgetful", "second", "");
    assertEquals("config-totp", login.submit("otp", code(SECRET, 1)).page());
  }

  @Test
  void anAdministratorsLinkCanAddAnApp() throws Exception {
    realm.load(with("helped", app("totp")));
    realm.admin("PUT", realm.path("helped") + "/execute-actions-email", List.of("CONFIGURE_TOTP"));
    Visit visit = new Visit().open(mailOf("helped"));
    visit.open(visit.document().select("a[href*=key]").attr("href"));
    assertEquals("info", addApp(visit).page());
    assertEquals(3, realm.admin("GET", realm.path("helped") + "/credentials", "").size());
  }

  @Test
  void aSocialLoginIsOneFactor() throws Exception {
    Realm.link("sociable");
    Visit first = realm.form("sociable", PASSWORD, "&kc_idp_hint=google&kc_action=CONFIGURE_TOTP");
    String secret = first.document().select("#totpSecret").val();
    assertEquals("in", addApp(first).page());
    assertEquals("in", first.open(realm.address("auth", "")).page());
    for (String action : List.of("", "&kc_action=CONFIGURE_TOTP")) {
      assertTrue(
          realm.form("sociable", PASSWORD, "&kc_idp_hint=google" + action).lacksSecondFactor());
    }
    realm.load(with("linking", app("totp")));
    Realm.link("linking");
    Visit linking = realm.social("linking").submit("submitAction", "linkAccount");
    assertTrue(linking.open(mailOf("linking")).lacksSecondFactor());

    realm.keycloak().run(Keycloak.page("postBrokerLoginFlowAlias").replace("shop", "guarded"));
    try {
      Visit asked = realm.social("sociable").submit("otp", WRONG);
      assertEquals(1, activity(idOf("sociable")).getSecondFactorFailures());
      assertEquals("in", asked.submit("otp", code(secret, 1)).page());
      Realm.link("simple");
      assertEquals("in", realm.social("simple").page());
    } finally {
      String path = "/identity-provider/instances/google";
      ObjectNode broker = (ObjectNode) realm.admin("GET", path, "");
      realm.admin("PUT", path, broker.put("postBrokerLoginFlowAlias", ""));
    }
  }

  @Test
  void aRealmMayAllowACodeTwice() throws Exception {
    realm.load(with("twice", app("totp")));
    ObjectNode settings = (ObjectNode) realm.admin("GET", "", "");
    realm.admin("PUT", "", settings.put("otpPolicyCodeReusable", true));
    try {
      String code = code(SECRET, 1);
      assertEquals("refused", realm.grant("twice", PASSWORD + "&otp=" + WRONG));
      assertEquals("in", realm.grant("twice", PASSWORD + "&otp=" + code));
      assertEquals("in", realm.grant("twice", PASSWORD + "&otp=" + code));
      assertEquals(0, activity("twice").getSecondFactorFailures());
    } finally {
      realm.admin("PUT", "", settings.put("otpPolicyCodeReusable", false));
    }
  }

  @Test
  void aRefreshIsActivityAndForgivesNoGuess() throws Exception {
    realm.load(with("busy", app("totp")));
    JsonNode tokens = realm.tokens("busy", PASSWORD + "&otp=" + code(SECRET, 1));
    assertEquals("in", realm.refresh(tokens));
    assertEquals("refresh_token", activity("busy").getLastSuccess().getMethod());
    realm.grant("busy", PASSWORD + "&otp=" + WRONG);
    assertEquals("in", realm.refresh(tokens));
    assertEquals(1, activity("busy").getSecondFactorFailures());
  }

  private static Map<String, Object> with(String name, Map<?, ?>... factors) {
    List<Object> credentials = new ArrayList<>(List.of(factors));
    credentials.add(hash(PASSWORD));
    return user(name, "credentials", credentials);
  }

  private static void offerPasskeys(boolean offer) throws Exception {
    realm.admin(
        "PUT",
        "",
        Map.of(
            "webAuthnPolicyPasswordlessRpEntityName", "shop",
            "webAuthnPolicyPasswordlessPasskeysEnabled", offer,
            "webAuthnPolicyPasswordlessUserVerificationRequirement", "preferred"));
  }

  private static Visit addApp(Visit visit) throws Exception {
    String secret = visit.document().select("#totpSecret").val();
    return visit.submit("totp", code(secret, 0), "userLabel", "new");
  }

  private static String mailOf(String name) {
    return realm.keycloak().mailbox.links.get(name + "@example.com");
  }

  private static String idOf(String name) {
    return realm.holdfast().accounts().lookup(name).orElseThrow().getAccountId();
  }

  private static LoginActivity activity(String id) {
    return new Vault(realm.holdfast(), id).list().getActivity();
  }
}
