package dev.holdfast.keycloak;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import dev.holdfast.Holdfast;
import dev.holdfast.Values;
import dev.holdfast.testing.Cluster;
import dev.holdfast.testing.Processes;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountState;
import dev.holdfast.v1.CredentialKind;
import dev.holdfast.v1.CredentialServiceGrpc;
import dev.holdfast.v1.GetLoginRecordRequest;
import dev.holdfast.v1.GetLoginRecordResponse;
import dev.holdfast.v1.Restriction;
import dev.holdfast.v1.VerificationState;
import java.io.File;
import java.net.http.HttpResponse;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.keycloak.models.utils.Base32;
import org.openqa.selenium.By;
import org.openqa.selenium.chrome.ChromeDriver;
import org.openqa.selenium.chrome.ChromeDriverService;
import org.openqa.selenium.chrome.ChromeOptions;

/** The real Keycloak on three nodes, set up as docs/keycloak.md says, and used in a browser. */
class KeycloakIT {
  private static final String SECRET = "12345678901234567890";

  /** A hash of "pässword", made by libxcrypt. */
  private static final String BCRYPT =
      "$2b$04$abcdefghijklmnopqrstuum174eFeoTj0DHmtuueFaS3Wde4P7wHG";

  private static Keycloak keycloak;
  private static Path directory;
  private static Cluster cluster;
  private static Holdfast holdfast;
  private static ChromeDriver browser;
  private static String server;

  @BeforeAll
  static void start() throws Exception {
    File chromium = program("chromium");
    File chromedriver = program("chromedriver");
    assumeTrue(chromium != null && chromedriver != null, "chromium or chromedriver is missing");
    keycloak = Keycloak.shared();
    directory = keycloak.directory;
    cluster = keycloak.cluster;
    holdfast = keycloak.holdfast;
    server = keycloak.address;
    String noBus = keycloak.noBus;
    admin(
        "POST",
        "",
        """
        {"realm": "shop", "enabled": true, "registrationAllowed": true,
         "passwordPolicy": "length(8)", "roles": {"realm": [{"name": "editor"}]},
         "clients": [{"clientId": "web", "publicClient": true, "redirectUris": ["%s/*"]}]}
        """
            .formatted(server));
    keycloak.runPage("create components");

    ChromeOptions options =
        new ChromeOptions()
            .setBinary(chromium)
            .addArguments(
                "--headless",
                "--disable-gpu",
                "--disable-quic",
                "--no-first-run",
                "--disable-background-networking",
                "--disable-component-update",
                "--disable-sync",
                "--no-proxy-server",
                "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
                "--user-data-dir=" + directory.resolve("browser"));
    // After a login, the password manager opens a dialog that takes the clicks meant for the page.
    options.setExperimentalOption(
        "prefs",
        Map.of(
            "credentials_enable_service", false, "profile.password_manager_leak_detection", false));
    if (System.getProperty("user.name").equals("root")) {
      options.addArguments("--no-sandbox");
    }
    browser =
        new ChromeDriver(
            new ChromeDriverService.Builder()
                .usingDriverExecutable(chromedriver)
                .withEnvironment(
                    Map.of("DBUS_SYSTEM_BUS_ADDRESS", noBus, "DBUS_SESSION_BUS_ADDRESS", noBus))
                .build(),
            options);
  }

  @AfterAll
  static void stop() throws Exception {
    if (browser != null) {
      browser.quit();
      keycloak.assertNoSecretIsLogged();
    }
  }

  @Test
  void aPersonRegistersAndChangesThePassword() throws Exception {
    open("registrations", "");
    submit(
        Map.of(
            "username",
            "mia",
            "email",
            "mia@example.com",
            "firstName",
            "Mia",
            "lastName",
            "Ito",
            "password",
            "correct horse",
            "password-confirm",
            "correct horse"));
    assertLoggedIn();
    Account mia = holdfast.accounts().lookup("mia@example.com").orElseThrow();
    assertEquals(2, mia.getRevision(), "one write for the fields, and one for the password");
    assertEquals("Mia Ito", mia.getDisplayName());
    assertEquals(Map.of("given_name", "Mia", "family_name", "Ito"), Values.of(mia));

    logIn("mia", "correct horse", "&kc_action=UPDATE_PASSWORD");
    submit(Map.of("password-new", "short", "password-confirm", "short"));
    assertPageSays("minimum length 8");
    submit(Map.of("password-new", "battery staple", "password-confirm", "battery staple"));
    assertLoggedIn();
    logIn("mia", "correct horse", "");
    assertPageSays("Invalid username or password");
    assertEquals(1, record(mia.getAccountId()).getActivity().getFailuresSinceSuccess());
    logIn("MIA@example.com", "battery staple", "");
    assertLoggedIn();
    logIn("not a name!", "battery staple", "");
    assertPageSays("Invalid username or password");
  }

