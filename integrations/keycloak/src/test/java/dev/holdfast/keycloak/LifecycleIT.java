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
import static org.junit.jupiter.api.Assertions.fail;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.holdfast.Accounts;
import dev.holdfast.Values;
import dev.holdfast.testing.Processes;
import dev.holdfast.v1.Credential;
import dev.holdfast.v1.GetErasureReceiptRequest;
import dev.holdfast.v1.IdentifierKind;
import dev.holdfast.v1.LoginActivity;
import dev.holdfast.v1.PrivacyServiceGrpc;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.FutureTask;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** What a plain realm does not have: merges, undone deletions, purges, and Holdfast's own rules. */
class LifecycleIT {
  private static Keycloak keycloak;
  private static Realm realm;
  private static Realm unfollowed;
  private static Accounts accounts;

  @BeforeAll
  static void start() throws Exception {
    keycloak = Keycloak.shared();
    realm = Realm.of("held", true);
    accounts = realm.holdfast().accounts();
    unfollowed = new Realm(keycloak, "unfollowed", "unfollowed");
    keycloak.cluster.command("realm", "create", "unfollowed");
    unfollowed.create(List.of());
    unfollowed.admin("POST", "/components", keycloak.component("unfollowed", "login.internal"));
  }

  @AfterAll
  static void checkLog() throws Exception {
    keycloak.assertNoSecretIsLogged();
  }

  @Test
  void aRealmThatIsCreatedWithTheProviderHasItsDefaultGroups() throws Exception {
    keycloak.cluster.command("realm", "create", "whole");
    var component = keycloak.component("whole", "keycloak");
    component.remove("providerType");
    keycloak.admin(
        "POST",
        "",
        Map.of(
            "realm",
            "whole",
            "enabled",
            true,
            "groups",
            List.of(Map.of("name", "basic"), Map.of("name", "premium")),
            "defaultGroups",
            List.of("/basic"),
            "components",
            Map.of("org.keycloak.storage.UserStorageProvider", List.of(component))));
    Realm whole = new Realm(keycloak, "whole", "whole");
    whole.load(user("early"));
    String premium = whole.admin("GET", "/group-by-path/premium", "").get("id").asText();
    whole.admin("PUT", "/default-groups/" + premium, "");
    assertEquals(
        List.of("basic"),
        whole.admin("GET", whole.path("early") + "/groups", "").findValuesAsText("name"));
  }

  @Test
  void factorsRolesAndLinksFollowAMergeAndADeletion() throws Exception {
    realm.load(user("merged"), user("survivor", "credentials", List.of()));
    realm.admin(
        "POST",
        realm.path("merged") + "/role-mappings/realm",
        List.of(realm.admin("GET", "/roles/editor", "")));
    realm.admin(
        "POST", realm.path("merged") + "/federated-identity/google", Realm.link("merged").get(0));
    Visit setUp = realm.form("merged", PASSWORD, "&kc_action=CONFIGURE_TOTP");
    String secret = setUp.document().select("#totpSecret").val();
    assertEquals("in", setUp.submit("totp", code(secret, 0), "userLabel", "phone").page());

    realm.command("account", "merge", "survivor", "merged");
    assertEquals("otp", realm.form("survivor").page());
    assertTrue(
        Realm.roles(realm.tokens("survivor", PASSWORD + "&otp=" + code(secret, 1)))
            .contains("editor"));
    assertTrue(realm.names("/roles/editor/users").contains("survivor"));
    assertTrue(realm.social("merged").lacksSecondFactor());
    // The follower's note takes over from the history once it has passed the merge.
    realm.load(user("later"));
    purge(realm, "later");
    assertTrue(isEditor("survivor"));
    realm.command("account", "unmerge", "merged");
    assertFalse(isEditor("survivor"));
    realm.enable("merged");

    realm.command("account", "hold", "merged", "--case", "1");
    realm.admin("DELETE", realm.path("merged"), "");
    assertEquals("login", realm.form("merged").page());
    assertEquals("idp-review-user-profile", realm.social("merged").page());
    assertFalse(realm.names("/roles/editor/users").contains("merged"));
    realm.command("account", "undelete", "merged");
    assertEquals("otp", realm.form("merged").page());
    assertTrue(isEditor("merged"));
    assertTrue(realm.social("merged").lacksSecondFactor());
    realm.admin("PUT", realm.path("merged") + "/disable-credential-types", List.of("otp"));
    assertEquals("in", realm.form("merged").page());
    assertEquals("in", realm.social("merged").page());
  }

