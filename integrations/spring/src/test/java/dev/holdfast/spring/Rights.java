package dev.holdfast.spring;

import static dev.holdfast.spring.Ways.in;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import apps.Everything;
import dev.holdfast.Factor;
import dev.holdfast.Holdfast;
import dev.holdfast.LoginRecord;
import dev.holdfast.spring.Ways.Way;
import java.util.ArrayList;
import java.util.Collections;
import java.util.EnumSet;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.function.Executable;

/** What a login to {@link Everything} may do: its roles, its factors and its strength. */
record Rights(Ways ways, Holdfast holdfast, Site site, boolean namesFactors) {
  private static final String OUT = Site.OUT;
  private static final String AUTHORITIES = "/open/authorities";
  private static final String WRONG = "/open/wrong-code";

  private static final Map<Way, String> FIRST_FACTORS =
      Map.of(
          Way.PASSWORD, "FACTOR_PASSWORD",
          Way.REMEMBERED, "FACTOR_PASSWORD",
          Way.CONTROLLER, "FACTOR_PASSWORD",
          Way.OIDC, "FACTOR_AUTHORIZATION_CODE",
          Way.OAUTH2, "FACTOR_AUTHORIZATION_CODE",
          Way.TOKEN, "FACTOR_OTT",
          Way.OWN_FIRST_FACTOR, "FACTOR_SIGN_UP");

  List<DynamicTest> all() {
    return Map.<String, Executable>ofEntries(
            Map.entry("factors", this::eachFactorCounts),
            Map.entry("factors of others", this::aLoginTakesOverOnlyItsOwnAccountsFactors),
            Map.entry("OIDC and a code", this::aSecondFactorKeepsTheLoginAtTheIssuer),
            Map.entry("roles", this::aRequestHasTheAccountsPresentRoles),
            Map.entry("own authorities", this::aChangeOfRolesKeepsWhatTheApplicationHasAdded),
            Map.entry("roles in a switch", this::aSwitchFollowsTheRolesOfBothPeople),
            Map.entry("reads", this::aRequestMakesOneRead),
            Map.entry("remember me", this::aRememberedLoginIsWeakInEveryChain),
            Map.entry("wrong codes", this::tenWrongCodesLockTheAccount),
            Map.entry("no wrong codes", this::onlyAGuessCounts),
            Map.entry("one factor", this::admitNeedsBothFactors),
            Map.entry("codes at once", this::concurrentCodesShareTheLimit))
        .entrySet()
        .stream()
        .map(one -> DynamicTest.dynamicTest(one.getKey(), one.getValue()))
        .toList();
  }

  private void eachFactorCounts() throws Exception {
    String plain = ways.person(Way.PASSWORD);
    String careful = ways.person(Way.SECOND_FACTOR);
    for (var first : FIRST_FACTORS.entrySet()) {
      assertHas(ways.logIn(first.getKey(), plain), first.getValue(), "ROLE_USER");
      Site.Device device = withCode(ways.logIn(first.getKey(), careful));
      assertHas(device, first.getValue(), "FACTOR_TOTP", "ROLE_USER");
    }
  }

  private void aLoginTakesOverOnlyItsOwnAccountsFactors() throws Exception {
    String id = ways.person(Way.SECOND_FACTOR);
    Site.Device device = withCode(withCode(ways.logIn(Way.TOKEN, id)).logIn(id, ""));
    assertHas(device, "FACTOR_OTT", "FACTOR_PASSWORD", "FACTOR_TOTP", "ROLE_USER");

    device.logIn(id, "&remember-me=on");
    String other = ways.person(Way.SECOND_FACTOR);
    addPasskey(other);
    device.post("/open/passkey", "verified=on&id=" + other);
    assertEquals(in(other), device.who());
    assertHas(device, "FACTOR_WEBAUTHN", "ROLE_USER");
    assertFalse(Ways.isRemembered(device));
  }

  private void aSecondFactorKeepsTheLoginAtTheIssuer() throws Exception {
    String id = ways.person(Way.SECOND_FACTOR);
    Site.Device device = withCode(ways.logIn(Way.OIDC, id));
    assertEquals("refreshed sub-" + id, device.get("/refresh"));
    setAdmin(id, true);
    assertEquals("refreshed sub-" + id, device.get("/refresh"));
    assertThat(device.post("/logout", "")).startsWith("id_token_hint=ey");
  }

