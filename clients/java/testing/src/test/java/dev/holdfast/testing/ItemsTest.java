package dev.holdfast.testing;

import static dev.holdfast.testing.OneNodeTest.assertReason;
import static dev.holdfast.testing.OneNodeTest.atOnce;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.ObjectMapper;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Item;
import dev.holdfast.Items;
import dev.holdfast.Listing;
import dev.holdfast.OwnedItem;
import dev.holdfast.Transaction;
import dev.holdfast.Values;
import dev.holdfast.junit.HoldfastExtension;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountState;
import dev.holdfast.v1.Collection;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** Sessions, counters and transactions, with a real node. */
@ExtendWith(HoldfastExtension.class)
class ItemsTest {
  private Holdfast holdfast;
  private Items sessions;
  private Items credit;

  @BeforeEach
  void declare(Holdfast client) {
    holdfast = client;
    Realms.configure(
        client,
        realm ->
            realm
                .putCollections("sessions", Collection.newBuilder().setUniqueKeys(true).build())
                .putCollections("credit", Collection.getDefaultInstance()));
    sessions = client.items("sessions");
    credit = client.items("credit");
    client.accounts().create("ada", draft -> {});
    client.accounts().create("bob", draft -> {});
  }

  @Test
  void noKeyStandsForAnotherOne() {
    List<Consumer<String>> calls =
        List.of(
            key -> sessions.get("ada", key),
            key -> sessions.put("ada", key, "2"),
            key -> sessions.replace(Items.ANY_ACCOUNT, key, "2"),
            key -> sessions.touch("ada", key, Duration.ofHours(1)),
            key -> sessions.update("ada", key, old -> "2"),
            key -> sessions.increment("ada", key, 1),
            key -> sessions.take(key),
            key -> sessions.removeExpiry(Items.ANY_ACCOUNT, key),
            key -> sessions.increment("ada", key, 1, 0, 9),
            key -> sessions.list("ada", Listing.all().startKey(key)).toList(),
            key -> sessions.list("ada", Listing.all().endKey(key)).toList(),
            key -> holdfast.transaction().take(sessions, "ada", key).commit(),
            key -> holdfast.transaction().requireValue(sessions, "ada", key, "1").commit(),
            key -> sessions.delete("ada", key),
            key -> sessions.delete(Items.ANY_ACCOUNT, key),
            key -> sessions.list("ada", key).toList(),
            key -> holdfast.transaction().requireExists(sessions, "ada", key).commit());
    List<String> keys = List.of("a?", "a\uD83D\uDE00", "null");
    keys.forEach(key -> sessions.put("ada", key, "1"));
    for (Consumer<String> call : calls) {
      assertThrows(NullPointerException.class, () -> call.accept(null));
      assertThrows(HoldfastException.Invalid.class, () -> call.accept("a\uD83D"));
    }
    assertEquals(Optional.empty(), sessions.lookup("a\uD83D"));
    keys.forEach(key -> assertEquals("1", sessions.get("ada", key).orElseThrow().json()));
  }

  private Item session() {
    return sessions.lookup("s").orElseThrow().item();
  }

  @Test
  void aLateSaveDoesNotBringBackASession() {
    String first = sessions.ifAbsent().put("ada", "s", "1");
    assertReason("ITEM_EXISTS", () -> sessions.ifAbsent().put("ada", "s", "2"));
    String second = sessions.ifMatch(first).put("ada", "s", "2");
    assertReason("ETAG_MISMATCH", () -> sessions.ifMatch(first).replace("ada", "s", "3"));
    for (String account : List.of("ada", Items.ANY_ACCOUNT)) {
      assertReason("ETAG_MISMATCH", () -> sessions.ifMatch(first).delete(account, "s"));
    }
    sessions.clear("ada");
    assertReason("ITEM_NOT_FOUND", () -> sessions.ifMatch(second).put("ada", "s", "3"));
    assertEquals(Optional.empty(), sessions.replace("ada", "s", "3"));
    assertEquals(Optional.empty(), sessions.update("ada", "s", json -> "3"));
    assertEquals(Optional.empty(), sessions.touch(Items.ANY_ACCOUNT, "s", Duration.ofHours(1)));
    assertEquals(Optional.empty(), sessions.lookup("s"));
  }