  /** The certificate of "unfollowed" cannot follow changes, so the request itself must notice. */
  @ParameterizedTest
  @ValueSource(strings = {"held", "unfollowed"})
  void undoingAMergeEndsTheSessionsOfTheSurvivor(String name) throws Exception {
    Realm shop = new Realm(keycloak, name, name);
    shop.load(user("stranger"), user("owner", "credentials", List.of()));
    List<Callable<Callable<String>>> ways =
        List.of(
            () -> refreshing(shop, shop.tokens("stranger", PASSWORD)),
            () -> refreshing(shop, shop.tokens("stranger", PASSWORD + "&scope=offline_access")),
            () -> {
              Visit visit = shop.form("stranger");
              return () -> visit.open(shop.address("auth", "")).page();
            });
    for (var way : ways) {
      shop.command("account", "merge", "owner", "stranger");
      Callable<String> use = way.call();
      shop.holdfast().accounts().update("owner", draft -> draft.displayName(way.toString()));
      assertEquals("in", use.call());
      shop.command("account", "unmerge", "stranger");
      assertTrue(use.call().matches("refused|login"));
      shop.enable("owner", "stranger");
      assertTrue(use.call().matches("refused|login"));
    }

    shop.command("account", "merge", "owner", "stranger");
    Visit unfinished = shop.form("stranger", PASSWORD, "&kc_action=UPDATE_PASSWORD");
    assertEquals("update-password", unfinished.page());
    shop.command("account", "unmerge", "stranger");
    shop.enable("owner", "stranger");
    assertEquals("error", unfinished.newPassword("stolen").page());
    assertEquals("refused", shop.grant("owner", "stolen"));

    shop.admin("PUT", shop.path("owner") + "/reset-password", Map.of("value", "second"));
    assertEquals("in", shop.refresh(shop.tokens("owner", "second")));
    assertEquals("in", shop.refresh(shop.tokens("stranger", PASSWORD)));
  }

  @Test
  void undoingAMergeEndsTheConfirmationOfASocialLink() throws Exception {
    unfollowed.load(user("vouched"), user("voucher"));
    Realm.link("vouched");
    unfollowed.command("account", "merge", "vouched", "voucher");
    unfollowed.social("vouched").submit("submitAction", "linkAccount");
    Visit mail = new Visit().open(keycloak.mailbox.links.get("vouched@example.com"));
    assertEquals("info", mail.open(mail.document().select("a[href*=key]").attr("href")).page());
    unfollowed.command("account", "unmerge", "voucher");
    unfollowed.enable("vouched");
    assertEquals("idp-link-confirm", unfollowed.social("vouched").page());
  }

  @Test
  void undoingAMergeEndsMailedLinks() throws Exception {
    Realm shop = unfollowed;
    changeAction("UPDATE_EMAIL", Map.of("enabled", true, "config", Map.of("verifyEmail", "true")));
    shop.load(user("mailed"), user("mailer"));
    shop.command("account", "merge", "mailed", "mailer");
    shop.form("mailer", PASSWORD, "&kc_action=UPDATE_EMAIL").submit("email", "taken@example.com");
    shop.admin("PUT", shop.path("mailed") + "/execute-actions-email", List.of("UPDATE_PASSWORD"));
    var old = Map.copyOf(keycloak.mailbox.links);
    shop.command("account", "unmerge", "mailer");
    shop.enable("mailed");
    assertEquals("update-password", shop.reset("mailed").page());
    for (String address : List.of("taken@example.com", "mailed@example.com")) {
      assertEquals("error", new Visit().open(old.get(address)).page(), address);
    }
    assertEquals(Optional.empty(), shop.holdfast().accounts().lookup("taken@example.com"));
    changeAction("UPDATE_EMAIL", Map.of("enabled", false));
  }

