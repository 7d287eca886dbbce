package dev.holdfast.testing;

import static dev.holdfast.testing.OneNodeTest.assertReason;
import static dev.holdfast.testing.OneNodeTest.atOnce;
import static dev.holdfast.v1.CodePurpose.CODE_PURPOSE_NEW_IDENTIFIER;
import static dev.holdfast.v1.CodePurpose.CODE_PURPOSE_SET_PASSWORD;
import static dev.holdfast.v1.CodePurpose.CODE_PURPOSE_VERIFY;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import dev.holdfast.Accounts;
import dev.holdfast.Code;
import dev.holdfast.Codes;
import dev.holdfast.Consents;
import dev.holdfast.Credentials;
import dev.holdfast.Factor;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Identifiers;
import dev.holdfast.Item;
import dev.holdfast.Items;
import dev.holdfast.LastLogins;
import dev.holdfast.LoginRecord;
import dev.holdfast.Logins;
import dev.holdfast.NewSession;
import dev.holdfast.Proof;
import dev.holdfast.StoredCredential;
import dev.holdfast.Takeover;
import dev.holdfast.Values;
import dev.holdfast.junit.HoldfastExtension;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.Collection;
import dev.holdfast.v1.Purpose;
import java.time.Duration;
import java.time.Instant;
import java.util.HexFormat;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** What a login service does, with a real node and the typed calls. */
@ExtendWith(HoldfastExtension.class)
class LoginServiceTest {
  private static final String OLD = "$2b$12$" + "e".repeat(53);
  private static final String NEW = "$2b$12$" + "u".repeat(53);

  private Holdfast holdfast;
  private Logins logins;
  private Credentials credentials;

  @BeforeEach
  void signUp(Holdfast client) {
    holdfast = client;
    logins = client.logins();
    credentials = client.credentials();
    client.accounts().create("ada", draft -> draft.email("ada@example.com").displayName("Ada"));
    credentials.setPassword("ada", OLD);
  }

  private LoginRecord ada() {
    return logins.find("Ada@Example.com").orElseThrow();
  }

  private String hash() {
    return ada().password().orElseThrow().factor().hash().text();
  }

  @Test
  void aResetEndsLoginsAndRehashesWithTheOldPassword() {
    var old = ada().password().orElseThrow();
    assertEquals(new LastLogins(null, null, null, null, 0), ada().activity());
    assertFalse(ada().identifierVerified());
    assertEquals("ada@example.com", logins.find("ａda@example.com").orElseThrow().identifier());
    Instant then = Instant.parse("2020-01-01T00:00:00Z");
    assertTrue(logins.at(then).succeeded("ada", Proof.password(old)).isActive());
    assertEquals(new LastLogins(then, "password", null, null, 0), ada().activity());

    Codes codes = holdfast.codes().expiringAfter(Duration.ofHours(1));
    Code made = codes.create("ada", CODE_PURPOSE_SET_PASSWORD, "ada@example.com");
    assertTrue(made.expireTime().isBefore(Instant.now().plus(Duration.ofHours(2))));
    String code = made.value().text();
    assertReason(
        "VERIFICATION_CODE_NOT_FOUND", () -> codes.redeem("ada", CODE_PURPOSE_VERIFY, code));
    codes.redeem("ada", CODE_PURPOSE_SET_PASSWORD, code, NEW);
    assertReason(
        "VERIFICATION_CODE_USED", () -> codes.redeem("ada", CODE_PURPOSE_SET_PASSWORD, code, OLD));
    // The first proof of the address has revoked the password. A later reset replaces it.
    assertReason("CREDENTIAL_NOT_FOUND", () -> logins.succeeded("ada", Proof.password(old)));
    assertTrue(ada().identifierVerified());
    assertEquals(NEW, hash());
    var first = ada().password().orElseThrow();
    Code later = codes.create("ada", CODE_PURPOSE_SET_PASSWORD, "ada@example.com");
    codes.redeem("ada", CODE_PURPOSE_SET_PASSWORD, later.value().text(), OLD);
    assertReason("ETAG_MISMATCH", () -> logins.succeeded("ada", Proof.password(first)));
    assertReason("ETAG_MISMATCH", () -> credentials.replace("ada", first, first.factor()));
    assertEquals(OLD, hash());
  }

