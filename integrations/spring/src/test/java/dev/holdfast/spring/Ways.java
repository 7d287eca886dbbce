package dev.holdfast.spring;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import apps.Everything;
import dev.holdfast.Factor;
import dev.holdfast.Holdfast;
import dev.holdfast.LastLogins;
import dev.holdfast.LoginRecord;
import java.net.HttpCookie;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Base64;
import java.util.EnumSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.function.Executable;

/** What {@link Everything} must do, under each Spring Boot. */
final class Ways {
  private static final String OUT = Site.OUT;
  private static final String STAFF = "username=boss&password=quiet";

  enum Way {
    PASSWORD,
    REMEMBERED,
    CONTROLLER,
    OIDC,
    OAUTH2,
    TOKEN,
    OWN_FIRST_FACTOR,
    SECOND_FACTOR,
    TARGET_OF_A_SWITCH,
    ORIGIN_OF_A_SWITCH
  }

  private final WithNode test;
  private final Holdfast holdfast;
  private final Site site;
  private final Issuer issuer;
  private int people;
  private long step = Instant.now().getEpochSecond() / 30 - 1_000;

  Ways(WithNode test, Site site, Issuer issuer) {
    this.test = test;
    this.site = site;
    this.issuer = issuer;
    holdfast = test.holdfast;
  }

  /** {@code namesFactors}: the application has Spring Security 7. */
  Stream<DynamicTest> all(boolean namesFactors) {
    // These come first, because a later test turns the lockout on.
    List<DynamicTest> all = new ArrayList<>(new Rights(this, holdfast, site, namesFactors).all());
    for (Way way : Way.values()) {
      for (Loss loss : Loss.values()) {
        all.add(DynamicTest.dynamicTest(way + " and " + loss, () -> noCellAdmits(way, loss)));
      }
      all.add(DynamicTest.dynamicTest(way + " and its checker", () -> aLateRefusalHolds(way)));
    }
    Map.<String, Executable>of(
            "a second factor", this::noWaySkipsASecondFactor,
            "a change of the password", this::aNewPasswordKeepsOnlyThisDevice,
            "a late change of the password", this::aSessionThatHasJustEndedChangesNoPassword,
            "devices", this::aPersonLogsOutTheirOwnDevices,
            "tokens", this::aTokenWorksOnceAndOnlyForItsAddress,
            "issuers", this::onlyASubjectLeadsToAnAccount,
            "other principals", this::theChainAdmitsNoOtherPrincipal,
            "lists", this::aListedSessionIsNoCookie,
            "the lockout", this::aLockoutEndsNoSession)
        .forEach((name, check) -> all.add(DynamicTest.dynamicTest(name, check)));
    return all.stream();
  }

  private void noCellAdmits(Way way, Loss loss) throws Exception {
    String id = person(way);
    loss.prepare(test, id);
    Site.Device bystander = logIn(Way.PASSWORD, "ada");
    Site.Device active = logIn(way, id);
    Site.Device idle = logIn(way, id);
    assertEquals(in(way == Way.ORIGIN_OF_A_SWITCH ? "ada" : id), active.who());
    assertEquals(active.who(), idle.who());
    Callable<Site.Device> unfinished = begin(way, id);

    loss.strike(test, site, id);
    assertEquals(OUT, active.who());
    if (loss.barsLogins()) {
      assertEquals(OUT, logIn(way, id).who());
    }
    if (loss == Loss.BAN) {
      holdfast.accounts().unrestrict(id, "fraud");
    } else if (loss == Loss.DELETION) {
      holdfast.accounts().undelete(id);
    }
    assertEquals(OUT, idle.who());
    if (way == Way.TOKEN || way == Way.SECOND_FACTOR) {
      assertEquals(OUT, unfinished.call().who());
    }
    assertEquals(in("ada"), bystander.who());
    if (loss != Loss.PURGE) {
      assertThat(logIn(way, id).who()).startsWith("account ");
    }
  }

  private void aLateRefusalHolds(Way way) throws Exception {
    for (String fate : List.of("unwanted", "overtaken")) {
      String id = person(way);
      holdfast.accounts().update(id, draft -> draft.displayName(fate));
      assertEquals(OUT, logIn(way, id).who(), fate);
    }
  }

  private void noWaySkipsASecondFactor() throws Exception {
    String id = person(Way.SECOND_FACTOR);
    holdfast.credentials().setPassword(id, WithNode.BCRYPT);
    for (Way way : EnumSet.range(Way.PASSWORD, Way.OWN_FIRST_FACTOR)) {
      Site.Device device = logIn(way, id);
      assertEquals(OUT, device.who(), way.name());
      // An earlier login has used this step.
      if (way != Way.PASSWORD) {
        device.post("/open/code", "step=" + step);
        assertEquals(OUT, device.who(), way.name());
      }
      Site.Device planted = device.copy("SESSION");
      device.post("/open/code", "step=" + ++step);
      assertEquals(List.of(in(id), OUT), List.of(device.who(), planted.who()), way.name());
      assertEquals(way == Way.REMEMBERED, isRemembered(device), way.name());
    }
    assertThat(record(id).password().orElseThrow().factor().hash().text()).startsWith("$argon2id");

    Site.Device victim = site.device();
    victim.get("/open/cart");
    Site.Device planter = victim.copy("SESSION");
    victim.logIn(id, "");
    planter.post("/open/code", "step=" + ++step);
    assertEquals(OUT, planter.who());

    holdfast.logins().failed(id, "totp");
    LastLogins before = record(id).activity();
    site.device().logIn(id, "");
    assertEquals(before, record(id).activity());
  }