  @ParameterizedTest
  @ValueSource(strings = {"held", "unfollowed"})
  void whatWasAddedDuringAMergeAdmitsNobodyAfterTheUndo(String name) throws Exception {
    Realm shop = new Realm(keycloak, name, name);
    shop.load(user("host", "credentials", List.of(hash(PASSWORD), app("totp"))), user("guest"));
    String host = shop.path("host");
    String google = "/federated-identity/google";
    shop.admin("POST", shop.path("guest") + google, Realm.link("before-" + name).get(0));
    var before = shop.admin("GET", host + "/credentials", "").findValuesAsText("id");
    shop.load(user("lodger"));
    shop.command("account", "merge", "host", "lodger");
    shop.admin("POST", host + google, Realm.link("during-" + name).get(0));
    shop.command("account", "merge", "host", "guest");
    shop.admin("PUT", host, Map.of("credentials", List.of(app("hotp"))));
    shop.admin("PUT", host + "/reset-password", Map.of("value", "shared"));
    assertEquals(3, shop.admin("GET", host + "/credentials", "").size());
    assertTrue(shop.social("during-" + name).lacksSecondFactor());
    assertEquals("otp", shop.form("host", "shared", "").page());

    shop.command("account", "unmerge", "lodger");
    // The link is unknown, so this login creates an account.
    shop.social("during-" + name);
    assertTrue(shop.holdfast().accounts().lookup("during-" + name).isPresent());
    shop.enable("host");
    assertEquals(
        List.of("before-" + name),
        shop.admin("GET", host + "/federated-identity", "").findValuesAsText("userName"));
    assertEquals("login", shop.form("host", "shared", "").page());
    assertEquals(before, shop.admin("GET", host + "/credentials", "").findValuesAsText("id"));
    shop.admin("PUT", host + "/reset-password", Map.of("value", "own"));
    assertEquals("otp", shop.form("host", "own", "").page());
  }

  @Test
  void anUndoGivesBothAccountsTheActionsAndWeakensNoLogin() throws Exception {
    Realm shop = unfollowed;
    shop.load(user("keeper", "credentials", List.of()), user("leaver"));
    shop.admin("PUT", shop.path("leaver"), Map.of("requiredActions", List.of("CONFIGURE_TOTP")));
    String keeper = shop.path("keeper");
    shop.command("account", "merge", "keeper", "leaver");
    Visit setUp = shop.form("leaver");
    String secret = setUp.document().select("#totpSecret").val();
    assertEquals("in", setUp.submit("totp", code(secret, 0), "userLabel", "phone").page());
    shop.admin("PUT", keeper + "/reset-password", Map.of("value", "brief", "temporary", true));
    shop.command("account", "unmerge", "leaver");
    for (String name : List.of("leaver", "keeper")) {
      assertEquals(Set.of("CONFIGURE_TOTP", "UPDATE_PASSWORD"), actions(name), name);
      assertFalse(shop.admin("GET", shop.path(name), "").get("enabled").asBoolean(), name);
      shop.enable(name);
      assertEquals("login", shop.form(name, "brief", "").page(), name);
    }
    assertEquals(0, shop.admin("GET", keeper + "/credentials", "").size());
    assertTrue(shop.admin("GET", keeper, "").get("enabled").asBoolean());
  }

  @Test
  void anAddressFromAnUndoneMergeDisablesItsAccount() throws Exception {
    unfollowed.load(user("readdressed"), user("readdresser"));
    String survivor = unfollowed.path("readdressed");
    unfollowed.command("account", "merge", "readdressed", "readdresser");
    unfollowed.admin("PUT", survivor, Map.of("email", "either@example.com"));
    unfollowed.command("account", "unmerge", "readdresser");
    assertFalse(unfollowed.admin("GET", survivor, "").get("enabled").asBoolean());
    unfollowed.enable("readdresser");
    assertEquals("in", unfollowed.grant("readdresser", PASSWORD));
  }

  @Test
  void anUndoLeavesEachAccountItsAddressAndNoLoginWithoutItsFactor() throws Exception {
    Realm shop = unfollowed;
    shop.load(user("bare"), user("guarded", "credentials", List.of(hash(PASSWORD), app("totp"))));
    String survivor = shop.path("bare");
    shop.command("account", "merge", "bare", "guarded");
    shop.admin("PUT", survivor, Map.of("email", "guarded@example.com"));
    shop.admin("PUT", survivor + "/disable-credential-types", List.of("otp"));
    shop.command("account", "unmerge", "guarded");
    assertEquals("refused", shop.grant("guarded", PASSWORD));
    assertEquals("bare@example.com", shop.admin("GET", survivor, "").get("email").asText());
  }