  @Test
  void concurrentCallersLeaveOnePassword() {
    credentials.revoke("ada", ada().password().orElseThrow().id());
    assertEquals(Optional.empty(), ada().password());
    atOnce(5, at -> credentials.setPasswordAsync("ada", NEW)).forEach(CompletableFuture::join);
    assertEquals(NEW, hash());
    assertEquals(
        List.of(new Factor.Password("")),
        credentials.list("ada").stream().map(StoredCredential::factor).toList());
  }

  @Test
  void failuresRestrictionsAndDeletionsShowInTheState() {
    Realms.configure(holdfast, realm -> realm.setLoginFailuresMax(2));
    assertTrue(logins.failed("ada", "password").isActive());
    assertFalse(logins.failed("ada", "password").isActive());
    assertEquals(List.of("login_failures"), ada().restrictions());
    assertReason("STATE_FORBIDS", () -> logins.succeeded("ada", "google"));
    assertFalse(logins.past(Instant.now().minusSeconds(60)).succeeded("ada", "google").isActive());
    Accounts accounts = holdfast.accounts();
    accounts.unrestrict("ada", "login_failures");
    accounts.delete("ada");
    assertFalse(ada().isActive());
    accounts.undelete("ada");
    assertTrue(ada().isActive());
    assertTrue(
        accounts.restrict("ada", "fraud", Duration.ofDays(1)).getRestrictions(0).hasExpireTime());
  }

  @Test
  void eachFactorComesBackAsItWasStoredAndWorksOnce() throws Exception {
    var app = new Factor.Totp(new byte[20]);
    var codes = Factor.RecoveryCodes.of(List.of(OLD, NEW));
    byte[] ed25519 = HexFormat.of().parseHex("a4010103272006215820" + "07".repeat(32));
    var key =
        Factor.Passkey.builder(new byte[] {1}, ed25519)
            .signCount(3_000_000_000L)
            .transports(List.of("usb"))
            .backup(true, false)
            .aaguid(new byte[16])
            .userHandle(new byte[] {3})
            .rpId("example.com")
            .attestation(new byte[] {4}, new byte[] {5})
            .secondFactor(true)
            .build();
    credentials.add("ada", app);
    credentials.add("ada", codes);
    credentials.rename("ada", credentials.add("ada", "stick", key), "blue stick");
    Processes.await("the index of passkeys", () -> logins.findByPasskey(key.rawId()).isPresent());
    LoginRecord found = ada();
    assertEquals(
        List.of(new Factor.Password(OLD), app, codes, key),
        found.credentials().stream().map(StoredCredential::factor).toList());
    var stick = found.passkeys().get(0);
    assertEquals("blue stick", stick.displayName());
    assertEquals("example.com", stick.factor().rpId());
    assertNull(stick.factor().userVerified());
    assertTrue(stick.factor().secondFactor());
    for (Proof proof :
        List.of(
            Proof.totp(found.totps().get(0), Instant.now().getEpochSecond() / 30),
            Proof.recoveryCode(found.recoveryCodes().orElseThrow(), 1),
            Proof.passkey(stick, 3_000_000_001L, true, true))) {
      assertTrue(logins.succeeded("ada", proof).isActive());
      assertReason("CREDENTIAL_USED", () -> logins.succeeded("ada", proof));
    }
    assertEquals(3_000_000_001L, ada().passkeys().get(0).factor().signCount());
    assertTrue(ada().passkeys().get(0).factor().backupState());
    assertThrows(IllegalArgumentException.class, () -> Proof.passkey(stick, 1L << 32, true, null));
  }