  private void aRequestHasTheAccountsPresentRoles() throws Exception {
    for (Way way : EnumSet.range(Way.PASSWORD, Way.SECOND_FACTOR)) {
      String id = ways.person(way);
      setAdmin(id, true);
      Site.Device device = ways.logIn(way, id);
      String before = device.get(AUTHORITIES);
      assertEquals(in(id), device.get("/admin/"), way.name());
      setAdmin(id, false);
      assertEquals("status 403", device.get("/admin/"), way.name());
      assertEquals(before.replace("ADMIN", "USER"), device.get(AUTHORITIES), way.name());
      assertEquals("[ROLE_USER]", device.get("/open/principal"), way.name());
      // This stores the session with its new roles.
      device.get("/open/cart?add=tea");
      setAdmin(id, true);
      assertEquals(before, device.get(AUTHORITIES), way.name());
    }
  }

  private void aChangeOfRolesKeepsWhatTheApplicationHasAdded() throws Exception {
    String id = ways.person(Way.ORIGIN_OF_A_SWITCH);
    Site.Device usual = ways.logIn(Way.PASSWORD, id);
    usual.post("/sudo", "");
    Site.Device other = ways.logIn(Way.PASSWORD, id);
    other.post("/sudo", "other=token");
    assertEquals(in(id), other.get("/admin/"));
    setAdmin(id, false);
    assertHas(usual, "FACTOR_PASSWORD", "ROLE_USER", "SUDO");
    assertEquals(OUT, other.who());
  }

  private void aSwitchFollowsTheRolesOfBothPeople() throws Exception {
    String id = ways.person(Way.ORIGIN_OF_A_SWITCH);
    Site.Device asTarget = ways.logIn(Way.TARGET_OF_A_SWITCH, id);
    Site.Device asOrigin = ways.logIn(Way.ORIGIN_OF_A_SWITCH, id);
    assertEquals(List.of(in(id), in("ada")), List.of(asTarget.get("/admin/"), asOrigin.who()));
    setAdmin(id, false);
    assertEquals(List.of("status 403", OUT), List.of(asTarget.get("/admin/"), asOrigin.who()));
    assertEquals(in(id), asTarget.who());
  }

  private void aRequestMakesOneRead() throws Exception {
    for (Way way : Way.values()) {
      String id = ways.person(way);
      Site.Device device = ways.logIn(way, id);
      boolean isSwitch = way == Way.TARGET_OF_A_SWITCH || way == Way.ORIGIN_OF_A_SWITCH;
      assertEquals(isSwitch ? 2 : 1, calls(device, "/", "account "), way.name());
      if (!isSwitch) {
        setAdmin(id, true);
        assertEquals(1, calls(device, "/admin/", in(id)), way.name());
      }
    }
    Site.Device back = ways.logIn(Way.REMEMBERED, "ada").restarted();
    assertEquals(1, calls(back, "/", in("ada")));
    back.post("/logout", "");
    back.get("/open/cart?add=tea");
    assertEquals(1, calls(back, "/open/cart", "tea"));
    back.logIn(ways.person(Way.SECOND_FACTOR), "");
    assertEquals(1, calls(back, "/open/cart", "tea"));
    back.post("/admin/login", "username=boss&password=quiet");
    assertEquals(1, calls(back, "/admin/", "other boss"));
  }

  private void aRememberedLoginIsWeakInEveryChain() throws Exception {
    String id = ways.person(Way.SECOND_FACTOR);
    setAdmin(id, true);
    Site.Device device = withCode(ways.logIn(Way.REMEMBERED, id));
    Site.Device back = device.restarted();
    assertEquals(List.of(in(id), in(id)), List.of(back.who(), back.get("/admin/")));
    assertEquals(List.of(OUT, OUT), List.of(back.get("/full"), back.get("/admin/full")));
    assertHas(back, "ROLE_ADMIN");
    assertEquals(List.of(in(id), in(id)), List.of(device.get("/full"), device.get("/admin/full")));

    // The password alone is not enough to make it strong again.
    assertEquals(OUT, back.logIn(id, "").get("/full"));
    assertEquals(in(id), withCode(back).get("/full"));
    assertTrue(Ways.isRemembered(back));

    back.post("/admin/switch", "username=ada");
    assertEquals(in("ada"), back.get("/full"));
    Site.Device switched = back.restarted();
    assertEquals(List.of(in("ada"), OUT), List.of(switched.who(), switched.get("/full")));
    switched.post("/logout/impersonate", "");
    assertEquals(List.of(in(id), OUT), List.of(switched.who(), switched.get("/full")));
  }