  @Test
  void anImportedHashWorksUntilTheAccountIsRestricted() throws Exception {
    imported("grace");
    String stamp = record("grace").getSessionStamp();
    logIn("grace@example.com", "pässword", "");
    String refresh =
        "grant_type=refresh_token&client_id=web&refresh_token="
            + field(
                token(
                        "shop",
                        "grant_type=authorization_code&client_id=web&redirect_uri="
                            + server
                            + "/realms/shop&code="
                            + assertLoggedIn())
                    .body(),
                "refresh_token");
    assertTrue(
        record("grace").getCredentials(0).getPasswordHash().getHash().startsWith("$argon2id"));
    assertTrue(record("grace").getCredentials(0).hasLastUseTime());
    assertEquals(stamp, record("grace").getSessionStamp());
    assertEquals(200, token("shop", refresh).statusCode());

    cluster.command("account", "restrict", "grace", "fraud", "--actor", "kim");
    assertTrue(token("shop", refresh).body().contains("Session not active"));
    logIn("grace@example.com", "pässword", "");
    assertFalse(browser.getCurrentUrl().contains("&code="));
    assertTrue(
        keycloak
            .refusal("PUT", "/shop/users/f:shop:grace", Map.of("enabled", true))
            .contains("lifts [fraud]"));
    assertEquals(AccountState.ACCOUNT_STATE_SUSPENDED, record("grace").getState());
    cluster.command("account", "unrestrict", "grace", "fraud", "--actor", "kim");
    logIn("grace@example.com", "pässword", "");
    assertLoggedIn();
  }

  @Test
  void aLoginSucceedsWhileTheLeaderIsKilled() throws Exception {
    imported("ada");
    for (int round = 0; round < 2; round++) {
      open("auth", "");
      browser.findElement(By.id("username")).sendKeys("ada@example.com");
      browser.findElement(By.id("password")).sendKeys("pässword");
      int killed = cluster.killLeader();
      submit(Map.of());
      cluster.start(killed);
      assertLoggedIn();
    }
  }

  @Test
  void anImportedAuthenticatorAppIsRequiredAndEachCodeWorksOnce() throws Exception {
    imported("linus");
    addAppInHoldfast("linus", SECRET);
    logIn("linus@example.com", "pässword", "");
    String code = People.code(SECRET, 0);
    submit(Map.of("otp", code));
    assertLoggedIn();
    logIn("linus@example.com", "pässword", "");
    submit(Map.of("otp", code));
    assertPageSays("Invalid authenticator code");
  }

  @Test
  void withTwoAppsTheCodeOfTheChosenOneIsASuccess() throws Exception {
    imported("edsger");
    String own = addAppInKeycloak("edsger");
    addAppInHoldfast("edsger", SECRET);
    for (String secret : List.of(own, SECRET)) {
      logIn("edsger@example.com", "pässword", "");
      submit(Map.of("otp", People.code(secret, 100)));
      assertPageSays("Invalid authenticator code");
      assertEquals(1, record("edsger").getActivity().getFailuresSinceSuccess());
      browser.findElement(By.id("kc-otp-credential-" + (secret.equals(own) ? 0 : 1))).click();
      submit(Map.of("otp", People.code(secret, 1)));
      assertLoggedIn();
      assertEquals(0, record("edsger").getActivity().getFailuresSinceSuccess());
    }
  }

  @Test
  void aCodeOfAnAppThatWasAddedTwiceWorksOnce() throws Exception {
    imported("barbara");
    String secret = addAppInKeycloak("barbara");
    addAppInHoldfast("barbara", secret);
    logIn("barbara@example.com", "pässword", "");
    String code = People.code(secret, 1);
    submit(Map.of("otp", code));
    assertLoggedIn();
    logIn("barbara@example.com", "pässword", "");
    submit(Map.of("otp", code));
    assertPageSays("Invalid authenticator code");
  }

