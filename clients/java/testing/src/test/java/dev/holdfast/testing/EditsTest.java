package dev.holdfast.testing;

import static dev.holdfast.testing.OneNodeTest.assertReason;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.Accounts;
import dev.holdfast.Draft;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Item;
import dev.holdfast.Items;
import dev.holdfast.Values;
import dev.holdfast.junit.HoldfastExtension;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountState;
import dev.holdfast.v1.Identifier;
import dev.holdfast.v1.IdentifierKind;
import dev.holdfast.v1.Verification;
import dev.holdfast.v1.VerificationState;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;

/** An edit or a value is stored as it was given, or refused. */
class EditsTest {
  @RegisterExtension static final HoldfastExtension REALMS = new HoldfastExtension("devices");

  private static final String HALF_A_PAIR = "\ud83d";
  private static final Verification PROOF =
      Verification.newBuilder()
          .setState(VerificationState.VERIFICATION_STATE_VERIFIED)
          .setMethod("email_link")
          .build();

  private Accounts accounts;

  @BeforeEach
  void createAda(Holdfast holdfast) {
    accounts = holdfast.accounts();
    accounts.create(
        "ada",
        draft -> {
          draft.email("ada@example.com");
          draft.account().getIdentifiersBuilder(0).setVerification(PROOF);
        });
  }

  /** The values of the identifiers that are verified after this edit. */
  private List<String> verifiedAfter(Consumer<Account.Builder> edit) {
    Account ada = accounts.update("ada", draft -> edit.accept(draft.account()));
    return ada.getIdentifiersList().stream()
        .filter(one -> one.getVerification().getState() == PROOF.getState())
        .map(Identifier::getValue)
        .toList();
  }

  @Test
  void anotherAddressLosesACopiedVerification() {
    assertEquals(
        List.of("Ada@example.com"),
        verifiedAfter(ada -> ada.getIdentifiersBuilder(0).setValue("Ada@example.com")));
    assertEquals(
        List.of("Ada@example.com"),
        verifiedAfter(
            ada ->
                ada.addIdentifiers(
                    ada.getIdentifiers(0).toBuilder().setValue("b@example.com").clearPrimary())));
    assertEquals(
        List.of(), verifiedAfter(ada -> ada.getIdentifiersBuilder(0).setValue("a@example.com")));
    assertEquals(
        List.of("c@example.com"),
        verifiedAfter(
            ada -> ada.getIdentifiersBuilder(1).setValue("c@example.com").setVerification(PROOF)));
    assertEquals(
        List.of("c@example.com"),
        verifiedAfter(ada -> ada.getIdentifiersBuilder(1).setPrimary(true)));
  }

  @Test
  void anotherIssuerLosesACopiedVerification() {
    verifiedAfter(
        ada ->
            ada.addIdentifiersBuilder()
                .setKind(IdentifierKind.IDENTIFIER_KIND_EXTERNAL)
                .setIssuer("one")
                .setValue("7")
                .setVerification(PROOF));
    assertEquals(
        List.of("ada@example.com"),
        verifiedAfter(ada -> ada.getIdentifiersBuilder(1).setIssuer("another")));
  }

  @Test
  void aVerificationCanBeCleared() {
    assertEquals(List.of(), verifiedAfter(ada -> ada.getIdentifiersBuilder(0).clearVerification()));
  }

  @Test
  void anEditThatCannotBeStoredIsRefused() {
    Map<String, Consumer<Account.Builder>> edits =
        Map.of(
            "state", one -> one.setState(AccountState.ACCOUNT_STATE_SUSPENDED),
            "account_id", one -> one.setAccountId("grace"),
            "delete_time", one -> one.getDeleteTimeBuilder().setSeconds(1),
            "legal_holds", one -> one.addLegalHoldsBuilder().setCaseReference("1"));
    edits.forEach(
        (field, edit) -> {
          Consumer<Draft> all = draft -> edit.accept(draft.displayName("Lost").account());
          assertRefused(field, () -> accounts.update("ada", all));
          assertRefused(field, () -> accounts.create(all));
        });
    assertEquals(List.of(1L), accounts.list().map(Account::getRevision).toList());

    Account barred =
        accounts.update(
            "ada",
            draft ->
                draft
                    .account()
                    .setState(AccountState.ACCOUNT_STATE_SUSPENDED)
                    .addRestrictionsBuilder()
                    .setCode("fraud")
                    .getExpireTimeBuilder()
                    .setSeconds(Instant.now().getEpochSecond() + 3_600));
    assertRefused(
        "expire_time",
        () -> verifiedAfter(ada -> ada.getRestrictionsBuilder(0).clearExpireTime()));
    assertEquals(
        AccountState.ACCOUNT_STATE_SUSPENDED,
        accounts.create(copy -> copy.account().mergeFrom(barred).clearIdentifiers()).getState());
  }

