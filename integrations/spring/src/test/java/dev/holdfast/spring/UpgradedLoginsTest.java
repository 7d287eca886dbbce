package dev.holdfast.spring;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import apps.Everything;
import dev.holdfast.Factor;
import java.net.HttpCookie;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.Base64;
import java.util.List;
import java.util.UUID;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** The sessions that {@link HoldfastLogins} of earlier releases has stored. */
class UpgradedLoginsTest extends WithNode {
  private static final String IN = "account ada";

  /** Ada is remembered with ROLE_ADMIN, and has a pending login. Both have a stamp of zeros. */
  @ParameterizedTest
  @ValueSource(strings = {"remembered-0.6.0.session", "remembered-0.7.0.session"})
  void oneGoesOnAsARememberedLoginWithTodaysRoles(String sample) throws Exception {
    try (var issuer = new Issuer();
        Site site = Site.of(Everything.class, arguments(issuer.arguments()))) {
      Site.Device device = site.device();
      device.cookies.put("SESSION", new HttpCookie("SESSION", storeSample(sample)));
      holdfast.credentials().add("ada", new Factor.Totp(new byte[20]));
      assertEquals(List.of(IN, Site.OUT), List.of(device.who(), device.get("/full")));
      assertEquals("ROLE_USER", device.get("/open/authorities"));

      device.post("/open/code", "step=" + Instant.now().getEpochSecond() / 30);
      assertEquals(IN, device.get("/full"));
      assertTrue(Ways.isRemembered(device));
    }
  }

  /** Returns the value of its cookie. */
  private String storeSample(String name) throws Exception {
    String stamp = holdfast.logins().findById("ada").orElseThrow().sessionStamp();
    Path sample = Path.of("src/test/resources", name);
    String bytes = Files.readString(sample, ISO_8859_1).replace("0".repeat(32), stamp);
    String id = UUID.randomUUID().toString();
    holdfast
        .items("sessions")
        .withSessionStamp(stamp)
        .expiringAfter(Duration.ofDays(30))
        .put("ada", SessionKeys.of(id), bytes.getBytes(ISO_8859_1));
    return Base64.getEncoder().encodeToString(id.getBytes(ISO_8859_1));
  }
}
