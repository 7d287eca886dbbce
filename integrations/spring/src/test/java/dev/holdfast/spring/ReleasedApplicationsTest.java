package dev.holdfast.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.holdfast.Factor;
import dev.holdfast.passwords.Passwords;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;

/** The applications of earlier releases, unchanged. */
@ExtendWith(OutputCaptureExtension.class)
class ReleasedApplicationsTest extends WithNode {
  private static final String OUT = Site.OUT;
  private static final String STAFF = "username=boss&password=quiet";
  private static final String WARNING = "no filter chain admits an account";
  private static final String PROPERTY = "holdfast.security.wiring=0.4.0";

  /** The second column says where the staff log in, and the third what happens unasked. */
  @ParameterizedTest
  @CsvSource({
    "Plain, , admits",
    "ExplicitBoth, /admin/login, fails",
    "LeftoverUser, , fails",
    "ManagerBean, , admits",
    "ManagerOfAll, , fails",
    "ManagerOfOne, , admits",
    "OneChainBoth, /login, refuses",
    "OwnSecondFactor, , refuses",
    "RememberMeBean, , decides",
    "RememberMePlaceholder, , refuses",
    "StaffBean, /admin/login, fails",
    "StaffDirectory, /admin/login, refuses",
    "StaffInline, /admin/login, admits",
    "StaffTable, /admin/login, refuses"
  })
  void oneOf040GetsItsWiringBackOrIsToldHow(
      String name, String staffLogin, String without, CapturedOutput log) throws Exception {
    Class<?> application = Class.forName("apps.Of040$" + name);
    if (without.equals("fails")) {
      assertThrows(RuntimeException.class, () -> Site.of(application, arguments(List.of())));
      assertThat(log).contains(PROPERTY);
    } else {
      try (Site site = Site.of(application, arguments(List.of()))) {
        assertEquals(!without.equals("admits"), log.getAll().contains(WARNING));
        assertEquals(without.equals("refuses"), site.device().logIn("ada", "").who().equals(OUT));
      }
    }
    try (Site site = Site.of(application, arguments(List.of("--" + PROPERTY)))) {
      Site.Device ada = site.device().logIn("ada", "");
      assertEquals("account ada", ada.who());
      for (String path : List.of("/login", "/admin/login")) {
        Site.Device boss = site.device();
        boss.post(path, STAFF);
        assertEquals(path.equals(staffLogin) ? "other boss" : OUT, boss.who(), path);
      }
      resetPassword("ada");
      assertEquals(OUT, ada.who());
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"wiring=0.5.0", "share-users=true", "own-passwords=false"})
  void oneThatMeansItsUsersForEveryChainSaysSo(String setting) throws Exception {
    Class<?> application = Class.forName("apps.Of040$LeftoverUser");
    try (Site site = Site.of(application, arguments(List.of("--holdfast.security." + setting)))) {
      assertEquals("other boss", site.device().post("/login", STAFF));
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"StaffApi", "StaffFormBesideOAuth2"})
  void oneOf050ThatMeansNoFormForAccountsOnlyGetsAWarning(String name, CapturedOutput log)
      throws Exception {
    try (var issuer = new Issuer()) {
      Site.of(Class.forName("apps.Of050$" + name), arguments(issuer.arguments())).close();
    }
    assertThat(log).contains(WARNING);
  }

  @Test
  void theWiringOf040SkipsNoSecondFactor() throws Exception {
    Class<?> application = Class.forName("apps.Of040$ServiceInTheChain");
    try (Site site = Site.of(application, arguments(List.of("--" + PROPERTY)))) {
      assertEquals("other ada", site.device().logIn("ada", "").who());
      holdfast.credentials().add("ada", new Factor.Totp(new byte[20]));
      assertEquals(OUT, site.device().logIn("ada", "").who());
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"Of040$RememberMeBean", "Of050$Upgrading"})
  void aNewPasswordEndsTheSessionOfAnOwnPrincipal(String name, CapturedOutput log)
      throws Exception {
    List<String> arguments = arguments(List.of("--holdfast.security.wiring=0.5.0"));
    try (Site site = Site.of(Class.forName("apps." + name), arguments)) {
      Site.Device ada = site.device().logIn("ada", "");
      assertEquals("other ada", ada.who());
      resetPassword("ada");
      assertEquals(OUT, ada.who());
      assertThat(log).doesNotContain(WARNING);
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"Shop", "Subjects"})
  void aSessionOfACookieOrAnIssuerEndsWithItsAccount(String name) throws Exception {
    try (var issuer = new Issuer();
        Site site = Site.of(Class.forName("apps.Of050$" + name), arguments(issuer.arguments()))) {
      for (Loss loss : Loss.values()) {
        String id = "p" + loss.ordinal();
        String subject = "sub-" + id;
        person(id, Passwords.hash(PASSWORD));
        holdfast
            .accounts()
            .update(id, draft -> draft.external(issuer.address, subject).external("hub", subject));
        loss.prepare(this, id);
        List<Site.Device> devices =
            List.of(
                remembered(site, id),
                issuer.logIn(site.device(), "town", subject),
                issuer.logIn(site.device(), "hub", subject));
        for (Site.Device device : devices) {
          assertThat(device.who()).endsWith(id);
        }
        assertEquals("2", site.device().get("/open/sessions?of=" + subject));
        loss.strike(this, site, id);
        for (Site.Device device : devices) {
          assertEquals(OUT, device.who(), loss + " " + devices.indexOf(device));
        }
        for (String registration : List.of("town", "hub")) {
          String who = issuer.logIn(site.device(), registration, subject).who();
          // A purge frees the subject at once, so it is a stranger's.
          assertEquals(
              loss.barsLogins() && loss != Loss.PURGE ? OUT : "other " + subject,
              who,
              loss + " " + registration);
        }
      }
      Site.Device laptop = remembered(site, "ada");
      Site.Device phone = remembered(site, "ada");
      assertEquals("", laptop.post("/password", "old=correct+horse&next=newer"));
      assertEquals(List.of("other ada", OUT), List.of(laptop.who(), phone.who()));
    }
  }

  /** A device that has only the session which a cookie has made. */
  private static Site.Device remembered(Site site, String id) throws Exception {
    Site.Device returned = site.device().logIn(id, "&remember-me=on").copy("remember-me");
    assertEquals("other " + id, returned.who());
    return returned.copy("SESSION");
  }
}