  @Test
  void editsKeepTheExpiryAndATouchKeepsTheValue() {
    Instant end = Instant.ofEpochSecond(Instant.now().getEpochSecond() + 3_600);
    sessions.expiringAt(end).put("ada", "s", "0");
    sessions.replace(Items.ANY_ACCOUNT, "s", "10");
    atOnce(8, at -> sessions.updateAsync("ada", "s", json -> "" + (Long.parseLong(json) + 1)))
        .forEach(CompletableFuture::join);
    assertEquals(Optional.of(end), session().expireTime());
    assertEquals(sessions.touch("ada", "s", Duration.ofDays(1)).orElseThrow(), session().etag());
    assertTrue(session().expireTime().orElseThrow().isAfter(end));
    assertEquals("18", new ObjectMapper().valueToTree(session()).get("json").asText());
  }

  @Test
  void aUniqueKeyLeadsToItsAccount() {
    sessions.put("ada", "s", "1");
    assertReason("ITEM_KEY_UNAVAILABLE", () -> sessions.put("bob", "s", "1"));
    assertTrue(sessions.lookup("s").orElseThrow().isActive());
    holdfast.accounts().restrict("ada", "fraud");
    assertEquals(Optional.empty(), sessions.lookup("s"));
    OwnedItem barred = sessions.lookupIncludingInactive("s").orElseThrow();
    assertEquals(AccountState.ACCOUNT_STATE_SUSPENDED, barred.accountState());
    holdfast.accounts().unrestrict("ada", "fraud");
    assertEquals(
        new OwnedItem("ada", AccountState.ACCOUNT_STATE_ACTIVE, session()),
        sessions.take("s").orElseThrow());
    assertEquals(Optional.empty(), sessions.take("s"));
    sessions.delete(Items.ANY_ACCOUNT, "s");
    assertEquals(Optional.empty(), sessions.lookup("s".repeat(600)));
    assertReason("INVALID_FIELD", () -> credit.lookup("s"));
  }

  @Test
  void anUpdateByKeyStaysInTheAccountThatItHasRead() {
    String etag = sessions.put("ada", "s", "1");
    sessions.update(
        Items.ANY_ACCOUNT,
        "s",
        old -> {
          sessions.delete("ada", "s");
          assertEquals(etag, sessions.put("bob", "s", "5"));
          return old;
        });
    assertEquals(6, sessions.increment(Items.ANY_ACCOUNT, "s", 1));
    assertEquals(Optional.of("60"), sessions.update(Items.ANY_ACCOUNT, "s", old -> old + "0"));
    assertEquals("bob", sessions.get(Items.ANY_ACCOUNT, "s").orElseThrow().accountId());
    assertReason("ITEM_NOT_FOUND", () -> sessions.increment(Items.ANY_ACCOUNT, "other", 1));
  }

  @Test
  void aMalformedKeyFromALinkFindsNothing() {
    for (String key : List.of("", "\u00e9".repeat(257))) {
      assertEquals(Optional.empty(), sessions.get(Items.ANY_ACCOUNT, key));
      assertEquals(Optional.empty(), sessions.take(key));
      assertEquals(Optional.empty(), sessions.touch(Items.ANY_ACCOUNT, key, Duration.ofHours(1)));
      sessions.delete(Items.ANY_ACCOUNT, key);
      assertReason("INVALID_FIELD", () -> sessions.increment(Items.ANY_ACCOUNT, key, 1));
    }
    assertReason("INVALID_FIELD", () -> credit.take("s"));
  }