  private void aNewPasswordKeepsOnlyThisDevice() throws Exception {
    String id = person(Way.PASSWORD);
    Site.Device laptop = site.device();
    laptop.get("/open/cart?add=tea");
    laptop.logIn(id, "&remember-me=on");
    Site.Device phone = logIn(Way.OIDC, id);
    Site.Device thief = laptop.copy("SESSION");
    assertEquals("BadCredentialsException", laptop.post("/password", "old=wrong&next=stolen"));
    assertEquals("BadCredentialsException", laptop.post("/password", "old=correct+horse"));
    assertEquals(
        "CompromisedPasswordException", laptop.post("/password", "old=correct+horse&next=leaked"));
    assertEquals("status 403", logIn(Way.TARGET_OF_A_SWITCH, id).post("/password", "old=a&next=b"));
    assertEquals(in(id), phone.who());
    assertEquals("changed", laptop.post("/password", "old=correct+horse&next=correct+horses"));
    assertEquals(List.of(in(id), OUT, OUT), List.of(laptop.who(), phone.who(), thief.who()));
    assertEquals("tea", laptop.get("/open/cart"));
    assertTrue(isRemembered(laptop));
    assertEquals(OUT, site.device().logIn(id, "").who());
    assertEquals(in(id), site.device().logIn(id, "s").who());
    assertEquals("changed", laptop.post("/password", "old=correct+horses&next=another"));
    assertEquals(in(id), laptop.who());
  }

  /** The thief even knows the password that the owner's reset sets. */
  private void aSessionThatHasJustEndedChangesNoPassword() throws Exception {
    for (String event : List.of("ended", "reset")) {
      String id = person(Way.PASSWORD);
      Site.Device thief = logIn(Way.PASSWORD, id);
      String form = "old=correct+horse&next=" + event + "+" + id;
      assertEquals("BadCredentialsException", thief.post("/password", form), event);
      assertEquals(List.of(OUT, in(id)), List.of(thief.who(), logIn(Way.PASSWORD, id).who()));
    }
  }

  private void aPersonLogsOutTheirOwnDevices() throws Exception {
    String id = person(Way.PASSWORD);
    Site.Device laptop = logIn(Way.PASSWORD, id);
    Site.Device phone = logIn(Way.PASSWORD, id);
    String end = "id=" + laptop.get("/devices/others");
    Site.Device tablet = logIn(Way.PASSWORD, id);
    assertEquals("false", logIn(Way.PASSWORD, "ada").post("/devices/end", end));
    assertEquals("status 403", logIn(Way.TARGET_OF_A_SWITCH, id).post("/devices/end", end));
    assertEquals(in(id), phone.who());
    assertEquals("true", laptop.post("/devices/end", end));
    assertEquals(List.of(OUT, in(id)), List.of(phone.who(), tablet.who()));
    assertEquals("true", laptop.post("/devices/others/end", ""));
    assertEquals(List.of(in(id), OUT), List.of(laptop.who(), tablet.who()));
  }

  private void aTokenWorksOnceAndOnlyForItsAddress() throws Exception {
    String id = person(Way.TOKEN);
    String replaced = token(id);
    site.device().post("/ott/generate", "username=" + id.toUpperCase(Locale.ROOT) + "@example.com");
    String token = site.device().get("/open/mail?to=" + id + "@example.com");
    for (String wrong : List.of(replaced, "sent", "x", ".", token + "A", token.substring(1))) {
      assertEquals(OUT, redeem(wrong).who(), wrong);
    }
    assertEquals(List.of(in(id), OUT), List.of(redeem(token).who(), redeem(token).who()));
    token = token(id);
    holdfast.accounts().update(id, draft -> draft.email(id + "@example.org"));
    assertEquals(OUT, redeem(token).who());
    // Ada has not verified her address.
    assertEquals(List.of("none", "none"), List.of(token("ada"), token("nobody")));
    assertEquals(
        site.device().post("/ott/generate", "username=ada@example.com").length(),
        site.device().post("/ott/generate", "username=nobody@example.com").length());
  }

  private void onlyASubjectLeadsToAnAccount() throws Exception {
    holdfast.accounts().update("ada", draft -> draft.external("elsewhere", "ada"));
    assertEquals(OUT, social("town", "ada").who());
    issuer.email = "ada@example.com";
    assertEquals(OUT, social("town", "new-1").who());
    issuer.email = "new@example.com";
    Site.Device device = social("town", "new-1");
    assertEquals(in("new-1"), device.who());
    assertEquals("refreshed new-1", device.get("/refresh"));
    assertEquals(in("new-1"), device.who());
    assertEquals(in("new-1"), social("town", "new-1").who());
    assertEquals(OUT, social("hub", "new-1").who());
  }

