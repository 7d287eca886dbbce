package dev.holdfast.testing;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.Accounts;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Item;
import dev.holdfast.Items;
import dev.holdfast.Values;
import dev.holdfast.junit.HoldfastExtension;
import dev.holdfast.junit.TestNode;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.AccountState;
import dev.holdfast.v1.BatchChangeAccountsRequest;
import dev.holdfast.v1.ExportAccountsRequest;
import dev.holdfast.v1.GetAccountRequest;
import dev.holdfast.v1.Identifier;
import dev.holdfast.v1.WatchAccountsRequest;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.IntFunction;
import java.util.stream.IntStream;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;

class OneNodeTest {
  @RegisterExtension static final HoldfastExtension REALMS = new HoldfastExtension("devices");

  static <T> List<CompletableFuture<T>> atOnce(int count, IntFunction<CompletableFuture<T>> call) {
    return IntStream.range(0, count).mapToObj(call).toList();
  }

  static Throwable errorOf(CompletableFuture<?> future) {
    return future.handle((value, error) -> error).join();
  }

  static void assertReason(String reason, Runnable call) {
    assertEquals(reason, assertThrows(HoldfastException.class, call::run).reason());
  }

  @Test
  void theFirstExampleOfTheReadmeRuns(Holdfast holdfast, TestNode node, @TempDir Path directory)
      throws Exception {
    Files.writeString(
        directory.resolve("Example.java"), Processes.block(Path.of("../README.md"), "java", ""));
    try (Processes processes = new Processes(directory)) {
      String output =
          processes.run(
              Map.of(
                  "HOLDFAST_ENDPOINTS",
                  node.endpoint(),
                  "HOLDFAST_TIMEOUT",
                  "1m",
                  "HOLDFAST_REALM",
                  holdfast.realmName().substring("realms/".length())),
              Processes.java(System.getProperty("java.class.path"), "Example.java"));
      Account ada = holdfast.accounts().lookup("ada@example.com").orElseThrow();
      assertTrue(output.contains("Ada has the account " + ada.getAccountId()), output);
    }
  }

  @Test
  void theOtherExamplesOfTheReadmeCompile(@TempDir Path directory) throws Exception {
    Path source =
        Files.writeString(
            directory.resolve("Service.java"),
            "import dev.holdfast.*; import dev.holdfast.v1.*; import java.time.*; import"
                + " java.util.*; abstract class Service { Holdfast holdfast; abstract boolean"
                + " matches(String a, String b); abstract void askForCode(String token); abstract"
                + " Optional<Proof> proofOf(List<StoredCredential<Factor.Totp>> apps, String code);"
                + Processes.block(Path.of("../README.md"), "java", "logIn")
                + "}");
    assertEquals(
        0,
        ToolProvider.getSystemJavaCompiler()
            .run(null, null, null, "-proc:none", source.toString()));
  }

  @RepeatedTest(2)
  void eachTestHasAnEmptyRealm(Holdfast holdfast) {
    assertEquals(0, holdfast.accounts().list().count());
    holdfast.accounts().create("ada", draft -> draft.email("ada@example.com"));
  }

  @Test
  void attributesArePlainValues(Holdfast holdfast) {
    Map<String, Object> plain =
        Map.of(
            "text",
            "a",
            "whole",
            7L,
            "real",
            0.5,
            "flag",
            false,
            "time",
            Instant.parse("2026-01-31T12:30:00.125Z"),
            "list",
            List.of("b", "c"));
    holdfast
        .accounts()
        .create(
            "ada",
            draft -> {
              plain.forEach(draft::set);
              draft.set("bytes", new byte[] {0, -1});
            });
    Map<String, Object> read = Values.of(holdfast.accounts().get("ada").orElseThrow());
    assertArrayEquals(new byte[] {0, -1}, (byte[]) read.remove("bytes"));
    assertEquals(plain, read);
    assertThrows(IllegalArgumentException.class, () -> Values.attribute(List.of(1)));
  }