  @Test
  void defaultActionsApplyAsOfTheCreationOfAnAccount() throws Exception {
    Accounts others = unfollowed.holdfast().accounts();
    others.create("sooner", draft -> draft.username("sooner"));
    changeAction("CONFIGURE_TOTP", Map.of("defaultAction", true));
    others.create("meanwhile", draft -> draft.username("meanwhile"));
    unfollowed.load(user("moved", "realmRoles", List.of("-")));
    assertEquals(Set.of(), actions("sooner"));
    changeAction("CONFIGURE_TOTP", Map.of("defaultAction", false));
    assertEquals(Set.of(), actions("moved"));
    assertEquals(Set.of("CONFIGURE_TOTP"), actions("meanwhile"));
    unfollowed.admin("PUT", unfollowed.path("meanwhile"), Map.of("requiredActions", List.of()));
    assertEquals(Set.of(), actions("meanwhile"));
  }

  @Test
  void anOrganizationGetsNoManagedMember() throws Exception {
    Realm firm = Realm.of("firm", true);
    firm.admin("PUT", "", Map.of("organizationsEnabled", true));
    var domains = List.of(Map.of("name", "example.com"));
    firm.admin("POST", "/organizations", Map.of("name", "team", "domains", domains));
    String team = "/organizations/" + firm.admin("GET", "/organizations", "").at("/0/id").asText();
    firm.admin("POST", team + "/identity-providers", "google");
    Realm.link("managed");
    assertEquals("error", firm.social("managed").page());
    assertTrue(keycloak.log().contains("cannot be a managed member"));
    assertEquals(Optional.empty(), firm.holdfast().accounts().lookup("managed"));
    firm.load(user("unmanaged"));
    firm.admin("POST", team + "/members", "f:firm:unmanaged");
    assertEquals("in", firm.grant("unmanaged", PASSWORD));
  }

  @Test
  void aPartialImportOverwritesNoAccount() throws Exception {
    realm.load(user("kept"));
    var body = Map.of("ifResourceExists", "OVERWRITE", "users", List.of(user("kept")));
    assertTrue(realm.refusal("POST", "/partialImport", body).contains("holdfast import"));
    assertEquals("in", realm.grant("kept", PASSWORD));
  }

  @Test
  void disablingOutlastsATimedRestriction() throws Exception {
    realm.load(user("paused"));
    realm.command("account", "restrict", "paused", "fraud", "--for", "1d");
    realm.admin("PUT", realm.path("paused"), Map.of("enabled", false));
    accounts.unrestrict("paused", "fraud");
    assertEquals("refused", realm.grant("paused", PASSWORD));
  }

  @Test
  void enablingLiftsOnlyKeycloaksRestrictionsAndDisablingShortensNone() throws Exception {
    realm.load(user("mixed"));
    accounts.restrict("mixed", "login_failures");
    accounts.restrict("mixed", "fraud");
    realm.admin("PUT", realm.path("mixed"), Map.of("enabled", false));
    var all = accounts.get("mixed").orElseThrow().getRestrictionsList();
    assertEquals(3, all.stream().filter(one -> !one.hasExpireTime()).count());
    assertTrue(realm.refusal("PUT", realm.path("mixed"), user("mixed")).contains("[fraud]"));
    assertEquals(all, accounts.get("mixed").orElseThrow().getRestrictionsList());
    accounts.unrestrict("mixed", "fraud");
    realm.enable("mixed");
    assertEquals("in", realm.grant("mixed", PASSWORD));
  }