  @Test
  void anAdministratorManagesUsers() throws Exception {
    admin(
        "POST",
        "/shop/users",
        """
        {"username": "ken", "email": "ken@example.com", "emailVerified": true, "enabled": true}\
        """);
    Account ken = holdfast.accounts().lookup("ken").orElseThrow();
    assertEquals(
        VerificationState.VERIFICATION_STATE_VERIFIED,
        ken.getIdentifiers(0).getVerification().getState());
    String id = "f:shop:" + ken.getAccountId();
    for (String query : List.of("", "?search=ken", "?email=ken@example.com&exact=true")) {
      assertTrue(admin("GET", "/shop/users" + query, "").contains(id), query);
    }
    admin(
        "PUT",
        "/shop/users/" + id,
        """
        {"email": "ken@example.org", "emailVerified": false, "firstName": "Ken", "enabled": false}\
        """);
    ken = holdfast.accounts().lookup("ken@example.org").orElseThrow();
    assertEquals(2, ken.getRevision());
    assertEquals("Ken", ken.getDisplayName());
    assertEquals(
        List.of("keycloak"), ken.getRestrictionsList().stream().map(Restriction::getCode).toList());
    admin("PUT", "/shop/users/" + id, "{\"enabled\": true, \"emailVerified\": true}");
    assertEquals(AccountState.ACCOUNT_STATE_ACTIVE, record(ken.getAccountId()).getState());
    assertTrue(admin("GET", "/shop/users/" + id, "").contains("\"emailVerified\":true"));

    admin("DELETE", "/shop/users/" + id, "");
    assertEquals(
        AccountState.ACCOUNT_STATE_PENDING_DELETION, record(ken.getAccountId()).getState());
    assertEquals("[]", admin("GET", "/shop/users?search=ken", ""));
    String reserved =
        assertThrows(
                IllegalStateException.class,
                () -> admin("POST", "/shop/users", "{\"username\": \"ken\"}"))
            .getMessage();
    assertTrue(reserved.startsWith("409"), reserved);
    String invalid =
        assertThrows(
                IllegalStateException.class,
                () ->
                    admin(
                        "POST",
                        "/shop/components",
                        """
                        {"name": "wrong", "providerId": "holdfast",
                         "config": {"endpoints": ["127.0.0.1"]},
                         "providerType": "org.keycloak.storage.UserStorageProvider"}\
                        """))
            .getMessage();
    assertTrue(invalid.contains("HOST:PORT"), invalid);
  }

  @Test
  void thePageAlsoSetsUpASecondRealm() throws Exception {
    Realm outlet = new Realm(keycloak, "outlet", "default");
    outlet.create(List.of());
    keycloak.run(Keycloak.page("create components").replace("shop", "outlet"));
    outlet.load(People.user("second"));
    assertEquals("in", outlet.grant("second", People.PASSWORD));
    outlet.admin("DELETE", "", "");
  }

  @Test
  void theUsersOfARealmMoveAsThePageSays() throws Exception {
    Realm shop = new Realm(keycloak, "shop", "default");
    var users =
        Map.of(
            "ifResourceExists",
            "FAIL",
            "users",
            List.of(
                People.user("otto", "realmRoles", List.of("default-roles-shop", "editor")),
                People.user("bare"),
                People.user("aged", "realmRoles", List.of())));
    shop.admin("POST", "/partialImport", users);
    assertEquals("in", shop.form("otto").page());
    assertAnOldPasswordExpiresAndNoRoleIsAdded(shop);
    Files.writeString(
        Files.createDirectory(directory.resolve("export")).resolve("shop-users-0.json"),
        Keycloak.json(Map.of("realm", "shop", "users", users.get("users"))));
    keycloak.runPage("holdfast import");
    assertEquals("login", shop.form("otto").page());
    assertTrue(keycloak.log().contains("while Keycloak has a double"));
    keycloak.runPage("kcadm.sh delete");
    assertAnOldPasswordExpiresAndNoRoleIsAdded(shop);
    shop.admin("PUT", shop.path("aged") + "/reset-password", Map.of("value", "a newer one"));
    assertTrue(
        shop.admin("GET", shop.path("aged") + "/credentials", "").at("/0/createdDate").asLong()
            > 1_700_000_000_000L);
    assertEquals("in", shop.form("otto").page());
    assertTrue(
        shop.admin("GET", shop.path("otto") + "/role-mappings", "").toString().contains("editor"));
    shop.command("account", "restrict", "otto", "fraud");
    assertEquals("login", shop.form("otto").page());
  }

  @Test
  void aKeyThatTheFlowDoesNotAskForStopsTheLogin() throws Exception {
    Realm shop = new Realm(keycloak, "shop", "default");
    shop.load(
        People.user(
            "kurt",
            "credentials",
            List.of(People.hash(People.PASSWORD), new SecurityKey().credential("webauthn"))));
    assertTrue(shop.form("kurt").lacksSecondFactor());
    assertTrue(keycloak.log().contains("kurt cannot log in: it requires a second factor"));
  }