  @Test
  void anUpdateSendsOnlyTheDifferences(Holdfast holdfast) {
    Accounts accounts = holdfast.accounts();
    accounts.create("ada", draft -> draft.email("ada@example.com").set("old", 1).set("kept", 2));
    Account changed =
        accounts.update(
            "ada",
            draft ->
                draft.email("ada@example.org").username("ada").displayName("Ada").remove("old"));
    assertEquals(2, changed.getRevision());
    assertEquals(
        List.of("ada@example.org", "ada"),
        changed.getIdentifiersList().stream().map(Identifier::getValue).toList());
    assertEquals(Map.of("kept", 2L), Values.of(changed));
    assertEquals(changed, accounts.update("ada", draft -> draft.email("ada@example.org")));
    assertEquals("", accounts.update("ada", draft -> draft.displayName("")).getDisplayName());
    assertEquals(
        1,
        accounts
            .update("ada", draft -> draft.account().removeIdentifiers(1))
            .getIdentifiersCount());
    assertEquals(AccountState.ACCOUNT_STATE_PENDING_DELETION, accounts.delete("ada").getState());
  }

  @Test
  void anUpdateBeginsAgainAfterAConflict(Holdfast holdfast) {
    Accounts accounts = holdfast.accounts();
    accounts.create("ada", draft -> draft.set("count", 0));
    List<Object> seen = new ArrayList<>();
    accounts.update(
        "ada",
        draft -> {
          seen.add(draft.get("count"));
          if (seen.size() == 1) {
            accounts.update("ada", other -> other.set("count", 10));
          }
          draft.set("count", draft.get("count", Long.class, 0L) + 1);
        });
    assertEquals(List.of(0L, 10L), seen);
    atOnce(
            20,
            at ->
                accounts.updateAsync(
                    "ada", draft -> draft.set("count", draft.get("count", Long.class, 0L) + 1)))
        .forEach(CompletableFuture::join);
    assertEquals(Map.of("count", 31L), Values.of(accounts.get("ada").orElseThrow()));
  }

  @Test
  void eachOfManyConcurrentCallsGetsItsOwnResult(Holdfast holdfast) {
    Accounts accounts = holdfast.accounts();
    Items devices = holdfast.items("devices");
    accounts.create("first", draft -> draft.email("7@example.com"));
    var creates =
        atOnce(
            300, at -> accounts.createAsync("a" + at, draft -> draft.email(at + "@example.com")));
    assertInstanceOf(HoldfastException.AlreadyExists.class, errorOf(creates.get(7)));
    creates.forEach(OneNodeTest::errorOf);
    var puts = atOnce(300, at -> devices.putAsync("a" + at, "key", "" + at));
    assertInstanceOf(HoldfastException.NotFound.class, errorOf(puts.get(7)));
    puts.forEach(OneNodeTest::errorOf);
    var gets = atOnce(300, at -> accounts.getAsync(at == 250 ? "not valid" : "a" + at));
    var lookups = atOnce(301, at -> accounts.lookupAsync(at + "@example.com"));
    var items = atOnce(300, at -> devices.getAsync("a" + at, "key"));
    for (int at = 8; at < 300; at++) {
      assertEquals("a" + at, creates.get(at).join().getAccountId());
      assertEquals("a" + at, lookups.get(at).join().orElseThrow().getAccountId());
      assertEquals("" + at, items.get(at).join().orElseThrow().json());
      assertEquals(puts.get(at).join(), items.get(at).join().orElseThrow().etag());
      if (at != 250) {
        assertEquals(creates.get(at).join(), gets.get(at).join().orElseThrow());
      }
    }
    assertInstanceOf(HoldfastException.Invalid.class, errorOf(gets.get(250)));
    assertEquals(Optional.empty(), gets.get(7).join());
    assertEquals(Optional.empty(), items.get(7).join());
    assertEquals(Optional.empty(), lookups.get(300).join());
    assertEquals(300, accounts.list(7).map(Account::getName).distinct().count());
  }