  @Test
  void mailedLinksEndWithTheSessionsUnlessTheyOnlyVerify() throws Exception {
    Realm shop = unfollowed;
    shop.load(user("posted", "emailVerified", false));
    String path = shop.path("posted");
    Callable<String> last = () -> keycloak.mailbox.links.get("posted@example.com");
    shop.open("forgot-credentials", "").submit("username", "posted");
    String reset = last.call();
    shop.admin("PUT", path + "/execute-actions-email", List.of("UPDATE_PASSWORD"));
    String actions = last.call();
    shop.admin("PUT", path + "/send-verify-email", "");
    assertEquals("info", new Visit().open(actions).page());
    shop.command("account", "end-sessions", "posted");
    assertEquals("error", new Visit().open(reset).page());
    assertEquals("error", new Visit().open(actions).page());
    assertEquals("info", new Visit().open(last.call()).page());
    // Tokens count whole seconds.
    Thread.sleep(1_100);
    shop.admin("PUT", path + "/execute-actions-email", List.of("UPDATE_PASSWORD"));
    assertEquals("info", new Visit().open(last.call()).page());
    assertEquals("error", new Visit().open(actions).page());

    shop.command("account", "end-sessions", "posted");
    changeAction("UPDATE_EMAIL", Map.of("enabled", true, "config", Map.of("verifyEmail", "true")));
    shop.form("posted", PASSWORD, "&kc_action=UPDATE_EMAIL").submit("email", "moved@example.net");
    String move = keycloak.mailbox.links.get("moved@example.net");
    shop.command("account", "end-sessions", "posted");
    assertEquals("error", new Visit().open(move).page());
    changeAction("UPDATE_EMAIL", Map.of("enabled", false));
  }

  /** Release 0.4.0 gave these users the current default groups, and no rows. */
  @Test
  void accountsThatAreOlderThanTheProviderKeepItsFirstDefaults() throws Exception {
    Realm grown = new Realm(keycloak, "grown", "grown");
    keycloak.cluster.command("realm", "create", "grown");
    grown.load(user("early"));
    grown.create(List.of());
    String staff = "/default-groups/" + grown.admin("GET", "/groups", "").at("/0/id").asText();
    grown.admin("PUT", staff, "");
    grown.admin("POST", "/components", keycloak.component("grown", "keycloak"));
    grown.admin("DELETE", staff, "");
    grown.load(user("late"));
    assertTrue(Realm.roles(grown.tokens("early", PASSWORD)).contains("clerk"));
    assertFalse(Realm.roles(grown.tokens("late", PASSWORD)).contains("clerk"));
  }

  @Test
  void aTemporaryPasswordStaysTemporaryInAMerge() throws Exception {
    List<String> profile = List.of("UPDATE_PROFILE");
    for (String name : List.of("asked", "helped")) {
      realm.load(
          user(name, "credentials", List.of(), "requiredActions", profile),
          user(name + "-old", "requiredActions", List.of("UPDATE_PASSWORD")));
      realm.command("account", "merge", name, name + "-old", "--keep-survivor-values");
    }
    // The survivor's own action comes first, and the other one outlasts that visit.
    assertEquals("update-password", realm.form("asked").submit("firstName", "Ann").page());
    assertEquals("refused", realm.grant("asked", PASSWORD));
    realm.form("asked").newPassword("second");
    assertEquals("in", realm.grant("asked", "second"));

    // A password that is replaced first need not be replaced again.
    realm.admin("PUT", realm.path("helped") + "/reset-password", Map.of("value", "second"));
    assertEquals("in", realm.form("helped", "second", "").submit("firstName", "Ann").page());
  }

  /**
   * The rows are those of release 0.3.0, and so is the certificate, which cannot follow changes.
   */
  @Test
  void credentialsInKeycloaksTablesCountAndMove() throws Exception {
    Realm old = new Realm(keycloak, "old", "old");
    keycloak.cluster.command("realm", "create", "old");
    old.load(
        user("both"),
        user("hashed", "credentials", List.of()),
        user("counted"),
        user("gone"),
        user("heir", "credentials", List.of()),
        user("heir2", "credentials", List.of()));
    old.command("account", "merge", "heir", "gone");
    old.create(
        List.of(
            row("both", hash("stale"), app("totp")),
            row("hashed", hash(PASSWORD)),
            row("counted", app("hotp")),
            row("gone", hash("stale"), app("totp"))));
    old.admin("POST", "/components", keycloak.component("old", "login.internal"));
    for (String name : List.of("both", "heir", "counted")) {
      assertEquals("login", old.form(name, "stale", "").page(), name);
      assertEquals("refused", old.grant(name, PASSWORD), name);
    }
    Processes.await("the move", () -> keycloak.log().contains("users of realms/old"));
    assertTrue(new Vault(old.holdfast(), "both").known().stream().anyMatch(Credential::hasTotp));
    assertEquals(
        List.of("password", "otp"),
        old.admin("GET", old.path("both") + "/credentials", "").findValuesAsText("type"));
    assertEquals(1, new Vault(old.holdfast(), "hashed").known().size());
    assertEquals("in", old.grant("hashed", PASSWORD));
    old.command("account", "merge", "heir2", "counted");
    // The last code is the first of RFC 4226.
    for (var login :
        Map.of("both", code(SECRET, 1), "heir", code(SECRET, 1), "heir2", "755224").entrySet()) {
      assertEquals(
          "in", old.grant(login.getKey(), PASSWORD + "&otp=" + login.getValue()), login.getKey());
      assertEquals(
          "refused",
          old.grant(login.getKey(), PASSWORD + "&otp=" + login.getValue()),
          login.getKey());
    }
  }

