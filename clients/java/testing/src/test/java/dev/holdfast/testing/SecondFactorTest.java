package dev.holdfast.testing;

import static dev.holdfast.testing.OneNodeTest.assertReason;
import static dev.holdfast.v1.CodePurpose.CODE_PURPOSE_LOG_IN;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.BegunSession;
import dev.holdfast.Factor;
import dev.holdfast.Holdfast;
import dev.holdfast.Items;
import dev.holdfast.LoginRecord;
import dev.holdfast.Logins;
import dev.holdfast.NewSession;
import dev.holdfast.Proof;
import dev.holdfast.Sessions;
import dev.holdfast.junit.HoldfastExtension;
import java.time.Instant;
import java.util.Arrays;
import java.util.List;
import java.util.NoSuchElementException;
import java.util.Optional;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;

/** Logins to an account with a password and an authenticator app. */
class SecondFactorTest {
  @RegisterExtension
  static final HoldfastExtension REALMS = new HoldfastExtension().withSessions("web");

  private static final String MISSING = "SECOND_FACTOR_REQUIRED";

  private Holdfast holdfast;
  private Logins logins;
  private Sessions web;
  private long step = Instant.now().getEpochSecond() / 30 - 100;

  @BeforeEach
  void enrol(Holdfast client) {
    holdfast = client;
    logins = client.logins();
    web = client.sessions("web");
    client.accounts().create("ada", draft -> draft.email("ada@example.com"));
    client.identifiers().verify("ada", "ada@example.com", "email_code");
    client.credentials().setPassword("ada", "$2b$12$" + "e".repeat(53));
    assertFalse(ada().needsSecondFactor());
    client.credentials().add("ada", new Factor.Totp(new byte[20]));
  }

  private LoginRecord ada() {
    return logins.findById("ada").orElseThrow();
  }

  private Proof password() {
    return Proof.password(ada().password().orElseThrow());
  }

  private Proof nextCode() {
    return Proof.totp(ada().totps().get(0), ++step);
  }

  private String pend() {
    return logins.pend(ada(), password()).text();
  }

  private Optional<BegunSession> finish(String pending, Proof proof) {
    return web.finish(pending, login -> Optional.ofNullable(proof), "1");
  }

  @Test
  void oneFactorGivesNoSession() {
    assertTrue(logins.only().findById("ada").orElseThrow().needsSecondFactor());
    assertReason(MISSING, () -> web.begin(ada(), password(), "1"));
    assertReason(MISSING, () -> web.begin(ada(), "google", "1"));
    assertReason(MISSING, () -> web.begin(ada(), nextCode(), "1"));
    assertReason(MISSING, () -> logins.succeeded(ada(), password()));
    Items stamped = holdfast.items("web").withSessionStamp(ada().sessionStamp());
    assertReason(MISSING, () -> stamped.put("ada", "key", "1"));
    assertThrows(IllegalArgumentException.class, () -> logins.pend(ada(), nextCode()));
    assertEquals(Optional.empty(), web.check(pend()));
    assertEquals(List.of(), web.list("ada"));
  }

  @Test
  void aCallerCanVouchForAFactor() {
    web.firstFactorVerified().begin(ada(), nextCode(), "1");
    web.withPassword(ada().password().orElseThrow()).begin(ada(), nextCode(), "1");
    web.waivingSecondFactor("trusted_device").begin(ada(), password(), "1");
    Items waived =
        holdfast.items("web").waivingSecondFactor("staff").withSessionStamp(ada().sessionStamp());
    waived.put("ada", "put", "1");
    logins.complete("ada", "google", NewSession.of(waived, "completed", "1"));
    web.secondFactorVerified().begin(logins.pending(pend()).orElseThrow(), "sms", "1");
    assertEquals(6, web.list("ada").size());
  }

  @Test
  void aPendingLoginGivesOneSession() {
    String pending = pend();
    LoginRecord found = logins.pending(pending).orElseThrow();
    assertEquals(Optional.of("password"), found.firstMethod());
    assertFalse(found.toString().contains(pending));
    Proof code = nextCode();
    assertTrue(web.check(finish(pending, code).orElseThrow().token().text()).isPresent());
    assertEquals(Optional.empty(), finish(pending, nextCode()));
    assertReason("PENDING_LOGIN_NOT_FOUND", () -> web.begin(found, nextCode(), "1"));

    String next = pend();
    assertEquals(Optional.empty(), finish(next, code));
    assertThrows(
        NoSuchElementException.class,
        () -> web.finish(next, login -> Optional.of(Optional.<Proof>empty().orElseThrow()), "1"));
    assertEquals(2, ada().activity().failuresSinceSuccess());
    var begun = web.finishAsync(next, login -> Optional.of(nextCode()), new byte[] {1}).join();
    assertTrue(begun.isPresent());
  }

  @Test
  void anyOtherTextIsNoPendingLogin() {
    String ended = pend();
    web.endEverywhere("ada");
    for (String text : Arrays.asList(null, "", "a.b", "\ud800", "x".repeat(5_000_000), ended)) {
      assertEquals(Optional.empty(), logins.pending(text));
      assertEquals(Optional.empty(), finish(text, nextCode()));
    }
  }

  @Test
  void tenWrongCodesLockTheAccountAcrossLogins() {
    String early = pend();
    for (int round = 0; round < 3; round++) {
      assertEquals(Optional.empty(), finish(pend(), null));
      logins.failed(logins.pending(pend()).orElseThrow(), "totp");
      logins.firstFactorVerified().failed("ada", "totp");
      // A stranger can cause this one, so it does not count.
      logins.failed(ada(), "passkey");
    }
    assertTrue(ada().isActive());
    Optional<BegunSession> late =
        web.finish(
            early,
            login -> {
              web.finishAsync(pend(), other -> Optional.empty(), "1").join();
              return Optional.of(nextCode());
            },
            "1");
    assertEquals(Optional.empty(), late);
    assertEquals(List.of("login_failures"), ada().restrictions());
    assertEquals(Optional.empty(), logins.pending(early));
  }

  @Test
  void aMailedLinkIsOneFactor() {
    var code = holdfast.codes().create("ada", CODE_PURPOSE_LOG_IN, "ada@example.com").value();
    LoginRecord found = holdfast.codes().redeemForLogin("ada", CODE_PURPOSE_LOG_IN, code.text());
    assertTrue(found.needsSecondFactor());
    assertReason(MISSING, () -> web.begin(found, "email_link", "1"));
    assertTrue(finish(logins.pend(found, "email_link").text(), nextCode()).isPresent());
    web.endEverywhere("ada");
    assertReason("SESSION_STAMP_OUTDATED", () -> logins.pend(found, "email_link"));
  }
}
