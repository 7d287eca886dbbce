package dev.holdfast.kafka;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertLinesMatch;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.Holdfast;
import dev.holdfast.junit.HoldfastExtension;
import dev.holdfast.junit.TestNode;
import dev.holdfast.v1.ChangeServiceGrpc;
import dev.holdfast.v1.WatchAccountsRequest;
import dev.holdfast.v1.WatchAccountsResponse;
import io.grpc.Server;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import io.grpc.stub.StreamObserver;
import java.lang.reflect.Proxy;
import java.net.InetSocketAddress;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.function.BiFunction;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTaskContext;
import org.apache.kafka.connect.source.TransactionContext;
import org.apache.kafka.connect.storage.OffsetStorageReader;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;

/** The connector with a real node. The test plays Connect. */
@ExtendWith(HoldfastExtension.class)
@Timeout(120)
class TaskTest {
  @Test
  void onlyTheRecordWithTheCursorEndsATransaction(Holdfast holdfast, TestNode node)
      throws Exception {
    holdfast.accounts().create("ada", draft -> {});
    List<List<Object>> boundaries = new ArrayList<>();
    Map<String, Object> context =
        Map.of(
            "offsetStorageReader", fake(OffsetStorageReader.class, (method, arguments) -> null),
            "transactionContext",
                fake(
                    TransactionContext.class,
                    (method, arguments) -> boundaries.add(List.of(method, arguments[0]))));
    HoldfastSourceTask task = new HoldfastSourceTask();
    task.initialize(fake(SourceTaskContext.class, (method, arguments) -> context.get(method)));
    task.start(
        Map.of(
            Options.ENDPOINTS,
            node.endpoint(),
            Options.REALM,
            holdfast.realmName().substring("realms/".length())));
    try {
      List<SourceRecord> polled = null;
      while (polled == null || polled.size() < 2) {
        boundaries.clear();
        polled = task.poll();
      }
      SourceRecord last = polled.get(polled.size() - 1);
      assertEquals(List.of(List.of("commitTransaction", last)), boundaries);
      assertNotEquals(polled.get(0).sourceOffset(), last.sourceOffset());
    } finally {
      task.stop();
    }
  }

  /** Without the registration, an erasure receipt would not know of the copy in Kafka. */
  @Test
  void aServerThatCannotRegisterTheConsumerEndsTheTask() throws Exception {
    var feed =
        new ChangeServiceGrpc.ChangeServiceImplBase() {
          @Override
          public void watchAccounts(
              WatchAccountsRequest request, StreamObserver<WatchAccountsResponse> out) {
            out.onNext(WatchAccountsResponse.getDefaultInstance());
          }
        };
    var address = new InetSocketAddress("127.0.0.1", 0);
    Server old = NettyServerBuilder.forAddress(address).addService(feed).build().start();
    var context =
        Map.of("offsetStorageReader", fake(OffsetStorageReader.class, (method, arguments) -> null));
    HoldfastSourceTask task = new HoldfastSourceTask();
    task.initialize(fake(SourceTaskContext.class, (method, arguments) -> context.get(method)));
    try {
      task.start(Map.of(Options.ENDPOINTS, "127.0.0.1:" + old.getPort()));
      assertNull(task.poll());
      String why = assertThrows(ConnectException.class, task::poll).getMessage();
      assertTrue(why.contains("upgrade the servers first"), why);
    } finally {
      task.stop();
      old.shutdownNow();
    }
  }

  @Test
  void anotherClusterIsRefusedOnSaving(TestNode node) {
    var config =
        new HoldfastSourceConnector()
            .validate(
                Map.of(
                    Options.ENDPOINTS,
                    node.endpoint(),
                    Options.CLUSTER,
                    UUID.randomUUID().toString()));
    assertLinesMatch(
        List.of("holdfast.cluster: WRONG_CLUSTER.*"),
        config.configValues().stream().flatMap(one -> one.errorMessages().stream()).toList());
  }

  @Test
  void aTokenWithoutTlsIsRefusedOnSaving(TestNode node) {
    var config =
        new HoldfastSourceConnector()
            .validate(Map.of(Options.ENDPOINTS, node.endpoint(), Options.TOKEN_FILE, "token"));
    assertLinesMatch(
        List.of(".*a token needs TLS.*"),
        config.configValues().stream().flatMap(one -> one.errorMessages().stream()).toList());
  }

  private static <T> T fake(Class<T> type, BiFunction<String, Object[], Object> answer) {
    return type.cast(
        Proxy.newProxyInstance(
            type.getClassLoader(),
            new Class<?>[] {type},
            (proxy, method, arguments) -> answer.apply(method.getName(), arguments)));
  }
}
