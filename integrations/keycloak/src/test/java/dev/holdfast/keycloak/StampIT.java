package dev.holdfast.keycloak;

import static dev.holdfast.keycloak.People.PASSWORD;
import static dev.holdfast.keycloak.People.SECRET;
import static dev.holdfast.keycloak.People.app;
import static dev.holdfast.keycloak.People.code;
import static dev.holdfast.keycloak.People.hash;
import static dev.holdfast.keycloak.People.user;
import static dev.holdfast.v1.AccountState.ACCOUNT_STATE_ACTIVE;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.holdfast.passwords.Passwords;
import dev.holdfast.testing.Processes;
import dev.holdfast.v1.Credential;
import dev.holdfast.v1.CredentialServiceGrpc;
import dev.holdfast.v1.GetLoginRecordRequest;
import dev.holdfast.v1.GetLoginRecordResponse;
import io.grpc.Server;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import io.grpc.stub.StreamObserver;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/**
 * Keycloak's sessions end when Holdfast ends those of their account, and only then. The certificate
 * of "unwatched" cannot follow changes, so each request must notice by itself.
 */
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
class StampIT {
  private static final List<String> IN = List.of("in", "in", "in");
  private static final List<String> OUT = List.of("login", "refused", "refused");
  private static final String OFFLINE = "&scope=offline_access";

  Keycloak keycloak;
  private Realm unwatched;
  private Realm followed;

  /** A browser's session, a refresh token and an offline token. */
  private record Devices(Realm realm, Visit browser, JsonNode online, JsonNode offline) {
    static Devices of(Realm realm, String user, String password) throws Exception {
      return new Devices(
          realm,
          realm.form(user, password, ""),
          realm.tokens(user, password),
          realm.tokens(user, password + OFFLINE));
    }

    /** With two servers, this uses the one that has not made them. */
    List<String> use() throws Exception {
      Realm other = other(realm);
      return List.of(
          browser.open(other.address("auth", "")).page(),
          other.refresh(online),
          other.refresh(offline));
    }
  }

  Keycloak open() throws Exception {
    return Keycloak.shared();
  }

  @BeforeAll
  void start() throws Exception {
    keycloak = open();
    unwatched = create("unwatched", "login.internal");
    followed = create("followed", "keycloak");
  }

  @ParameterizedTest
  @ValueSource(strings = {"account", "realm", "ban", "disabling", "password", "deletion", "link"})
  void eachEndOfSessionsReachesAllDevices(String way) throws Exception {
    String id = "lost-" + way;
    unwatched.load(user(id, "federatedIdentities", link(id)));
    Devices old = Devices.of(unwatched, id, PASSWORD);
    assertEquals(IN, old.use());
    // Keycloak sees no request while the account is banned or deleted.
    switch (way) {
      case "account" -> unwatched.command("account", "end-sessions", id);
      case "realm" ->
          keycloak.cluster.command("realm", "end-sessions", "unwatched", "--confirm", "unwatched");
      case "ban" -> {
        unwatched.command("account", "restrict", id, "fraud");
        unwatched.command("account", "unrestrict", id, "fraud");
      }
      case "disabling" -> {
        unwatched.admin("PUT", unwatched.path(id), Map.of("enabled", false));
        unwatched.holdfast().accounts().unrestrict(id, "keycloak");
      }
      case "password" -> reset(unwatched, id, PASSWORD);
      case "deletion" -> {
        unwatched.holdfast().accounts().delete(id);
        unwatched.command("account", "undelete", id);
      }
      default ->
          unwatched
              .holdfast()
              .accounts()
              .update(
                  id,
                  draft ->
                      draft.account().removeIdentifiers(draft.account().getIdentifiersCount() - 1));
    }
    assertEquals(OUT, old.use());
    assertEquals("in", old.browser.submit("username", id, "password", PASSWORD).page());
    Devices fresh = Devices.of(unwatched, id, PASSWORD);
    assertEquals(List.of("in", "refused", "refused"), old.use());
    assertEquals(IN, fresh.use());
  }

