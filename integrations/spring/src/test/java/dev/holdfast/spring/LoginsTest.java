package dev.holdfast.spring;

import static dev.holdfast.v1.CodePurpose.CODE_PURPOSE_SET_PASSWORD;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.Factor;
import dev.holdfast.LoginRecord;
import dev.holdfast.passwords.Passwords;
import java.time.Duration;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;
import org.springframework.security.authentication.BadCredentialsException;
import org.springframework.security.authentication.InternalAuthenticationServiceException;
import org.springframework.security.authentication.password.CompromisedPasswordDecision;
import org.springframework.security.authentication.password.CompromisedPasswordException;

class LoginsTest extends WithNode {
  @Test
  void concurrentFirstLoginsSucceedAndReplaceTheHashOnce() {
    atOnce(
        List.of("ada", "ADA", "Ada"),
        typed -> assertEquals("ada", logIn(typed, PASSWORD).getName()));
    String hash = hash();
    assertTrue(hash.startsWith("$argon2id$"));
    assertFalse(logIn("ada", PASSWORD).toString().contains(hash));
    assertEquals(hash, hash());
  }

  @Test
  void aNewHashKeepsTheLastUseAndMailedCodes() {
    var code = holdfast.codes().create("ada", CODE_PURPOSE_SET_PASSWORD, "ada@example.com");
    logIn("ada", PASSWORD);
    assertTrue(hash().startsWith("$argon2id$"));
    assertNotNull(holdfast.credentials().list("ada").get(0).lastUseTime());
    holdfast.codes().redeem("ada", CODE_PURPOSE_SET_PASSWORD, code.value().text(), BCRYPT);
  }

  @Test
  void wrongPasswordsInARowLockTheAccount() throws Exception {
    command("realm update --login-failures-max 2 --login-lockout 1h");
    for (int round = 0; round < 3; round++) {
      logIn("ada", PASSWORD);
      assertRefused("ada", "wrong");
    }
    assertRefused("ada", "wrong");
    assertRefused("ada", PASSWORD);
    holdfast.accounts().unrestrict("ada", "login_failures");
    assertTrue(logIn("ada", PASSWORD).isAuthenticated());
  }

  @Test
  void thePasswordAloneAdmitsOnlyAPlainActiveAccount() {
    byte[] coseKey = HexFormat.of().parseHex("a4010103272006215820" + "11".repeat(32));
    var credentials = holdfast.credentials();
    Map<String, Consumer<String>> events = new HashMap<>();
    events.put("app", id -> credentials.add(id, new Factor.Totp(new byte[20])));
    events.put("codes", id -> credentials.add(id, Factor.RecoveryCodes.of(List.of(BCRYPT))));
    events.put(
        "key", id -> credentials.add(id, Factor.Passkey.builder(new byte[16], coseKey).build()));
    events.put("restricted", id -> holdfast.accounts().restrict(id, "fraud"));
    events.put("deleted", id -> holdfast.accounts().delete(id));
    events.put("revoked", id -> credentials.revoke(id, credentials.list(id).get(0).id()));
    events.put(
        "costly",
        id -> credentials.setPassword(id, Passwords.hash(PASSWORD).replace("m=7168", "m=900000")));
    events.put(
        "temporary",
        id ->
            holdfast
                .accounts()
                .update(id, draft -> draft.set("required_actions", List.of("UPDATE_PASSWORD"))));
    events.forEach(
        (id, event) -> {
          person(id, BCRYPT);
          event.accept(id);
          assertRefused(id, PASSWORD);
          assertNull(holdfast.logins().findById(id).orElseThrow().activity().lastSuccess(), id);
        });
  }

  @Test
  void aLeakedPasswordIsRefusedOnlyOnceItIsKnownToBeRight() {
    var logins =
        provider(account -> List.of(), Duration.ZERO, any -> new CompromisedPasswordDecision(true));
    assertThrows(BadCredentialsException.class, () -> logins.authenticate(request("ada", "wrong")));
    assertThrows(
        CompromisedPasswordException.class, () -> logins.authenticate(request("ada", PASSWORD)));
    assertNull(holdfast.logins().findById("ada").orElseThrow().activity().lastSuccess());
  }

  @Test
  void oddInputIsAWrongPassword() {
    for (String typed : List.of("nobody", "", "a b", "\0", "x".repeat(5_000))) {
      assertRefused(typed, PASSWORD);
    }
    holdfast.credentials().setPassword("ada", Passwords.hash(""));
    assertRefused("ada", "");
    assertRefused("ada", null);
  }

  @Test
  void aChangeDuringTheCheckStopsTheLogin() {
    String newer = Passwords.hash("newer");
    assertRefusedAfter("ada", () -> holdfast.credentials().setPassword("ada", newer));
    assertEquals(newer, hash());
    person("bob", BCRYPT);
    assertRefusedAfter("bob", () -> holdfast.accounts().restrict("bob", "fraud"));
  }

  @Test
  void aRefusalWaitsForTheFailureTime() {
    var slow = provider(account -> List.of(), Duration.ofSeconds(1));
    long startNs = System.nanoTime();
    assertThrows(BadCredentialsException.class, () -> slow.authenticate(request("nobody", "x")));
    assertTrue(System.nanoTime() - startNs > 990_000_000);
  }

  @Test
  void anOutageIsNoWrongPassword() {
    holdfast.close();
    assertThrows(InternalAuthenticationServiceException.class, () -> logIn("ada", PASSWORD));
  }

  private void assertRefusedAfter(String id, Runnable change) {
    AccountAuthorities meanwhile =
        account -> {
          change.run();
          return List.of();
        };
    var logins = provider(meanwhile, Duration.ZERO);
    assertThrows(BadCredentialsException.class, () -> logins.authenticate(request(id, PASSWORD)));
  }

  private void assertRefused(String id, String password) {
    assertThrows(BadCredentialsException.class, () -> logIn(id, password), id);
  }

  private String hash() {
    return holdfast
        .logins()
        .findById("ada")
        .flatMap(LoginRecord::password)
        .orElseThrow()
        .factor()
        .hash()
        .text();
  }
}
