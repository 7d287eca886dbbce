package dev.holdfast.driver;

import dev.holdfast.Accounts;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Items;
import dev.holdfast.Responses;
import dev.holdfast.Values;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.WatchAccountsRequest;
import dev.holdfast.v1.WatchAccountsResponse;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.stream.Collectors;

/**
 * The Java side of the test suite that all clients share. It runs each line {@code TAG COMMAND
 * ARGUMENTS} of its input concurrently, and prints {@code TAG ok RESULT} or {@code TAG error
 * OUTCOME CODE REASON MESSAGE}.
 */
public final class Driver {
  private Driver() {}

  /** Runs until its input ends. */
  public static void main(String[] arguments) {
    Holdfast holdfast = Holdfast.connect();
    ExecutorService threads = Executors.newCachedThreadPool();
    new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8))
        .lines()
        .forEach(line -> threads.execute(() -> answer(holdfast, line.split(" "))));
    System.exit(0);
  }

  private static void answer(Holdfast holdfast, String[] words) {
    try {
      System.out.println(words[0] + " ok " + run(holdfast, words));
    } catch (HoldfastException error) {
      System.out.println(
          String.join(
              " ",
              words[0],
              "error",
              error instanceof HoldfastException.OutcomeUnknown ? "unknown" : "refused",
              error.code().name(),
              error.reason().isEmpty() ? "-" : error.reason(),
              error.getMessage().replace('\n', ' ')));
    } catch (IllegalArgumentException error) {
      System.out.println(words[0] + " error refused INVALID_ARGUMENT - " + error.getMessage());
    } catch (InterruptedException interrupted) {
      Thread.currentThread().interrupt();
    }
  }

  private static Object run(Holdfast holdfast, String[] words) throws InterruptedException {
    Accounts accounts = holdfast.accounts();
    Items things = holdfast.items("things");
    return switch (words[1]) {
      case "create" -> accounts.create(words[2], draft -> draft.email(words[3])).getAccountId();
      case "get" -> accounts.get(words[2]).map(Driver::count).orElse("none");
      case "lookup" -> accounts.lookup(words[2]).map(Account::getAccountId).orElse("none");
      case "bump" ->
          count(
              accounts.update(
                  words[2], draft -> draft.set("count", draft.get("count", Long.class, 0L) + 1)));
      case "add" -> things.increment(words[2], words[3], 1);
      case "put" -> {
        things.put(words[2], words[3], '"' + words[4] + '"');
        yield "stored";
      }
      case "item" ->
          things
              .get(words[2], words[3])
              .map(item -> item.json().replace("\"", ""))
              .orElse("none");
      case "list" -> accounts.list(7).map(Account::getAccountId).collect(Collectors.joining(","));
      case "watch" -> watch(holdfast, words[0]);
      default -> throw new IllegalArgumentException("unknown command " + words[1]);
    };
  }

  private static Object count(Account account) {
    return Values.of(account).getOrDefault("count", 0L);
  }

  private static Object watch(Holdfast holdfast, String tag) throws InterruptedException {
    try (Responses<WatchAccountsResponse> changes =
        holdfast.watch(WatchAccountsRequest.getDefaultInstance())) {
      while (true) {
        System.out.println(
            tag
                + " ok "
                + changes.next().orElseThrow().getChangesList().stream()
                    .map(
                        change ->
                            change.getName().replaceFirst(".*/", "") + ":" + change.getRevision())
                    .collect(Collectors.joining(",")));
      }
    }
  }
}