  @Test
  void codesAccessTokensAndImpersonationsEndToo() throws Exception {
    unwatched.load(user("coded"));
    Callable<String> exchange = exchanging(unwatched.form("coded"));
    String token =
        unwatched.tokens("coded", PASSWORD + "&scope=openid").at("/access_token").asText();
    String info = keycloak.otherAddress + "/realms/unwatched/protocol/openid-connect/userinfo";
    Callable<Integer> ask =
        () -> Keycloak.send("GET", info, "", "Authorization", "Bearer " + token).statusCode();
    assertEquals(200, ask.call());
    // Nothing fetches this session before the end.
    unwatched.admin("POST", unwatched.path("coded") + "/impersonation", "");
    unwatched.command("account", "end-sessions", "coded");
    assertEquals(401, ask.call());
    assertTrue(exchange.call().contains("invalid_grant"));
    assertEquals(0, unwatched.admin("GET", unwatched.path("coded") + "/sessions", "").size());

    Visit granting = unwatched.form("coded", PASSWORD, OFFLINE);
    JsonNode offline = Keycloak.JSON.readTree(exchanging(granting).call());
    assertTrue(offline.has("refresh_token"), offline.toString());
    unwatched.command("account", "end-sessions", "coded");
    assertEquals("refused", other(unwatched).refresh(offline));
  }

  @Test
  void anUnfinishedLoginEnds() throws Exception {
    unwatched.load(
        user("halfway", "credentials", List.of(hash(PASSWORD), app("totp"))), user("asked"));
    Visit second = unwatched.form("halfway");
    assertEquals("otp", second.page());
    reset(unwatched, "halfway", "second");
    assertEquals("error", second.submit("otp", code(SECRET, 0)).page());

    // It gets as far as a redirect, and follows that only after the end.
    Visit cookie = unwatched.form("asked").pauseAtRedirect();
    cookie.open(unwatched.address("auth", "&kc_action=UPDATE_PASSWORD"));
    unwatched.command("account", "end-sessions", "asked");
    assertEquals("error", cookie.resume().page());
  }

  /** The account does not exist yet when the request of a sign-up begins. */
  @Test
  void aSignUpEnds() throws Exception {
    assertEquals("error", signUpAndEnd("paused", "&kc_action=CONFIGURE_TOTP").resume().page());
    Visit finished = signUpAndEnd("joined", "").resume();
    assertEquals("login", finished.open(other(unwatched).address("auth", "")).page());
  }

  @Test
  void aLoginRightAfterAResetSurvives() throws Exception {
    followed.load(user("prompt"));
    Visit mistyped = followed.form("prompt", "wrong", "");
    reset(followed, "prompt", "second");
    assertEquals("in", mistyped.submit("username", "prompt", "password", "second").page());
    for (int round = 0; round < 5; round++) {
      reset(followed, "prompt", "round" + round);
      Devices fresh = Devices.of(followed, "prompt", "round" + round);
      assertEquals(IN, fresh.use());
    }
  }

  /** The second tab's session gets the ID of the session that has ended. */
  @Test
  void aLoginInASecondTabBringsNoTokenBack() throws Exception {
    unwatched.load(user("tabbed"));
    Visit first = unwatched.open("auth", "");
    Visit second = first.newTab().open(unwatched.address("auth", ""));
    first.submit("username", "tabbed", "password", PASSWORD);
    JsonNode old = Keycloak.JSON.readTree(exchanging(first).call());
    assertEquals("in", unwatched.refresh(old));
    // Keycloak compares whole seconds, and allows one more.
    Thread.sleep(2_100);
    reset(unwatched, "tabbed", "second");
    assertEquals("in", second.submit("username", "tabbed", "password", "second").page());
    JsonNode fresh = Keycloak.JSON.readTree(exchanging(second).call());
    assertEquals("refused", other(unwatched).refresh(old));
    assertEquals("in", other(unwatched).refresh(fresh));
  }