  @Test
  void aGatheredReadHasTheErrorOfALoneOne(Holdfast holdfast) {
    var request = GetAccountRequest.newBuilder().setName(holdfast.accountName("absent")).build();
    for (var get :
        atOnce(50, at -> holdfast.callAsync(AccountServiceGrpc.getGetAccountMethod(), request))) {
      assertEquals("ACCOUNT_NOT_FOUND", ((HoldfastException) errorOf(get)).reason());
    }
  }

  @Test
  void itemsAreStoredTakenCountedAndListed(Holdfast holdfast) {
    holdfast.accounts().create("ada", draft -> {});
    Items devices = holdfast.items("devices");
    devices.put("ada", "phone/1", "{\"model\": 1}");
    devices.expiringAfter(Duration.ofHours(1)).put("ada", "phone/2", new byte[] {1});
    assertEquals(5, devices.increment("ada", "count", 5));
    List<Item> phones = devices.list("ada", "phone/").toList();
    assertEquals(List.of("phone/1", "phone/2"), phones.stream().map(Item::key).toList());
    assertEquals(
        List.of(false, true), phones.stream().map(item -> item.expireTime().isPresent()).toList());
    assertEquals(1, phones.get(1).data()[0]);
    assertThrows(IllegalStateException.class, phones.get(1)::json);
    assertEquals("Item[etag=" + phones.get(0).etag() + "]", phones.get(0).toString());
    assertEquals("{\"model\": 1}", devices.take("ada", "phone/1").orElseThrow().json());
    assertEquals(Optional.empty(), devices.take("ada", "phone/1"));
    devices.delete("ada", "phone/2");
    assertEquals(Optional.empty(), devices.get("ada", "phone/2"));
  }

  @Test
  void badInputNamesTheField(Holdfast holdfast) {
    var error =
        assertThrows(
            HoldfastException.Invalid.class,
            () -> holdfast.accounts().create(draft -> draft.email("no address")));
    assertTrue(error.violations().containsKey("account.identifiers[0].value"), error.toString());
    assertFalse(error.isRetryable());
    assertThrows(IllegalArgumentException.class, () -> holdfast.accounts().get("a/b"));
  }

  @Test
  void eachChangeOfABatchGetsARequestId(Holdfast holdfast) {
    var batch = BatchChangeAccountsRequest.newBuilder().setParent(holdfast.realmName());
    for (String id : List.of("ada", "grace")) {
      batch
          .addChangesBuilder()
          .getCreateBuilder()
          .setParent(holdfast.realmName())
          .setAccountId(id)
          .getAccountBuilder()
          .setDisplayName(id);
    }
    holdfast.call(AccountServiceGrpc.getBatchChangeAccountsMethod(), batch.build());
    assertEquals(2, holdfast.accounts().list().count());
  }

  @Test
  void streamsDeliverChangesAndExports(Holdfast holdfast) throws Exception {
    try (var changes = holdfast.watch(WatchAccountsRequest.getDefaultInstance())) {
      holdfast.accounts().create("ada", draft -> {});
      var message = changes.next().orElseThrow();
      while (message.getChangesCount() == 0) {
        message = changes.nextAsync().join().orElseThrow();
      }
      assertEquals(holdfast.accountName("ada"), message.getChanges(0).getName());
    }
    var request = ExportAccountsRequest.newBuilder().setParent(holdfast.realmName()).build();
    try (var export = holdfast.stream(AccountServiceGrpc.getExportAccountsMethod(), request)) {
      int accounts = 0;
      for (var next = export.next(); next.isPresent(); next = export.next()) {
        accounts += next.get().getBatch().getAccountsCount();
      }
      assertEquals(1, accounts);
    }
  }

  @Test
  void theWrongPortIsNamed(TestNode node) {
    try (Holdfast holdfast = node.settings().endpoints(node.adminEndpoint()).connect()) {
      var error = assertThrows(HoldfastException.class, () -> holdfast.accounts().get("ada"));
      assertTrue(error.getMessage().contains("the right port"), error.getMessage());
    }
  }
}