  private void theChainAdmitsNoOtherPrincipal() throws Exception {
    Site.Device staff = site.device();
    assertEquals(OUT, staff.post("/login", STAFF));
    staff.post("/admin/login", STAFF);
    assertEquals(List.of(OUT, "other boss"), List.of(staff.who(), staff.get("/admin/")));
    assertEquals(OUT, site.device().get("/?foreign"));
    assertEquals("status 403", logIn(Way.PASSWORD, "ada").get("/admin/"));
    assertEquals(
        "status 403", logIn(Way.PASSWORD, "ada").post("/login/impersonate", "username=ada"));
    assertEquals(OUT, site.device().post("/admin/login", "username=ada@example.com&password=x"));
  }

  private void aListedSessionIsNoCookie() throws Exception {
    String id = person(Way.TOKEN);
    Site.Device device = logIn(Way.TOKEN, id);
    token(id);
    String handle = site.device().get("/open/sessions?of=" + id);
    assertThat(handle).matches("listed-\\w+");
    for (String forged : List.of(handle, handle.substring("listed-".length()), "token/" + id)) {
      Site.Device stranger = site.device();
      String value = Base64.getEncoder().encodeToString(forged.getBytes(UTF_8));
      stranger.cookies.put("SESSION", new HttpCookie("SESSION", value));
      assertEquals(OUT, stranger.who());
    }
    Site.Device copy = device.copy("SESSION");
    device.post("/logout", "");
    assertEquals(OUT, copy.who());
    assertEquals("", site.device().get("/open/sessions?of=" + id));
  }

  private void aLockoutEndsNoSession() throws Exception {
    test.command("realm update --login-failures-max 2 --login-lockout 1h");
    String id = person(Way.PASSWORD);
    Site.Device owner = logIn(Way.PASSWORD, id);
    site.device().logIn(id, "wrong").logIn(id, "wrong");
    assertEquals(OUT, logIn(Way.PASSWORD, id).who());
    assertEquals("tea", owner.get("/open/cart?add=tea"));
    assertEquals(in(id), owner.who());
  }

  String person(Way way) {
    String id = "p" + ++people;
    holdfast.accounts().create(id, draft -> draft.email(id + "@example.com"));
    // The first proof of the address would remove earlier social logins.
    test.resetPassword(id);
    holdfast
        .accounts()
        .update(
            id,
            draft -> {
              draft.external(issuer.address, "sub-" + id).external("hub", "sub-" + id);
              if (way == Way.ORIGIN_OF_A_SWITCH) {
                draft.set("admin", true);
              }
            });
    if (way == Way.SECOND_FACTOR) {
      holdfast.credentials().add(id, new Factor.Totp(new byte[20]));
    }
    return id;
  }

  Site.Device logIn(Way way, String id) throws Exception {
    return begin(way, id).call();
  }

  /** Takes the first step of a login that has two, and returns the rest. */
  private Callable<Site.Device> begin(Way way, String id) throws Exception {
    Site.Device device = site.device();
    String password = "username=" + id + "@example.com&password=correct+horse";
    return switch (way) {
      case PASSWORD -> () -> device.logIn(id, "");
      case REMEMBERED -> () -> device.logIn(id, "&remember-me=on");
      case CONTROLLER -> posting(device, "/open/json", password);
      case OIDC -> () -> social("town", "sub-" + id);
      case OAUTH2 -> () -> social("hub", "sub-" + id);
      case TOKEN -> posting(device, "/login/ott", "token=" + token(id));
      case SECOND_FACTOR -> posting(device.logIn(id, ""), "/open/code", "step=" + ++step);
      case OWN_FIRST_FACTOR -> posting(device, "/open/welcome", "id=" + id);
      case TARGET_OF_A_SWITCH -> {
        device.post("/admin/login", STAFF);
        yield posting(device, "/admin/switch", "username=" + id);
      }
      case ORIGIN_OF_A_SWITCH -> posting(device.logIn(id, ""), "/admin/switch", "username=ada");
    };
  }

  private static Callable<Site.Device> posting(Site.Device device, String path, String form) {
    return () -> {
      assertThat(device.post(path, form)).doesNotStartWith("status 5");
      return device;
    };
  }

  private Site.Device social(String registration, String subject) throws Exception {
    return issuer.logIn(site.device(), registration, subject);
  }

  private String token(String id) throws Exception {
    site.device().post("/ott/generate", "username=" + id + "@example.com");
    return site.device().get("/open/mail?to=" + id + "@example.com");
  }

  private Site.Device redeem(String token) throws Exception {
    return posting(site.device(), "/login/ott", "token=" + token).call();
  }

  private LoginRecord record(String id) {
    return holdfast.logins().findById(id).orElseThrow();
  }

  /** A time step that no login has used. */
  long nextStep() {
    return ++step;
  }

  static boolean isRemembered(Site.Device device) {
    return device.cookies.get("SESSION").getMaxAge() > 0;
  }

  static String in(String id) {
    return "account " + id;
  }
}
