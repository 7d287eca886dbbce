import dev.holdfast.Accounts;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Item;
import dev.holdfast.Items;
import dev.holdfast.Settings;
import dev.holdfast.Values;
import dev.holdfast.v1.AddCredentialRequest;
import dev.holdfast.v1.CredentialKind;
import dev.holdfast.v1.CredentialServiceGrpc;
import dev.holdfast.v1.GetLoginRecordRequest;
import dev.holdfast.v1.WatchAccountsRequest;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.stream.IntStream;

/** A program that runs with the oldest supported protobuf. */
public final class Tour {
  private Tour() {}

  /** Prints one line for each step. */
  public static void main(String[] arguments) throws InterruptedException {
    try (Holdfast holdfast = Settings.from(System.getenv()).callsMax(100).gather(true).connect();
        var changes = holdfast.watch(WatchAccountsRequest.getDefaultInstance())) {
      Accounts accounts = holdfast.withTimeout(Duration.ofMinutes(1)).accounts();
      accounts.create("ada", draft -> draft.email("ada@example.com").set("plan", "free"));
      accounts.update("ada", draft -> draft.username("ada").account().putLabels("team", "a"));
      accounts
          .updateAsync("ada", draft -> draft.set("logins", draft.get("logins", Long.class, 0L) + 1))
          .join();
      say(Values.of(accounts.lookup("Ada@Example.com").orElseThrow()));
      try {
        accounts.create(draft -> draft.email("ada@example.com"));
      } catch (HoldfastException.AlreadyExists taken) {
        say(taken.reason());
      }

      IntStream.range(0, 20)
          .mapToObj(at -> accounts.createAsync(draft -> draft.displayName("Person " + at)))
          .toList()
          .forEach(CompletableFuture::join);
      say(accounts.list(7).count());

      Items devices = holdfast.items("devices").expiringAfter(Duration.ofHours(1));
      devices.put("ada", "phone", "{}");
      devices.increment("ada", "count", 2);
      say(devices.list("ada", "").map(Item::json).toList());
      say(devices.take("ada", "phone").orElseThrow().expireTime().isPresent());

      var add = AddCredentialRequest.newBuilder().setName(holdfast.accountName("ada"));
      add.getCredentialBuilder().getPasswordHashBuilder().setHash("$2b$12$" + "e".repeat(53));
      holdfast.call(CredentialServiceGrpc.getAddCredentialMethod(), add.build());
      var login =
          GetLoginRecordRequest.newBuilder()
              .setParent(holdfast.realmName())
              .setIdentifier("ada")
              .addCredentialKinds(CredentialKind.CREDENTIAL_KIND_PASSWORD_HASH);
      say(
          holdfast
              .find(CredentialServiceGrpc.getGetLoginRecordMethod(), login.build())
              .orElseThrow()
              .getCredentialsCount());

      say(accounts.delete("ada").getState());
      var message = changes.next().orElseThrow();
      while (message.getChangesCount() == 0) {
        message = changes.nextAsync().join().orElseThrow();
      }
      say(message.getChanges(0).getKind());
    }
  }

  private static void say(Object result) {
    System.out.println("> " + result);
  }
}