  @Test
  void aSessionIsStoredOnlyWithItsLogin() {
    Realms.configure(
        holdfast, realm -> realm.putCollections("sessions", Collection.getDefaultInstance()));
    Items sessions = holdfast.items("sessions");
    var old = ada().password().orElseThrow();
    var first = NewSession.of(sessions.expiringAfter(Duration.ofHours(1)), "a", "[1]");
    Instant then = Instant.parse("2020-01-01T00:00:00Z");
    var done = logins.at(then).complete("ada", Proof.password(old), first);
    assertEquals(new LastLogins(then, "password", null, null, 0), done.activity());
    Item item = sessions.get("ada", "a").orElseThrow();
    assertEquals(
        List.of("[1]", done.sessionEtag(), done.sessionExpireTime()),
        List.of(item.json(), item.etag(), item.expireTime().orElseThrow()));

    credentials.add("ada", new Factor.Totp(new byte[20]));
    credentials.setPassword("ada", NEW);
    Proof code = Proof.totp(ada().totps().get(0), Instant.now().getEpochSecond() / 30);
    var refused = NewSession.of(sessions, "hush", "{}");
    Logins trusting = logins.waivingSecondFactor("trusted_device");
    assertReason("ETAG_MISMATCH", () -> trusting.complete("ada", Proof.password(old), refused));
    assertReason("ETAG_MISMATCH", () -> logins.complete("ada", code, refused.ifUnchanged(old)));
    var second =
        NewSession.of(sessions, "b", new byte[] {1}).ifUnchanged(ada().password().orElseThrow());
    assertNull(logins.completeAsync("ada", code, second).join().sessionExpireTime());
    assertReason("CREDENTIAL_USED", () -> trusting.complete("ada", code, refused));
    holdfast.accounts().restrict("ada", "fraud");
    assertReason("STATE_FORBIDS", () -> logins.complete("ada", "google", refused));
    assertEquals(List.of("a", "b"), sessions.list("ada", "").map(Item::key).toList());
    assertFalse(refused.toString().contains("hush"));
    assertThrows(IllegalStateException.class, () -> NewSession.of(sessions.ifAbsent(), "c", "{}"));
  }

  @Test
  void aRecordHasWhatWasAskedFor() {
    for (int round = 0; round < 2; round++) {
      holdfast.accounts().update("ada", draft -> draft.external("https://id.example", "7"));
    }
    assertTrue(holdfast.accounts().lookupExternal("https://id.example", "7").isPresent());
    var found = logins.only().withAccount().findExternal("https://id.example", "7").orElseThrow();
    assertEquals(List.of(), found.credentials());
    assertEquals("Ada", found.account().getDisplayName());
    assertNull(logins.findById("ada").orElseThrow().account());
  }

  @Test
  void malformedTextFindsNobodyButOtherMistakesAreErrors() {
    for (String typed : List.of("ada smith", "", "@", "a".repeat(2_000), "a\ud800")) {
      assertEquals(Optional.empty(), logins.find(typed));
      assertEquals(Optional.empty(), holdfast.accounts().lookup(typed));
    }
    assertEquals(Optional.empty(), logins.findByPasskey(new byte[2_000]));
    assertReason("INVALID_FIELD", () -> logins.withAccount("shoe_size").find("ada"));
    assertReason("REALM_NOT_FOUND", () -> holdfast.inRealm("absent").logins().find("ada"));
  }

  @Test
  void aNewAddressCountsOnceItsCodeIsRedeemed() {
    Codes codes = holdfast.codes().sentBy("letter");
    String code = codes.createReplacing("ada", "ada@example.org", "ada@example.com").value().text();
    assertEquals(Optional.empty(), logins.find("ada@example.org"));
    Account changed = codes.redeem("ada", CODE_PURPOSE_NEW_IDENTIFIER, code);
    assertEquals("letter", changed.getIdentifiers(0).getVerification().getMethod());
    assertEquals(Optional.empty(), logins.find("ada@example.com"));
  }