  @Test
  void aPurgeReachesKeycloakAndThePersonCanReturn() throws Exception {
    Realm.link("erased");
    assertEquals("in", realm.social("erased").page());
    String id = accounts.lookup("erased").orElseThrow().getAccountId();
    assertEquals("identity_provider", activity(id).getLastSuccess().getMethod());
    realm.admin(
        "PUT",
        realm.path("erased"),
        user("erased", "attributes", Map.of("street", List.of("Oak"))));
    assertEquals(4, keycloak.rowsOf("f:held:" + id), "the link, the street and two notes");
    purge(realm, id);
    assertEquals(0, keycloak.rowsOf("f:held:" + id));
    assertEquals(
        "in",
        realm.social("erased").submit("username", "back", "email", "back@example.com").page());
    assertEquals("in", realm.social("erased").page());
  }

  @Test
  void thePurgeOfARealmReachesKeycloak() throws Exception {
    Realm closed = Realm.of("closed", true);
    closed.load(user("first"), user("second"), user("last"));
    closed.command("account", "merge", "last", "second");
    purge(closed, "first");
    assertEquals("in", closed.grant("last", PASSWORD));
    assertEquals(4, keycloak.rowsOf("f:closed:last"), "two notes of the merge, and the usual two");
    keycloak.cluster.command("realm", "delete", "closed", "--confirm", "closed", "--grace", "0s");
    awaitReceipt(closed, "last");
    assertEquals(0, keycloak.rowsOf("f:closed:last"));
  }

  @Test
  void refreshingIsActivityButForgivesNoFailures() throws Exception {
    realm.load(user("offline"));
    JsonNode tokens = realm.tokens("offline", PASSWORD + "&scope=offline_access");
    assertEquals("in", realm.refresh(tokens));
    assertEquals("refresh_token", activity("offline").getLastSuccess().getMethod());
    realm.grant("offline", "wrong");
    assertEquals("in", realm.refresh(tokens));
    assertEquals(1, activity("offline").getFailuresSinceSuccess());
  }

  @Test
  void aLoginWithoutTheSecondFactorsStepResetsTheFailures() throws Exception {
    realm.load(user("clumsy", "credentials", List.of(hash(PASSWORD), People.recoveryCodes("ONE"))));
    assertEquals("in", realm.grant("clumsy", PASSWORD));
    realm.grant("clumsy", "wrong");
    assertEquals(1, activity("clumsy").getFailuresSinceSuccess());
    assertEquals("in", realm.grant("clumsy", PASSWORD));
    assertEquals(0, activity("clumsy").getFailuresSinceSuccess());
  }

  /** The form for a code would tell the guesser that this password was right. */
  @Test
  void aLockThatBeginsDuringTheHashingCounts() throws Exception {
    // A lock may come too late for a quick hash, so each round has a slower one.
    for (int millions = 1; millions <= 64; millions *= 2) {
      String id = "slow" + millions;
      var credentials = List.of(hash(PASSWORD, millions * 1_000_000), app("totp"));
      realm.load(user(id, "credentials", credentials));
      assertFalse(secretsWereRead(id));
      var login = new FutureTask<>(() -> realm.form(id).page());
      new Thread(login).start();
      Processes.await("the read of the hash", () -> login.isDone() || secretsWereRead(id));
      accounts.restrict(id, "login_failures");
      if (login.get().equals("login")) {
        accounts.unrestrict(id, "login_failures");
        assertEquals("otp", realm.form(id).page());
        return;
      }
    }
    fail("each login has ignored the lock");
  }