  private void tenWrongCodesLockTheAccount() throws Exception {
    Site.Device device = site.device();
    for (Callable<String> guess :
        List.<Callable<String>>of(
            () -> device.post(WRONG, "recorded=on"),
            () -> device.post(WRONG, ""),
            () -> device.get(WRONG + "?recorded"))) {
      String id = ways.person(Way.SECOND_FACTOR);
      Site.Device owner = ways.logIn(Way.SECOND_FACTOR, id);
      for (int login = 0; login < 5; login++) {
        device.logIn(id, "");
        assertEquals(List.of("wrong", "wrong"), List.of(guess.call(), guess.call()));
      }
      assertEquals("over", device.get(WRONG));
      assertEquals(OUT, withCode(device).who());
      assertEquals(OUT, withCode(device.logIn(id, "")).who());
      assertEquals(in(id), owner.who());
    }
  }

  /** Neither views of the page, a stranger's passwords nor right codes count. */
  private void onlyAGuessCounts() throws Exception {
    String id = ways.person(Way.SECOND_FACTOR);
    for (int login = 0; login < 2; login++) {
      Site.Device device = site.device().logIn(id, "");
      for (int tries = 0; tries < 9; tries++) {
        assertEquals(List.of("wrong", "wrong"), List.of(device.post(WRONG, ""), device.get(WRONG)));
        site.device().logIn(id, "wrong");
      }
      assertEquals(in(id), withCode(device).who());
    }
  }

  private void admitNeedsBothFactors() throws Exception {
    String id = ways.person(Way.SECOND_FACTOR);
    addPasskey(id);
    Site.Device device = site.device();
    device.post("/open/alone", "id=" + id + "&step=" + ways.nextStep());
    device.post("/open/passkey", "id=" + id);
    assertEquals(OUT, device.who());
    device.logIn(id, "").post("/open/passkey", "id=" + id);
    assertHas(device, "FACTOR_PASSWORD", "FACTOR_WEBAUTHN", "ROLE_USER");
    device.post("/open/alone", "id=" + id + "&step=" + ways.nextStep());
    assertHas(device, "FACTOR_PASSWORD", "FACTOR_TOTP", "FACTOR_WEBAUTHN", "ROLE_USER");
  }

  private void concurrentCodesShareTheLimit() throws Exception {
    String id = ways.person(Way.SECOND_FACTOR);
    Site.Device device = site.device().logIn(id, "");
    Callable<String> guess = () -> device.copy("SESSION").post(WRONG, "");
    ExecutorService threads = Executors.newFixedThreadPool(12);
    List<String> answers = new ArrayList<>();
    try {
      for (Future<String> answer : threads.invokeAll(Collections.nCopies(12, guess))) {
        answers.add(answer.get());
      }
    } finally {
      threads.shutdown();
    }
    LoginRecord locked = holdfast.logins().findById(id).orElseThrow();
    assertEquals(List.of("login_failures"), locked.restrictions());
    assertEquals(Collections.frequency(answers, "wrong"), locked.activity().failuresSinceSuccess());
    assertEquals(OUT, withCode(device).who());
  }

  private void addPasskey(String id) {
    byte[] coseKey = HexFormat.of().parseHex("a4010103272006215820" + "11".repeat(32));
    holdfast.credentials().add(id, Factor.Passkey.builder(id.getBytes(UTF_8), coseKey).build());
  }

  private Site.Device withCode(Site.Device device) throws Exception {
    device.post("/open/code", "step=" + ways.nextStep());
    return device;
  }

  private void setAdmin(String id, boolean isAdmin) {
    holdfast
        .accounts()
        .update(
            id,
            draft -> {
              if (isAdmin) {
                draft.set("admin", true);
              } else {
                draft.remove("admin");
              }
            });
  }

  private void assertHas(Site.Device device, String... authorities) throws Exception {
    String expected =
        Stream.of(authorities)
            .filter(one -> namesFactors || !one.startsWith("FACTOR_"))
            .sorted()
            .collect(Collectors.joining(" "));
    assertEquals(expected, device.get(AUTHORITIES));
  }

  /** The calls to the cluster that this request makes. */
  private int calls(Site.Device device, String path, String answer) throws Exception {
    site.device().get("/open/calls");
    assertThat(device.get(path)).startsWith(answer);
    return Integer.parseInt(site.device().get("/open/calls"));
  }
}
