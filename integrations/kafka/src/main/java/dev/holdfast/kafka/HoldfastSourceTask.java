package dev.holdfast.kafka;

import com.google.protobuf.ByteString;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Responses;
import dev.holdfast.v1.AcknowledgeChangesRequest;
import dev.holdfast.v1.PrivacyServiceGrpc;
import dev.holdfast.v1.SnapshotStart;
import dev.holdfast.v1.WatchAccountsRequest;
import dev.holdfast.v1.WatchAccountsResponse;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Follows the feed from the cursor that Connect has stored, or else from a snapshot.
 *
 * <p>Each poll returns whole messages. The task ends a transaction with the last record of a poll,
 * so the cursor that Connect commits matches the records. The task acknowledges only cursors that
 * it has read back from Connect's store, so a receipt never counts a record that Kafka may still
 * lose.
 */
public final class HoldfastSourceTask extends SourceTask {
  private static final Logger LOG = LoggerFactory.getLogger(HoldfastSourceTask.class);

  /** A transaction costs more than thousands of records, so a poll collects for a moment. */
  private static final long POLL_NS = TimeUnit.MILLISECONDS.toNanos(200);

  private static final int POLL_BYTES_MAX = 4 << 20;
  private static final long IDLE_POSITION_NS = TimeUnit.SECONDS.toNanos(4);

  private Options options;
  private Holdfast holdfast;
  private ScheduledExecutorService acknowledger;
  private Destination destination;
  private Records records;

  /** What ends the task, once the messages before it are in Kafka. */
  private ConnectException failure;

  private WatchAccountsRequest request;
  private volatile Responses<WatchAccountsResponse> changes;
  private CompletableFuture<Optional<WatchAccountsResponse>> next;
  private long positionDueNs = System.nanoTime();
  private volatile ByteString acknowledged;
  private volatile boolean stopped;

  @Override
  public String version() {
    return HoldfastSourceConnector.VERSION;
  }

  @Override
  public void start(Map<String, String> properties) {
    options = new Options(properties);

    Map<String, Object> offset = storedOffset();
    destination = Destination.of(options, offset);
    holdfast = options.connect(destination.consumer());
    records = new Records(options, offset);
    ByteString cursor = destination.cursorIn(offset);
    LOG.info(
        "the consumer {} stands for the topics {}.*", destination.consumer(), destination.prefix());
    if (context.transactionContext() == null) {
      LOG.warn("without transaction.boundary=connector, changes may come twice after a stop");
    }
    var start =
        WatchAccountsRequest.newBuilder()
            .setIncludeAccounts(true)
            .setIncludeLogins(options.getBoolean(Options.LOGINS))
            .setConsumer(destination.consumer());
    request =
        (cursor.isEmpty()
                ? start.setSnapshot(SnapshotStart.getDefaultInstance())
                : start.setCursor(cursor))
            .build();
    acknowledger =
        Executors.newSingleThreadScheduledExecutor(
            work -> new Thread(work, "holdfast-acknowledger"));
    long intervalMs = options.getLong(Options.ACKNOWLEDGE_MS);
    acknowledger.scheduleWithFixedDelay(
        this::acknowledgeStored, intervalMs, intervalMs, TimeUnit.MILLISECONDS);
  }

  @Override
  public List<SourceRecord> poll() throws InterruptedException {
    if (failure != null) {
      throw failure;
    }
    List<WatchAccountsResponse> messages = new ArrayList<>();
    try {
      if (changes == null) {
        // Receipts have to know of the copy before it has any account.
        acknowledge(ByteString.EMPTY);
        // An outage has to show in the log of Connect.
        changes = holdfast.watch(request).failAfterTimeout();
      }
      collect(messages);
    } catch (HoldfastException error) {
      if (stopped) {
        return null;
      }
      if (error.isRetryable()) {
        LOG.warn("waiting for Holdfast: {}", error.getMessage());
        TimeUnit.NANOSECONDS.sleep(POLL_NS);
      } else {
        failure = new ConnectException(error.getMessage() + advice(error), error);
      }
    }
    boolean idle = messages.stream().allMatch(message -> message.getChangesCount() == 0);
    if (messages.isEmpty() || idle && System.nanoTime() - positionDueNs < 0) {
      return null;
    }
    positionDueNs = System.nanoTime() + IDLE_POSITION_NS;
    List<SourceRecord> polled = records.of(messages);
    if (context.transactionContext() != null) {
      // A task that is stopped would commit a part of a batch, but never gets to this record.
      context.transactionContext().commitTransaction(polled.get(polled.size() - 1));
    }
    return polled;
  }

  private String advice(HoldfastException error) {
    if (error.reason().equals("CURSOR_EXPIRED") && "logins".equals(error.metadata().get("log"))) {
      return "; set " + Options.LOGINS + " to false until the connector has caught up";
    }
    return switch (error.reason()) {
      case "CURSOR_EXPIRED" ->
          "; stop the connector, delete its offsets and resume it, to begin with a snapshot";
      case "REALM_DELETED", "REALM_NOT_FOUND" ->
          "; restart the task if the realm comes back. If it was erased on purpose, check that "
              + destination.prefix()
              + ".accounts has only tombstones, and delete the connector";
      default -> "";
    };
  }

  @Override
  public void stop() {
    stopped = true;
    if (acknowledger != null) {
      acknowledger.shutdownNow();
    }
    if (changes != null) {
      changes.close();
    }
    if (holdfast != null) {
      holdfast.close();
    }
  }

  private void collect(List<WatchAccountsResponse> messages) throws InterruptedException {
    long endNs = System.nanoTime() + POLL_NS;
    for (int bytes = 0; bytes < POLL_BYTES_MAX && endNs - System.nanoTime() > 0; ) {
      if (next == null) {
        next = changes.nextAsync();
      }
      try {
        WatchAccountsResponse message =
            next.get(endNs - System.nanoTime(), TimeUnit.NANOSECONDS).orElse(null);
        next = null;
        if (message == null) {
          // The task was stopped.
          return;
        }
        messages.add(message);
        bytes += message.getSerializedSize();
      } catch (TimeoutException idle) {
        return;
      } catch (ExecutionException failed) {
        next = null;
        throw failed.getCause() instanceof HoldfastException error
            ? error
            : new ConnectException(failed.getCause());
      }
    }
  }

  private void acknowledgeStored() {
    try {
      acknowledge(destination.cursorIn(storedOffset()));
    } catch (RuntimeException error) {
      // An exception would cancel all later runs.
      if (!stopped) {
        LOG.warn("cannot acknowledge, so erasure receipts wait: {}", error.getMessage());
      }
    }
  }

  private void acknowledge(ByteString cursor) {
    if (!cursor.equals(acknowledged)) {
      String gap =
          holdfast
              .call(
                  PrivacyServiceGrpc.getAcknowledgeChangesMethod(),
                  AcknowledgeChangesRequest.newBuilder()
                      .setParent(holdfast.realmName())
                      .setConsumer(request.getConsumer())
                      .setCursor(cursor)
                      .build())
              .getGap();
      if (!gap.isEmpty()) {
        LOG.warn("erasure receipts wait: {}", gap);
      }
      acknowledged = cursor;
    }
  }

  private Map<String, Object> storedOffset() {
    return context.offsetStorageReader().offset(options.partition());
  }
}