  @Test
  void aServiceCannotGrantRolesByWritingAnAttribute() throws Exception {
    realm.load(user("climber"));
    accounts.update("climber", draft -> draft.set("realm_roles", List.of("editor")));
    assertFalse(isEditor("climber"));
    assertEquals("refused", realm.grant("climber", PASSWORD));
    assertTrue(
        realm
            .refusal("PUT", realm.path("climber"), Map.of("enabled", true))
            .contains("imported_until"));
  }

  @Test
  void savingTheProviderFailsNoLogin() throws Exception {
    realm.load(user("steady"));
    var saves =
        new FutureTask<Void>(
            () -> {
              for (int round = 0; round < 10; round++) {
                realm.trustImports();
              }
              return null;
            });
    new Thread(saves).start();
    do {
      assertEquals("in", realm.grant("steady", PASSWORD));
    } while (!saves.isDone());
    saves.get();
  }

  @Test
  void anAccountStopsItsNamesakeInKeycloak() throws Exception {
    new Realm(keycloak, realm.name(), null).load(user("twin", "id", "local-twin"));
    JsonNode tokens = realm.tokens("twin", PASSWORD);
    assertEquals("in", realm.refresh(tokens));
    realm.load(user("twin"));
    assertEquals("refused", realm.grant("twin", PASSWORD));
    realm.command("account", "restrict", "twin", "fraud");
    assertEquals("refused", realm.refresh(tokens));
    assertEquals("refused", realm.grant("twin", PASSWORD));
  }

  @Test
  void aLinkEndsWithItsExternalIdentifier() throws Exception {
    realm.load(user("parted", "federatedIdentities", Realm.link("parted")));
    assertEquals("in", realm.social("parted").page());
    accounts.update(
        "parted",
        draft -> draft.account().removeIdentifiers(draft.account().getIdentifiersCount() - 1));
    assertEquals("idp-link-confirm", realm.social("parted").page());
  }

  @Test
  void aResetLinkGoesOnlyWhereHoldfastWouldSendACode() throws Exception {
    realm.load(
        user("typo"),
        user(
            "phoned",
            "emailVerified",
            false,
            "attributes",
            Map.of(
                "phoneNumber", List.of("+442079460020"), "phoneNumberVerified", List.of("true"))));
    accounts.update(
        "typo",
        draft ->
            draft
                .account()
                .addIdentifiersBuilder()
                .setKind(IdentifierKind.IDENTIFIER_KIND_EMAIL)
                .setValue("tpyo@example.com")
                .setPrimary(true));
    for (String typed : List.of("typo", "typo@example.com", "tpyo@example.com")) {
      assertEquals("update-password", realm.reset(typed).page());
      assertEquals(Set.of("typo@example.com"), keycloak.mailbox.links.keySet());
    }
    realm.reset("phoned");
    assertEquals(Map.of(), keycloak.mailbox.links);
    realm.admin(
        "PUT", realm.path("typo"), Map.of("email", "new@example.com", "emailVerified", false));
    assertEquals(
        "new@example.com", realm.admin("GET", realm.path("typo"), "").get("email").asText());
  }

  @Test
  void whatHoldfastRefusesGetsAMessageBesideItsField() throws Exception {
    realm.load(user("left"));
    accounts.delete("left");
    for (String line :
        List.of(
            "uma|left@example.com|email|already exists",
            "left|uma@example.com|username|already exists",
            "12345|uma@example.com|username|Invalid username",
            "uma@work.example|uma@home.example|username|same as the email")) {
      String[] parts = line.split("\\|");
      Visit visit =
          realm
              .open("registrations", "")
              .submit(
                  "username",
                  parts[0],
                  "email",
                  parts[1],
                  "firstName",
                  "U",
                  "lastName",
                  "V",
                  "password",
                  PASSWORD,
                  "password-confirm",
                  PASSWORD);
      assertTrue(
          visit.document().select("#input-error-" + parts[2]).text().contains(parts[3]),
          line + visit.document().text());
    }
    assertTrue(
        realm
            .refusal("POST", "/users", user("uma", "username", "uma@work.example"))
            .contains("same as the email"));
    var unknown =
        People.credential(
            "password", Map.of("value", "AA", "salt", "AA"), Map.of("algorithm", "own"));
    realm.refusal("POST", "/users", user("uma", "credentials", List.of(unknown)));
    assertEquals(Optional.empty(), accounts.lookup("uma@example.com"));
    realm.admin("POST", "/users", user("uma", "username", "uma@example.com"));
    assertEquals("in", realm.grant("uma@example.com", PASSWORD));
  }