  @Test
  void onlyAChangeThatSaysSoWeakensABan(Holdfast holdfast) {
    Duration day = Duration.ofDays(1);
    accounts.restrict("ada", "fraud");
    assertTrue(accounts.shorten("ada", "fraud", day).getRestrictions(0).hasExpireTime());
    Consumer<Draft> clear = draft -> draft.account().clearRestrictions();
    Consumer<Draft> lift = clear.andThen(draft -> draft.lifting("fraud"));
    assertReason("RESTRICTION_WEAKENED", () -> accounts.update("ada", clear));
    assertEquals(0, accounts.update("ada", lift).getRestrictionsCount());

    Account barred = accounts.restrict("ada", "fraud");
    Account bob = accounts.create("bob", draft -> {});
    assertReason(
        "RESTRICTION_WEAKENED", () -> holdfast.transaction().update(barred, clear).commit());
    holdfast.transaction().update(barred, lift).requireUnchanged(bob).commit();
    assertEquals(0, accounts.get("ada").orElseThrow().getRestrictionsCount());
  }

  @Test
  void onlyAMergeThatSaysSoDropsAValue() {
    accounts.update("ada", draft -> draft.set("credit", 5));
    accounts.create("bob", draft -> draft.set("credit", 100));
    assertReason("MERGE_CONFLICT", () -> accounts.merge("ada", "bob"));
    assertEquals(5L, Values.of(accounts.mergeKeepingSurvivorValues("ada", "bob")).get("credit"));
  }

  @Test
  void halfASurrogatePairIsRefusedEverywhere(Holdfast holdfast) {
    Items devices = holdfast.items("devices");
    devices.put("ada", "?", "1");
    devices.put("ada", "😀", "2");
    List<Runnable> calls =
        List.of(
            () -> devices.put("ada", HALF_A_PAIR, "3"),
            () -> devices.get("ada", "\ude00"),
            () -> devices.take("ada", HALF_A_PAIR),
            () -> devices.put("ada", "key", '"' + HALF_A_PAIR + '"'),
            () -> accounts.create(draft -> draft.displayName(HALF_A_PAIR)),
            () -> accounts.update("ada", draft -> draft.set("tags", List.of(HALF_A_PAIR + "x"))));
    calls.forEach(call -> assertThrows(HoldfastException.Invalid.class, call::run));
    assertEquals(List.of("1", "2"), devices.list("ada", "").map(Item::json).toList());
  }

  @Test
  void aNumberIsReadAsAnyTypeThatKeepsIt() {
    accounts.update(
        "ada", draft -> draft.set("logins", 2.0).set("half", 0.5).set("huge", Long.MAX_VALUE));
    Draft ada = new Draft(accounts.get("ada").orElseThrow());
    assertEquals(2L, ada.get("logins", Long.class, 0L));
    assertEquals(2, ada.get("logins", Integer.class, 0));
    assertThrows(ClassCastException.class, () -> ada.get("half", Long.class, 0L));
    assertThrows(ClassCastException.class, () -> ada.get("huge", Double.class, 0.0));
    assertThrows(ClassCastException.class, () -> ada.get("huge", Integer.class, 0));
  }

  private static void assertRefused(String field, Runnable call) {
    String why = assertThrows(IllegalArgumentException.class, call::run, field).getMessage();
    assertTrue(why.contains(field), why);
  }
}