  @Test
  void noConditionIsIgnored() {
    Items guarded = sessions.ifAbsent();
    assertThrows(IllegalStateException.class, () -> guarded.take("s"));
    assertThrows(IllegalStateException.class, () -> guarded.clear("ada"));
    assertThrows(IllegalStateException.class, () -> guarded.increment("ada", "s", 1));
    assertThrows(IllegalStateException.class, () -> guarded.replace("ada", "s", "1"));
    assertThrows(IllegalArgumentException.class, () -> sessions.ifMatch(""));
  }

  private Transaction transfer() {
    return holdfast
        .transaction()
        .increment(credit, "bob", "balance", 7)
        .increment(credit, "ada", "balance", -7, 0, Long.MAX_VALUE)
        .increment(credit, "bob", "gifts", 1);
  }

  @Test
  void aTransferChangesBothAccountsOrNone() {
    credit.increment("ada", "balance", 10);
    Account bob = holdfast.accounts().get("bob").orElseThrow();
    Transaction first = transfer().update(bob, draft -> draft.displayName("Bob").set("paid", true));
    var done = first.commit();
    assertEquals(List.of(7L, 3L, 1L), done.counters());
    assertEquals(credit.get("ada", "balance").orElseThrow().etag(), done.itemEtags().get("ada"));
    Account paid = holdfast.accounts().get("bob").orElseThrow();
    assertEquals("Bob", paid.getDisplayName());
    assertEquals(Map.of("paid", true), Values.of(paid));

    assertThrows(IllegalStateException.class, first::commit);
    assertReason("COUNTER_OUT_OF_BOUNDS", transfer()::commit);
    assertReason("ETAG_MISMATCH", transfer().requireUnchanged(bob)::commit);
    assertReason(
        "ETAG_MISMATCH", transfer().requireEtag(credit, "ada", "balance", staleEtag())::commit);
    assertReason("ITEM_EXISTS", transfer().requireAbsent(credit, "bob", "gifts")::commit);
    assertReason("ITEM_NOT_FOUND", transfer().requireExists(credit, "ada", "gifts")::commit);
    assertThrows(
        IllegalArgumentException.class,
        transfer().update(paid, draft -> draft.username("bob"))::commit);
    assertThrows(
        IllegalArgumentException.class,
        () -> transfer().delete(holdfast.inRealm("other").items("credit"), "ada", "x"));
    assertEquals("7", credit.get("bob", "balance").orElseThrow().json());
  }

  private String staleEtag() {
    String etag = credit.put("ada", "balance", "3");
    credit.put("ada", "balance", "3");
    return etag;
  }

  @Test
  void aTokenIsRotatedOnlyOnce() {
    Items old = sessions.ifMatch(sessions.put("ada", "old", "1"));
    Account ada = holdfast.accounts().get("ada").orElseThrow();
    holdfast
        .transaction()
        .delete(old, "ada", "old")
        .put(sessions, "ada", "s", "2")
        .update(ada, draft -> draft.username("ada"))
        .commit();
    assertReason(
        "ITEM_NOT_FOUND",
        holdfast.transaction().delete(old, "ada", "old").put(sessions, "ada", "t", "2")::commit);
    holdfast.transaction().touch(sessions, "ada", "s", Duration.ofHours(1)).commit();
    holdfast.transaction().replace(sessions, "ada", "s", "3").commit();
    assertEquals(List.of("3"), sessions.list("ada", "").map(Item::json).toList());
    assertEquals(List.of("ada"), sessions.list("-", "").map(Item::accountId).toList());
    assertTrue(session().expireTime().isPresent());
    assertTrue(holdfast.accounts().lookup("ada").isPresent());
  }

  @Test
  void aChangeWithAGivenIdTakesEffectOnce() {
    Items once = holdfast.withRequestId(Holdfast.newRequestId()).items("credit");
    assertEquals(5, once.increment("ada", "balance", 5));
    assertEquals(5, once.increment("ada", "balance", 5));
    assertReason("REQUEST_ID_REUSED", () -> once.increment("ada", "balance", 6));
    assertThrows(IllegalStateException.class, () -> once.update("ada", "balance", json -> json));
  }
}