  @Test
  void attributesKeepTheirTypes() throws Exception {
    realm.load(user("typed"));
    accounts.update(
        "typed", draft -> draft.set("seats", 3).set("news", true).set("tags", List.of("a", "b")));
    realm.admin(
        "PUT",
        realm.path("typed"),
        user(
            "typed",
            "attributes",
            Map.of("seats", List.of("4"), "news", List.of("false"), "tags", List.of("a"))));
    assertTrue(
        realm
            .refusal(
                "PUT",
                realm.path("typed"),
                user("typed", "attributes", Map.of("seats", List.of("four"))))
            .contains("seats"));
    assertEquals(
        List.of(4L, false, List.of("a")),
        Stream.of("seats", "news", "tags")
            .map(Values.of(accounts.get("typed").orElseThrow())::get)
            .toList());
  }

  @Test
  void wrongSettingsAreRefusedOnSaving() throws Exception {
    JsonNode elsewhere = realm.admin("GET", "/components/held", "");
    elsewhere.withObject("/config").putArray("cluster").add(UUID.randomUUID().toString());
    assertTrue(realm.refusal("PUT", "/components/held", elsewhere).contains("WRONG_CLUSTER"));
    assertTrue(
        realm
            .refusal("POST", "/components", keycloak.component("hled", "keycloak"))
            .contains("REALM_NOT_FOUND"));
    assertTrue(
        realm
            .refusal("PUT", "/components/held", keycloak.component("held", "reader.internal"))
            .contains("ROLE_MISSING"));
  }

  private static void changeAction(String alias, Map<String, ?> fields) throws Exception {
    String path = "/authentication/required-actions/" + alias;
    ObjectNode action = (ObjectNode) unfollowed.admin("GET", path, "");
    fields.forEach(action::putPOJO);
    unfollowed.admin("PUT", path, action);
  }

  private static Set<String> actions(String name) throws Exception {
    JsonNode actions = unfollowed.admin("GET", unfollowed.path(name), "").get("requiredActions");
    return Set.of(Keycloak.JSON.treeToValue(actions, String[].class));
  }

  private static Callable<String> refreshing(Realm realm, JsonNode tokens) {
    return () -> realm.refresh(tokens);
  }

  /** Purges an account, and waits until its receipt lists Keycloak. */
  private static void purge(Realm realm, String id) throws Exception {
    Processes.await("the consumer", () -> realm.command("consumer", "list").contains("keycloak-"));
    realm.command("account", "purge", id, "--reason", "asked");
    awaitReceipt(realm, id);
  }

  private static void awaitReceipt(Realm realm, String id) throws InterruptedException {
    var request =
        GetErasureReceiptRequest.newBuilder().setName(realm.holdfast().accountName(id)).build();
    Processes.await(
        "the acknowledgement",
        () ->
            realm
                    .holdfast()
                    .call(PrivacyServiceGrpc.getGetErasureReceiptMethod(), request)
                    .getAcknowledgedConsumersCount()
                == 1);
  }

  private static Map<String, Object> row(String account, Map<?, ?>... credentials) {
    return Map.of("id", "f:old:" + account, "credentials", credentials);
  }

  private static boolean isEditor(String name) throws Exception {
    return realm
        .admin("GET", realm.path(name) + "/role-mappings/realm", "")
        .findValuesAsText("name")
        .contains("editor");
  }

  private static LoginActivity activity(String id) {
    return new Vault(realm.holdfast(), id).list().getActivity();
  }

  private static boolean secretsWereRead(String id) throws Exception {
    return realm
        .command(
            "access", "audit", "--kind", "credential-read", "--account", id, "--output", "json")
        .contains("GetLoginRecord");
  }
}
