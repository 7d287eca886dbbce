package dev.holdfast.kafka;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.ByteString;
import dev.holdfast.Values;
import dev.holdfast.v1.AccountState;
import dev.holdfast.v1.ChangeKind;
import dev.holdfast.v1.SessionEndCause;
import dev.holdfast.v1.WatchAccountsResponse;
import java.time.Instant;
import java.util.Date;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.config.ConfigException;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.source.SourceRecord;
import org.junit.jupiter.api.Test;

class RecordsTest {
  private static final Map<String, String> CONFIG = Map.of(Options.ENDPOINTS, "127.0.0.1:1");

  private final Records records = new Records(new Options(CONFIG), null);

  static List<WatchAccountsResponse> message(String cursor, ChangeKind kind, AccountState state) {
    var message = WatchAccountsResponse.newBuilder().setCursor(ByteString.copyFromUtf8(cursor));
    message
        .addChangesBuilder()
        .setName("realms/default/accounts/ada")
        .setKind(kind)
        .getAccountBuilder()
        .setState(state)
        .putAttributes("born", Values.attribute(Instant.ofEpochMilli(5)));
    return List.of(message.build());
  }

  @Test
  void onlyTheLastRecordOfAPollHasItsCursor() {
    var snapshot =
        records.of(
            message("one", ChangeKind.CHANGE_KIND_SNAPSHOT, AccountState.ACCOUNT_STATE_ACTIVE));
    assertEquals(
        List.of("holdfast.accounts", "holdfast.position"),
        snapshot.stream().map(SourceRecord::topic).toList());
    assertNull(snapshot.get(0).sourceOffset());
    var update =
        records.of(
            message("two", ChangeKind.CHANGE_KIND_UPDATED, AccountState.ACCOUNT_STATE_ACTIVE));
    assertEquals(
        List.of("one", "one", "two"),
        update.stream().map(one -> Records.cursorOf(one.sourceOffset()).toStringUtf8()).toList());
    assertNull(update.get(0).valueSchema().field("account"));
    Map<String, Struct> attributes = ((Struct) update.get(1).value()).getMap("attributes");
    assertEquals(new Date(5), attributes.get("born").get("timestamp_value"));
    assertNull(attributes.get("born").get("int64_value"));
  }

  @Test
  void aChangeAfterAPurgeDoesNotReviveTheKey() {
    SourceRecord account =
        records
            .of(
                message(
                    "one",
                    ChangeKind.CHANGE_KIND_IDENTIFIER_RELEASED,
                    AccountState.ACCOUNT_STATE_DELETED))
            .get(1);
    assertEquals("ada", account.key());
    assertNull(account.value());
    assertNull(account.valueSchema());
  }

  @Test
  void aLoginEventHasItsOwnTopicAndLeavesTheAccountAlone() {
    var message = WatchAccountsResponse.newBuilder().setCursor(ByteString.copyFromUtf8("one"));
    message
        .addChangesBuilder()
        .setName("realms/default/accounts/ada")
        .setKind(ChangeKind.CHANGE_KIND_SESSION_ENDED)
        .getLoginBuilder()
        .setCause(SessionEndCause.SESSION_END_CAUSE_LOGOUT);
    List<SourceRecord> polled = records.of(List.of(message.build()));
    assertEquals(
        List.of("holdfast.logins", "holdfast.position"),
        polled.stream().map(SourceRecord::topic).toList());
    assertEquals("ada", polled.get(0).key());
    Struct value = (Struct) polled.get(0).value();
    assertEquals("CHANGE_KIND_SESSION_ENDED", value.get("kind"));
    assertEquals("SESSION_END_CAUSE_LOGOUT", value.getStruct("login").get("cause"));
  }

  @Test
  void badInputIsRefusedWithItsCause() {
    var connector = new HoldfastSourceConnector();
    assertTrue(
        assertThrows(
                ConfigException.class,
                () -> connector.start(Map.of(Options.ENDPOINTS, "127.0.0.1")))
            .getMessage()
            .contains("HOST:PORT"));
    assertThrows(
        ConnectException.class,
        () ->
            connector.alterOffsets(
                CONFIG, Map.of(Map.of("realm", "default"), Map.of("cursor", "not Base64"))));
  }

  @Test
  void aConsumerStandsForOneSetOfTopics() {
    ByteString cursor = ByteString.copyFromUtf8("one");
    Map<String, String> offset = Map.of("cursor", "b25l", "prefix", "old", "consumer", "lake");
    assertEquals(offset, destination("a", "old", null, offset).offset(cursor));
    assertEquals(cursor, destination("a", "old", "lake", offset).cursorIn(offset));
    assertThrows(ConnectException.class, () -> destination("a", "new", "lake", offset));
    Destination moved = destination("a", "new", null, offset);
    assertEquals(ByteString.EMPTY, moved.cursorIn(offset));
    assertEquals(destination("a", "new", null, null), moved);
    assertNotEquals(destination("b", "new", null, null), moved);
    assertTrue(destination("a", "A.".repeat(120), null, null).consumer().matches("[a-z0-9-]{63}"));
  }

  @Test
  void anOffsetOfTheFirstReleaseKeepsItsCursorAndItsName() {
    Map<String, String> offset = Map.of("cursor", "b25l");
    assertEquals(new Destination("any", "kafka"), destination("a", "any", null, offset));
    assertEquals("one", destination("a", "any", null, offset).cursorIn(offset).toStringUtf8());
  }

  @Test
  void onlyAnAccountThatIsTooLargeLosesItsAttributes() {
    for (String unit : List.of("a", "\1", "😀")) {
      var message =
          message("one", ChangeKind.CHANGE_KIND_SNAPSHOT, AccountState.ACCOUNT_STATE_ACTIVE)
              .get(0)
              .toBuilder();
      message
          .getChangesBuilder(0)
          .getAccountBuilder()
          .putAttributes("notes", Values.attribute(List.of(unit.repeat(195_000))));
      SourceRecord account = records.of(List.of(message.build())).get(0);
      assertEquals(unit.equals("a"), ((Struct) account.value()).get("attributes") != null);
      assertEquals(unit.equals("a"), account.headers().isEmpty());
    }
  }

  private static Destination destination(
      String name, String prefix, String consumer, Map<String, ?> offset) {
    Map<String, String> config = new HashMap<>(CONFIG);
    config.putAll(Map.of("name", name, Options.PREFIX, prefix));
    config.put(Options.CONSUMER, consumer);
    return Destination.of(new Options(config), offset);
  }
}