  private static void assertAnOldPasswordExpiresAndNoRoleIsAdded(Realm shop) throws Exception {
    assertEquals("in", shop.form("bare").page());
    assertEquals(
        "[]", shop.admin("GET", shop.path("bare") + "/role-mappings/realm", "").toString());
    shop.admin("PUT", "", Map.of("passwordPolicy", "forceExpiredPasswordChange(365)"));
    try {
      assertEquals("update-password", shop.form("aged").page());
    } finally {
      shop.admin("PUT", "", Map.of("passwordPolicy", "length(8)"));
    }
  }

  private static void imported(String id) throws Exception {
    Files.writeString(
        directory.resolve(id + ".jsonl"),
        """
        {"user_id": "%1$s", "email": "%1$s@example.com", "given_name": "A", "family_name": "B", \
        "password_hash": "%2$s"}
        """
            .formatted(id, BCRYPT));
    cluster.command("import", id + ".jsonl", "--from", "auth0");
  }

  /** Returns the app's secret. Its current code is used up. */
  private static String addAppInKeycloak(String id) throws Exception {
    logIn(id + "@example.com", "pässword", "&kc_action=CONFIGURE_TOTP");
    String secret = browser.findElement(By.id("totpSecret")).getDomProperty("value");
    submit(Map.of("totp", People.code(secret, 0), "userLabel", "phone"));
    assertLoggedIn();
    return secret;
  }

  private static void addAppInHoldfast(String id, String secret) throws Exception {
    Files.writeString(
        directory.resolve("totp.txt"), Base32.encode(secret.getBytes(StandardCharsets.UTF_8)));
    cluster.command("credential", "add", id, "--kind", "totp", "--from", "totp.txt");
  }

  private static GetLoginRecordResponse record(String id) {
    return holdfast.call(
        CredentialServiceGrpc.getGetLoginRecordMethod(),
        GetLoginRecordRequest.newBuilder()
            .setName(holdfast.accountName(id))
            .addCredentialKinds(CredentialKind.CREDENTIAL_KIND_PASSWORD_HASH)
            .build());
  }

  /** Opens a page of the login flow, without a session. */
  private static void open(String page, String parameters) {
    browser.executeCdpCommand("Network.clearBrowserCookies", Map.of());
    browser.get(
        server
            + "/realms/shop/protocol/openid-connect/"
            + page
            + "?client_id=web&response_type=code&redirect_uri="
            + server
            + "/realms/shop"
            + parameters);
  }

  private static void logIn(String name, String password, String parameters) throws Exception {
    open("auth", parameters);
    submit(Map.of("username", name, "password", password));
  }

  private static void submit(Map<String, String> fields) throws Exception {
    fields.forEach((id, text) -> browser.findElement(By.id(id)).sendKeys(text));
    // A click can miss: leaving a field may show a message that moves the button.
    browser.executeScript(
        "window.submitted = true; setTimeout(() => arguments[0].click())",
        browser.findElement(By.cssSelector("form [type=submit]")));
    Processes.await(
        "the next page",
        () ->
            (Boolean)
                browser.executeScript(
                    "return !window.submitted && document.readyState == 'complete'"));
  }

  /** Returns the authorization code. */
  private static String assertLoggedIn() {
    String address = browser.getCurrentUrl();
    assertTrue(
        address.startsWith(server + "/realms/shop?") && address.contains("&code="),
        () -> browser.findElement(By.tagName("body")).getText());
    return address.replaceFirst(".*&code=([^&]*).*", "$1");
  }

  private static void assertPageSays(String text) {
    String page = browser.findElement(By.tagName("body")).getText();
    assertTrue(page.contains(text), page);
  }

  private static String admin(String method, String path, String json) throws Exception {
    return keycloak.admin(method, path, json).toString();
  }

  private static HttpResponse<String> token(String realm, String form) throws Exception {
    return keycloak.token(realm, form);
  }

  private static String field(String json, String name) {
    assertTrue(json.contains(name), json);
    return json.replaceFirst(".*\"" + name + "\":\"([^\"]*)\".*", "$1");
  }

  private static File program(String name) {
    return Arrays.stream(System.getenv("PATH").split(File.pathSeparator))
        .map(folder -> new File(folder, name))
        .filter(File::canExecute)
        .findFirst()
        .orElse(null);
  }
}