  @Test
  void aCodeGoesToTheStoredSpelling() {
    Codes codes = holdfast.codes();
    Code code = codes.create("ada", CODE_PURPOSE_SET_PASSWORD, "ADA@example.com");
    assertEquals("ada@example.com", code.recipient());
    assertReason(
        "IDENTIFIER_SPELLING_DIFFERS",
        () -> codes.create("ada", CODE_PURPOSE_SET_PASSWORD, "ａda@example.com"));
  }

  @Test
  void anIdentifierIsVerifiedReplacedAndRemoved() {
    Identifiers identifiers = holdfast.identifiers();
    identifiers.verify("ada", "ada@example.com", "email_code");
    assertTrue(ada().identifierVerified());
    identifiers.replaceAsync("ada", "ada@example.com", "ada@example.org").join();
    assertEquals(Optional.empty(), logins.find("ada@example.com"));
    assertFalse(logins.find("ada@example.org").orElseThrow().identifierVerified());
    assertEquals(0, identifiers.remove("ada", "ada@example.org").getIdentifiersCount());
  }

  @Test
  void oneCallHandlesATakeover() {
    Accounts accounts = holdfast.accounts();
    var takeover = Takeover.since(Instant.now().minusSeconds(60)).caseReference("case-1");
    holdfast.identifiers().replace("ada", "ada@example.com", "eve@example.com");
    accounts.delete("ada");
    Account secured = accounts.secure("ada", takeover.owner("ada@example.com"));
    assertEquals("case-1", secured.getRestrictions(0).getCaseReference());
    assertEquals(Optional.empty(), logins.find("eve@example.com"));
    assertEquals(List.of("takeover"), ada().restrictions());
    assertEquals(List.of(), ada().credentials());
  }

  @Test
  void aWithdrawalDestroysTheKey() {
    Realms.configure(holdfast, realm -> realm.putPurposes("news", Purpose.getDefaultInstance()));
    Consents consents = holdfast.consents();
    consents.grant("ada", "news", "v1", "form");
    assertEquals(Set.of("news"), consents.granted("ada"));
    assertEquals(32, consents.keys("ada", "news").get(0).key().bytes().length);
    consents.withdraw("ada", "news", "link");
    assertEquals(List.of(), consents.keys("ada", "news"));
    var history = consents.history("ada");
    assertEquals(
        List.of(
            new Consents.Decision("news", true, history.get(0).time(), "v1", "form", null),
            new Consents.Decision("news", false, history.get(1).time(), "", "link", null)),
        history);
  }

  @Test
  void neitherTextsNorJsonShowASecret() throws Exception {
    Code code = holdfast.codes().create("ada", CODE_PURPOSE_VERIFY, "ada@example.com");
    var invalid =
        assertThrows(
            HoldfastException.Invalid.class, () -> credentials.setPassword("ada", "hunter 2"));
    String shown = List.of(logins.withAccount().findById("ada"), code, invalid).toString();
    for (String hidden : List.of(OLD, code.value().text(), "hunter", "example.com")) {
      assertFalse(shown.contains(hidden), shown);
    }
    assertEquals(
        "{\"hash\":\"<secret>\"}", new ObjectMapper().writeValueAsString(new Factor.Password(OLD)));
  }

  @Test
  void jacksonWritesThePlainFormOfAnAccount() {
    Account ada =
        holdfast
            .accounts()
            .update("ada", draft -> draft.set("logins", 3).set("seen", Instant.EPOCH));
    JsonNode json = new ObjectMapper().valueToTree(Values.toMap(ada));
    assertEquals(
        "{\"logins\":3,\"seen\":\"1970-01-01T00:00:00Z\"}", json.get("attributes").toString());
    assertEquals("ada@example.com", json.at("/identifiers/0/value").asText());
    assertEquals("ACCOUNT_STATE_ACTIVE", json.get("state").asText());
  }
}