  /** The follower and a busy client see each new stamp before the sessions have it. */
  @Test
  void keycloaksOwnChangesEndNoSession() throws Exception {
    followed.load(user("own", "federatedIdentities", link("own")));
    String path = followed.path("own");
    Devices devices = Devices.of(followed, "own", PASSWORD);
    var changes =
        new FutureTask<Void>(
            () -> {
              String password = PASSWORD;
              for (int round = 0; round < 3; round++) {
                Visit visit = followed.form("own", password, "&kc_action=UPDATE_PASSWORD");
                password = "chosen" + round;
                assertEquals("in", visit.newPassword(password).page());
                assertEquals("in", visit.open(other(followed).address("auth", "")).page());
                followed.admin("PUT", path + "/reset-password", Map.of("value", password));
              }
              followed.admin("PUT", path + "/disable-credential-types", List.of("password"));
              followed.admin("PUT", path, Map.of("credentials", List.of(app("totp"), hash("new"))));
              followed.admin("PUT", path + "/disable-credential-types", List.of("otp"));
              followed.admin("DELETE", path + "/federated-identity/google", "");
              return null;
            });
    new Thread(changes).start();
    do {
      assertEquals(IN, devices.use());
    } while (!changes.isDone());
    changes.get();
    assertEquals(IN, devices.use());

    Visit visit = followed.form("own", "new", "&kc_action=UPDATE_PASSWORD");
    visit.submit("password-new", "last", "password-confirm", "last", "logout-sessions", "on");
    assertEquals("in", visit.open(followed.address("auth", "")).page());
    assertEquals(List.of("login", "refused"), devices.use().subList(0, 2));
  }

  /** A login by cookie writes its stamp to the session, and may commit after a change has. */
  @Test
  void aLoginByCookieDuringAChangeKeepsItsSession() throws Exception {
    unwatched.load(user("busy"));
    String path = unwatched.path("busy");
    var isDone = new AtomicBoolean();
    List<FutureTask<Void>> browsers = new ArrayList<>();
    for (int count = 0; count < 6; count++) {
      Visit browser = unwatched.form("busy");
      browsers.add(
          new FutureTask<>(
              () -> {
                for (boolean isLast = false; !isLast; ) {
                  isLast = isDone.get();
                  assertEquals("in", browser.open(other(unwatched).address("auth", "")).page());
                }
                return null;
              }));
    }
    browsers.forEach(browser -> new Thread(browser).start());
    try {
      for (int round = 0; round < 30; round++) {
        unwatched.admin("PUT", path, Map.of("credentials", List.of(hash("round" + round))));
      }
    } finally {
      isDone.set(true);
    }
    for (var browser : browsers) {
      browser.get();
    }
  }

  @Test
  void keycloaksOwnChangeBringsNoSessionBack() throws Exception {
    unwatched.load(user("robbed"), user("barred"));
    Devices robbed = Devices.of(unwatched, "robbed", PASSWORD);
    unwatched.command("account", "end-sessions", "robbed");
    unwatched.admin("PUT", unwatched.path("robbed") + "/reset-password", Map.of("value", "next"));
    assertEquals(OUT, robbed.use());

    Devices barred = Devices.of(unwatched, "barred", PASSWORD);
    var both = Map.of("enabled", false, "credentials", List.of(hash("next")));
    unwatched.admin("PUT", unwatched.path("barred"), both);
    unwatched.enable("barred");
    assertEquals(OUT, barred.use());
  }

  @Test
  void aLockAndOtherChangesEndNothing() throws Exception {
    followed.load(user("edited"));
    Devices devices = Devices.of(followed, "edited", PASSWORD);
    followed.holdfast().accounts().update("edited", draft -> draft.displayName("Edited"));
    followed.holdfast().accounts().restrict("edited", "login_failures");
    followed.holdfast().accounts().unrestrict("edited", "login_failures");
    assertEquals(IN, devices.use());
  }

  @Test
  void clientsAreToldWithoutARequestOrAreNamedInTheLog() throws Exception {
    try (var told = new Application(200)) {
      var back = Map.of("attributes", Map.of("backchannel.logout.url", told.address()));
      followed.load(user("told"));
      for (var one : Map.of("back", back, "front", Map.of("frontchannelLogout", true)).entrySet()) {
        ObjectNode client = Keycloak.JSON.valueToTree(one.getValue());
        client.put("clientId", one.getKey()).put("publicClient", true);
        followed.admin("POST", "/clients", client.put("directAccessGrantsEnabled", true));
        String form = "grant_type=password&username=told&password=%s&client_id=%s";
        var answer = keycloak.token("followed", form.formatted(PASSWORD, one.getKey()));
        assertEquals(200, answer.statusCode());
      }
      followed.command("account", "end-sessions", "told");
      Processes.await(
          "the logouts",
          () ->
              !told.received("logout_token").isEmpty()
                  && keycloak.log().contains("client front of f:followed:told has missed"));
      assertEquals(1, told.received("logout_token").size());
    }
  }

