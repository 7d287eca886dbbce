package dev.holdfast.keycloak;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import org.junit.jupiter.api.Test;
import org.keycloak.models.ModelDuplicateException;

class RowsTest {
  @Test
  void aTransactionOutlastsTheSlowCommitOfTheSameRows() {
    long visibleNs = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(200);
    Supplier<String> transaction =
        () -> {
          if (System.nanoTime() - visibleNs < 0) {
            throw new ModelDuplicateException("Duplicate resource error");
          }
          return "found";
        };
    assertEquals("found", Rows.despiteConflicts(transaction));
  }
}
