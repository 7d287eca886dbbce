package dev.holdfast.testing;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.holdfast.HoldfastException;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.CreateAccountRequest;
import dev.holdfast.v1.CreateAccountResponse;
import io.grpc.Status;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeoutException;
import java.util.function.Supplier;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** How a service writes while its accounts move from PostgreSQL. Copy {@link TwoStores}. */
class MovingTest extends Scripted {
  /** Sends each write to the store that last accepted one. All threads share one instance. */
  static final class TwoStores {
    /** One whole transaction, which rolls back if it fails. */
    interface Sql<T> {
      T run() throws SQLException;
    }

    private static final long PAUSE_MS = 50;

    private final Duration waitMax;
    private volatile boolean holdfastWasLast;

    TwoStores(Duration waitMax) {
      this.waitMax = waitMax;
    }

    /**
     * Makes a change in one store. Only a definite refusal leads to the other store. Every other
     * error is thrown, and the caller must settle an unknown outcome with the store that gave it.
     *
     * @param inPostgres must write a row, because a statement that matches none meets no fence
     * @param inHoldfast one change without a request ID, so that each run gets a new one. Holdfast
     *     would answer a refused ID with the same refusal, even after the switch
     * @throws TimeoutException if both stores kept refusing. Nothing has changed then
     */
    <T> T write(Sql<T> inPostgres, Supplier<T> inHoldfast)
        throws SQLException, TimeoutException, InterruptedException {
      long startNs = System.nanoTime();
      while (true) {
        boolean first = holdfastWasLast;
        for (boolean toHoldfast : List.of(first, !first)) {
          try {
            T result = toHoldfast ? inHoldfast.get() : inPostgres.run();
            holdfastWasLast = toHoldfast;
            return result;
          } catch (SQLException failed) {
            if (!"HF001".equals(failed.getSQLState())) {
              throw failed;
            }
          } catch (HoldfastException.Conflict refused) {
            // An OutcomeUnknown is no Conflict, whatever its reason.
            if (!refused.reason().equals("REALM_MIRRORED")) {
              throw refused;
            }
          }
        }
        if (System.nanoTime() - startNs >= waitMax.toNanos()) {
          throw new TimeoutException("both stores have refused the write for " + waitMax);
        }
        Thread.sleep(PAUSE_MS);
      }
    }
  }

  private static final SQLException FENCED = new SQLException("fenced", "HF001");
  private static final Exception MIRRORED = refusal("REALM_MIRRORED", "outcome");

  // A store accepts writes once its errors are used up.
  private final Queue<SQLException> sqlErrors = new ConcurrentLinkedQueue<>();
  private final Queue<Exception> nodeErrors = new ConcurrentLinkedQueue<>();
  private final List<String> asked = new CopyOnWriteArrayList<>();
  private TwoStores stores = new TwoStores(Duration.ofMinutes(1));

  @BeforeEach
  void script() {
    on(
        AccountServiceGrpc.getCreateAccountMethod(),
        (request, out) -> {
          asked.add("node");
          if (nodeErrors.isEmpty()) {
            answer(out, CreateAccountResponse.getDefaultInstance());
          } else {
            out.onError(nodeErrors.remove());
          }
        });
  }

  @Test
  void writesFollowTheSwitchAndTheWayBack() throws Exception {
    assertEquals(List.of("sql"), signUp());
    sqlErrors.add(FENCED);
    assertEquals(List.of("sql", "node"), signUp());
    assertEquals(List.of("node"), signUp());
    nodeErrors.add(MIRRORED);
    assertEquals(List.of("node", "sql"), signUp());
    assertEquals(List.of("sql"), signUp());
  }

  @Test
  void whileBothRefuseEachRoundHasANewRequestId() throws Exception {
    sqlErrors.addAll(List.of(FENCED, FENCED));
    nodeErrors.add(MIRRORED);
    assertEquals(List.of("sql", "node", "sql", "node"), signUp());
    var ids = received.stream().map(one -> ((CreateAccountRequest) one).getRequestId());
    assertEquals(2, ids.distinct().count());
  }

  @Test
  void theWaitEnds() {
    stores = new TwoStores(Duration.ofMillis(100));
    sqlErrors.addAll(Collections.nCopies(10, FENCED));
    nodeErrors.addAll(Collections.nCopies(10, MIRRORED));
    assertThrows(TimeoutException.class, this::signUp);
  }

  @Test
  void noOtherErrorOfPostgresChangesSides() throws Exception {
    for (String state : new String[] {"08006", "23505", null}) {
      sqlErrors.add(new SQLException("failed", state));
      assertEquals(state, assertThrows(SQLException.class, this::signUp).getSQLState());
    }
    assertEquals(List.of("sql"), signUp());
    assertEquals(List.of(), received);
  }

  @Test
  void noOtherErrorOfHoldfastChangesSides() throws Exception {
    sqlErrors.add(FENCED);
    signUp();
    // The first answer is lost, and the second speaks only for its own attempt.
    nodeErrors.add(Status.UNAVAILABLE.asException());
    nodeErrors.add(refusal("REALM_MIRRORED", "this_call"));
    assertThrows(HoldfastException.OutcomeUnknown.class, this::signUp);
    assertEquals(List.of("node", "node"), asked);
    nodeErrors.add(refusal("STATE_FORBIDS", "outcome"));
    assertThrows(HoldfastException.Conflict.class, this::signUp);
    assertEquals(List.of("node"), signUp());
  }

  /** Returns the stores that were asked, in order. */
  private List<String> signUp() throws Exception {
    asked.clear();
    stores.write(
        this::insert,
        () -> holdfast.accounts().create("7", it -> it.email("ada@example.com")).getAccountId());
    return List.copyOf(asked);
  }

  private String insert() throws SQLException {
    asked.add("sql");
    if (!sqlErrors.isEmpty()) {
      throw sqlErrors.remove();
    }
    return "7";
  }

  private static Exception refusal(String reason, String scope) {
    return error(Status.Code.FAILED_PRECONDITION, reason, Map.of(scope, "NOT_APPLIED"));
  }
}