  /** With the setting off, sessions have no note, like those of earlier releases. */
  @Test
  void anUpgradeLogsNobodyOutAndReachesIdleSessions() throws Exception {
    Realm earlier = create("earlier", "keycloak");
    awaitVisit(earlier, 0);
    earlier.load(user("stays"), user("idle"));
    assertTrue(
        earlier
            .refusal("PUT", "/components/earlier", with(earlier, "end_sessions", "no"))
            .contains("true or false"));
    earlier.admin("PUT", "/components/earlier", with(earlier, "end_sessions", "false"));
    Processes.await("the visit", () -> visits(earlier, "\\d+") >= 2);
    Devices stays = Devices.of(earlier, "stays", PASSWORD);
    Devices idle = Devices.of(earlier, "idle", PASSWORD);
    earlier.command("account", "end-sessions", "stays");
    assertEquals(IN, stays.use());

    earlier.load(user("third"));
    earlier.path("third");
    earlier.admin("PUT", "/components/earlier", with(earlier, "end_sessions", "true"));
    awaitVisit(earlier, 3);
    assertEquals(IN, stays.use());
    keycloak.cluster.command("realm", "end-sessions", "earlier", "--confirm", "earlier");
    assertEquals(OUT, idle.use());
    assertEquals(OUT, stays.use());
  }

  @Test
  void anUnreadableStampRefusesAndEndsNothing() throws Exception {
    Realm away = create("away", "login.internal");
    away.load(user("patient"));
    Devices devices = Devices.of(away, "patient", PASSWORD);
    away.admin("PUT", "/components/away", with(away, "timeout", "2s"));
    keycloak.cluster.nodes().forEach(Processes::kill);
    try {
      for (JsonNode tokens : List.of(devices.online, devices.offline)) {
        String form =
            "client_id=web&grant_type=refresh_token&refresh_token="
                + tokens.at("/refresh_token").asText();
        var answer = Keycloak.token(keycloak.otherAddress, "away", form);
        assertEquals(500, answer.statusCode(), answer.body());
      }
      assertTrue(devices.browser.status(other(away).address("auth", "")) >= 400);
    } finally {
      List.of(1, 2, 3).forEach(keycloak.cluster::start);
    }
    Processes.await(
        "the cluster",
        () -> away.admin("PUT", "/components/away", with(away, "timeout", "60s")) != null);
    assertEquals(IN, devices.use());
  }

  /** No ban would end the sessions of its users. */
  @Test
  void aServerWithoutStampsIsTooOld() throws Exception {
    var records =
        new CredentialServiceGrpc.CredentialServiceImplBase() {
          @Override
          public void getLoginRecord(
              GetLoginRecordRequest request, StreamObserver<GetLoginRecordResponse> out) {
            var record = GetLoginRecordResponse.newBuilder();
            record.getAccountBuilder().setAccountId("ada").setState(ACCOUNT_STATE_ACTIVE);
            out.onNext(record.build());
            out.onCompleted();
          }
        };
    var address = new InetSocketAddress("127.0.0.1", 0);
    Server server = NettyServerBuilder.forAddress(address).addService(records).build().start();
    try {
      Realm old = new Realm(keycloak, "dated", "dated");
      old.create(List.of());
      ObjectNode component = keycloak.component("dated", "keycloak");
      component.putObject("config").putArray("endpoints").add("127.0.0.1:" + server.getPort());
      old.admin("POST", "/components", component);
      assertThrows(IllegalStateException.class, () -> old.admin("GET", "/users/f:dated:ada", ""));
      Processes.await("the log", () -> keycloak.log().contains("older than this provider"));
      old.admin("DELETE", "", "");
    } finally {
      server.shutdownNow();
    }
  }

  /** The stamp comes with the account. Only a change of credentials reads it once more. */
  @Test
  void aRequestMakesAtMostOneMoreRead() throws Exception {
    unwatched.load(user("counted"));
    Devices devices = Devices.of(unwatched, "counted", PASSWORD);
    String password = unwatched.path("counted") + "/reset-password";
    List<Long> reads =
        List.of(
            reads(() -> unwatched.refresh(devices.online)),
            reads(() -> unwatched.refresh(devices.offline)),
            reads(() -> devices.browser.open(unwatched.address("auth", ""))),
            reads(() -> unwatched.grant("counted", PASSWORD)),
            reads(() -> unwatched.form("counted")),
            reads(() -> unwatched.admin("PUT", password, Map.of("value", PASSWORD))));
    assertEquals(List.of(3L, 3L, 4L, 5L, 5L, 6L), reads);
    assertEquals(IN, devices.use());
  }

