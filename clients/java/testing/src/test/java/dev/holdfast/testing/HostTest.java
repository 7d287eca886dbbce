package dev.holdfast.testing;

import static dev.holdfast.testing.OneNodeTest.atOnce;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.AttemptReport;
import dev.holdfast.Draft;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.CreateAccountResponse;
import dev.holdfast.v1.GetAccountResponse;
import dev.holdfast.v1.ItemServiceGrpc;
import dev.holdfast.v1.TransactResponse;
import dev.holdfast.v1.UpdateAccountResponse;
import io.grpc.Status;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** The client within an application that has its own threads, traces and metrics. */
@Timeout(120)
class HostTest extends Scripted {
  private static final String TRACE = "00-" + "1a".repeat(16) + "-" + "2b".repeat(8) + "-01";

  private final CompletableFuture<Void> gate = new CompletableFuture<>();

  @Test
  void callbacksThatBlockDelayNoOtherAndHaveTheCallersClassLoader() throws Exception {
    answerGetsAfter(gate);
    int count = Runtime.getRuntime().availableProcessors() + 4;
    CountDownLatch all = new CountDownLatch(count);
    ClassLoader own = Thread.currentThread().getContextClassLoader();
    ClassLoader application = new ClassLoader(own) {};
    Thread.currentThread().setContextClassLoader(application);
    var gets = atOnce(count, at -> holdfast.accounts().getAsync("a" + at));
    Thread.currentThread().setContextClassLoader(own);
    var loaders = atOnce(count, at -> gets.get(at).thenApply(account -> loaderAfter(all)));
    gate.complete(null);
    for (var loader : loaders) {
      assertSame(application, loader.join());
    }
  }

  private static ClassLoader loaderAfter(CountDownLatch all) {
    all.countDown();
    assertTrue(assertDoesNotThrow(() -> all.await(30, TimeUnit.SECONDS)));
    return Thread.currentThread().getContextClassLoader();
  }

  @Test
  void anExecutorRunsEditsAndLosesNoResultAfterItsEnd() {
    answerGetsAfter(CompletableFuture.completedFuture(null));
    ExecutorService executor = Executors.newSingleThreadExecutor(work -> new Thread(work, "own"));
    try (Holdfast client = settings.executor(executor).connect();
        Warnings warnings = new Warnings()) {
      List<String> threads = new CopyOnWriteArrayList<>();
      Consumer<Draft> edit = draft -> threads.add(Thread.currentThread().getName());
      client.accounts().updateAsync("ada", edit).join();
      assertEquals(List.of("own"), threads);
      executor.shutdown();
      assertTrue(client.accounts().getAsync("ada").join().isPresent());
      assertTrue(warnings.contain("refused a callback"));
    }
  }

  @Test
  void anInterruptOrACancellationEndsAReadButNoChange() {
    answerGetsAfter(gate);
    on(
        AccountServiceGrpc.getCreateAccountMethod(),
        (request, out) -> answer(out, CreateAccountResponse.getDefaultInstance()));
    try (Holdfast client = settings.callsMax(1).connect()) {
      client.accounts().getAsync("ada").cancel(false);
      Thread.currentThread().interrupt();
      var error = assertThrows(HoldfastException.class, () -> client.accounts().get("ada"));
      client.accounts().create(draft -> {});
      assertTrue(Thread.interrupted());
      assertEquals(Status.Code.CANCELLED, error.code());
    }
  }

  @Test
  void closingWaitsForCallsInProgress() throws Exception {
    on(
        ItemServiceGrpc.getTransactMethod(),
        (request, out) -> gate.thenRun(() -> answer(out, TransactResponse.getDefaultInstance())));
    Holdfast client = settings.closeTimeout(Duration.ofMinutes(1)).connect();
    var puts = atOnce(20, at -> client.items("devices").putAsync("ada", "key" + at, "1"));
    Thread closing = new Thread(client::close);
    closing.start();
    Processes.await(
        "the wait", () -> closing.getState() == Thread.State.TIMED_WAITING || !closing.isAlive());
    gate.complete(null);
    puts.forEach(CompletableFuture::join);
    closing.join();
  }

  @Test
  void eachCallOfASampledTraceCarriesIt() {
    answerGetsAfter(gate);
    on(
        AccountServiceGrpc.getUpdateAccountMethod(),
        (request, out) -> answer(out, UpdateAccountResponse.getDefaultInstance()));
    ThreadLocal<String> current = new ThreadLocal<>();
    try (Holdfast client = settings.traceparent(current::get).connect();
        Warnings warnings = new Warnings()) {
      current.set(TRACE);
      var updates = atOnce(10, at -> client.accounts().updateAsync("a" + at, d -> d.set("x", 1)));
      gate.complete(null);
      updates.forEach(CompletableFuture::join);
      assertEquals(Set.of(TRACE), Set.copyOf(traces));
      assertTrue(traces.size() >= 20, "traces: " + traces.size());

      current.set("no\ntrace");
      assertTrue(client.accounts().get("ada").isPresent());
      assertTrue(warnings.contain("no W3C traceparent"));
    }
  }

  @Test
  void aListenerHearsOfEachAttemptAndCannotFailACall() {
    on(
        AccountServiceGrpc.getGetAccountMethod(),
        (request, out) -> {
          if (gate.isDone()) {
            answer(out, GetAccountResponse.getDefaultInstance());
          } else {
            out.onError(error(Status.Code.UNAVAILABLE, "NO_LEADER", Map.of()));
          }
        });
    List<AttemptReport> reports = new CopyOnWriteArrayList<>();
    settings.onAttempt(
        report -> {
          reports.add(report);
          if (report.reason().equals("NO_LEADER")) {
            gate.complete(null);
          }
          throw new IllegalStateException("a fault of the listener");
        });
    try (Holdfast client = settings.connect();
        Warnings warnings = new Warnings()) {
      assertTrue(client.accounts().get("ada").isPresent());
      assertTrue(warnings.contain("onAttempt has failed"));
    }
    AttemptReport last = reports.get(reports.size() - 1);
    String method = "holdfast.v1.AccountService/GetAccount";
    assertEquals(
        new AttemptReport(method, address, reports.size(), last.duration(), Status.Code.OK, ""),
        last);
  }
}
