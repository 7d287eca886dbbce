package dev.holdfast.kafka;

import com.google.protobuf.ByteString;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountChange;
import dev.holdfast.v1.AccountState;
import dev.holdfast.v1.ChangeKind;
import dev.holdfast.v1.LoginEvent;
import dev.holdfast.v1.WatchAccountsResponse;
import java.util.ArrayList;
import java.util.Base64;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaBuilder;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.source.SourceRecord;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Turns messages of the feed into the records of one poll.
 *
 * <p>A cursor belongs to a whole message, and not to a change. So only the last record of a poll
 * has the new cursor as its offset, and the others have the one before. The last record goes to a
 * topic of its own. It also stores the cursor of an idle stream, which would otherwise expire.
 */
final class Records {
  static final String OMITTED = "holdfast.attributes_omitted";

  private static final Logger LOG = LoggerFactory.getLogger(Records.class);

  /** Room for the key, and for the schema that a converter may add. */
  private static final int ENVELOPE_BYTES = 16 << 10;

  private static final Schema ACCOUNT = Structs.schemaOf(Account.getDescriptor(), Set.of());

  /** Changes outlive a purge, so they have no values of the account. */
  private static final Schema CHANGE =
      Structs.schemaOf(AccountChange.getDescriptor(), Set.of("account", "items", "login"));

  private static final Schema LOGIN =
      SchemaBuilder.struct()
          .name("holdfast.kafka.Login")
          .optional()
          .field("name", CHANGE.field("name").schema())
          .field("change_time", CHANGE.field("change_time").schema())
          .field("kind", CHANGE.field("kind").schema())
          .field("context", CHANGE.field("context").schema())
          .field("request_id", CHANGE.field("request_id").schema())
          .field("caller", CHANGE.field("caller").schema())
          .field("login", Structs.schemaOf(LoginEvent.getDescriptor(), Set.of()))
          .build();

  private static final Schema POSITION =
      Structs.schemaOf(WatchAccountsResponse.getDescriptor(), Set.of("changes", "from_leader"));

  private final Map<String, String> partition;
  private final Destination destination;
  private final int accountBytesMax;
  private final String realm;
  private final String accountsTopic;
  private final String changesTopic;
  private final String loginsTopic;
  private final String positionTopic;
  private Map<String, ?> offset;

  Records(Options options, Map<String, ?> stored) {
    partition = options.partition();
    realm = options.getString(Options.REALM);
    accountsTopic = options.getString(Options.PREFIX) + ".accounts";
    changesTopic = options.getString(Options.PREFIX) + ".changes";
    loginsTopic = options.getString(Options.PREFIX) + ".logins";
    positionTopic = options.getString(Options.PREFIX) + ".position";
    destination = Destination.of(options, stored);
    accountBytesMax = options.recordBytesMax() - ENVELOPE_BYTES;
    offset = stored;
  }

  /** The cursor in an offset. Empty if there is no offset. */
  static ByteString cursorOf(Map<String, ?> offset) {
    if (offset == null) {
      return ByteString.EMPTY;
    }
    if (!(offset.get("cursor") instanceof String text)
        || !text.matches("[A-Za-z0-9+/]{2,}={0,2}")) {
      throw new ConnectException("an offset must have a cursor in Base64");
    }
    return ByteString.copyFrom(Base64.getDecoder().decode(text));
  }

  List<SourceRecord> of(List<WatchAccountsResponse> messages) {
    List<SourceRecord> records = new ArrayList<>();
    Map<String, Account> newest = new LinkedHashMap<>();
    for (WatchAccountsResponse message : messages) {
      for (AccountChange change : message.getChangesList()) {
        String id = change.getName().substring(change.getName().lastIndexOf('/') + 1);
        if (change.hasLogin()) {
          records.add(record(loginsTopic, id, LOGIN, Structs.of(LOGIN, change)));
          continue;
        }
        if (change.getKind() != ChangeKind.CHANGE_KIND_SNAPSHOT) {
          records.add(record(changesTopic, id, CHANGE, Structs.of(CHANGE, change)));
        }
        newest.put(id, change.getAccount());
      }
    }
    // The state decides, and not the kind of change: IDENTIFIER_RELEASED can follow a purge.
    newest.forEach(
        (id, account) ->
            records.add(
                account.getState() == AccountState.ACCOUNT_STATE_DELETED
                    ? record(accountsTopic, id, null, null)
                    : account(id, account)));
    WatchAccountsResponse last = messages.get(messages.size() - 1);
    offset = destination.offset(last.getCursor());
    records.add(record(positionTopic, realm, POSITION, Structs.of(POSITION, last)));
    return records;
  }

  /** A record that Kafka refuses would hold up all later changes and tombstones. */
  private SourceRecord account(String id, Account account) {
    Struct value = Structs.of(ACCOUNT, account);
    SourceRecord record = record(accountsTopic, id, ACCOUNT, value);
    if (Structs.jsonBytesMax(value) > accountBytesMax) {
      LOG.warn(
          "{} exceeds {}, so its attributes are left out",
          account.getName(),
          Options.RECORD_BYTES_MAX);
      value.put("attributes", null);
      record.headers().addBoolean(OMITTED, true);
    }
    return record;
  }

  private SourceRecord record(String topic, String key, Schema schema, Object value) {
    return new SourceRecord(partition, offset, topic, Schema.STRING_SCHEMA, key, schema, value);
  }
}