  @Test
  void onlyASmallPoolGetsAWarning() throws Exception {
    assertFalse(keycloak.log().contains("db-pool-max-size"));
  }

  /** The least of three rounds, because the followers of other realms may read, too. */
  private long reads(Callable<?> request) throws Exception {
    List<Long> rounds = new ArrayList<>();
    for (int round = 0; round < 3; round++) {
      long before = readsSoFar();
      request.call();
      rounds.add(readsSoFar() - before);
    }
    return rounds.stream().min(Long::compare).orElseThrow();
  }

  private long readsSoFar() throws Exception {
    long sum = 0;
    for (int node = 1; node <= 3; node++) {
      String settings = Files.readString(keycloak.directory.resolve("node-" + node + ".toml"));
      String address = settings.replaceAll("(?s).*metrics = '([^']+)'.*", "http://$1/metrics");
      Matcher counts =
          Pattern.compile("holdfast_rpc_requests_total\\{.*[\"/](Get|Lookup|List).*} (\\d+)")
              .matcher(Keycloak.send("GET", address, "", "Accept", "*/*").body());
      while (counts.find()) {
        sum += Long.parseLong(counts.group(2));
      }
    }
    return sum;
  }

  private Visit signUpAndEnd(String name, String parameters) throws Exception {
    String fields =
        "username %1$s email %1$s@example.com firstName A lastName B password P password-confirm P";
    Visit visit = unwatched.open("registrations", parameters).pauseAtRedirect();
    visit.submit(fields.formatted(name).split(" "));
    String id = unwatched.holdfast().accounts().lookup(name).orElseThrow().getAccountId();
    unwatched.command("account", "end-sessions", id);
    return visit;
  }

  Realm create(String name, String caller) throws Exception {
    Realm realm = new Realm(keycloak, name, name);
    keycloak.cluster.command("realm", "create", name);
    realm.create(List.of());
    realm.admin("POST", "/components", keycloak.component(name, caller));
    return realm;
  }

  void awaitVisit(Realm realm, int users) throws InterruptedException {
    Processes.await("the visit", () -> visits(realm, Integer.toString(users)) > 0);
  }

  private long visits(Realm realm, String users) throws Exception {
    String line = "has visited the rows of " + users + " users of realms/" + realm.store();
    return Pattern.compile(line).matcher(keycloak.log()).results().count();
  }

  /** Exchanges the code at which the visit has arrived, and returns the answer. */
  private Callable<String> exchanging(Visit visit) {
    assertEquals("in", visit.page());
    String form =
        "client_id=web&grant_type=authorization_code&redirect_uri=%s/realms/unwatched&code=%s"
            .formatted(keycloak.address, visit.document().location().replaceAll(".*&code=", ""));
    return () -> Keycloak.token(keycloak.otherAddress, "unwatched", form).body();
  }

  /** The provider's component, with another value of one setting. */
  private static JsonNode with(Realm realm, String setting, String value) throws Exception {
    JsonNode component = realm.admin("GET", "/components/" + realm.store(), "");
    component.withObject("/config").putArray(setting).add(value);
    return component;
  }

  /** Replaces the password as another program would. */
  private static void reset(Realm realm, String id, String password) {
    Vault vault = new Vault(realm.holdfast(), id);
    var fresh = Credential.newBuilder();
    fresh.getPasswordHashBuilder().setHash(Passwords.hash(password));
    Credential old = vault.known().stream().filter(Credential::hasPasswordHash).toList().get(0);
    vault.replace(old.getCredentialId(), "", fresh.build());
  }

  /** An import makes it an external identifier. */
  private static List<?> link(String user) {
    return List.of(Map.of("identityProvider", "google", "userId", user, "userName", user));
  }

  private static Realm other(Realm realm) {
    return new Realm(realm.keycloak(), realm.name(), realm.store(), realm.keycloak().otherAddress);
  }
}
