package dev.holdfast.kafka;

import com.google.protobuf.ByteString;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountChange;
import dev.holdfast.v1.AccountState;
import dev.holdfast.v1.ChangeKind;
import dev.holdfast.v1.WatchAccountsResponse;
import java.util.ArrayList;
import java.util.Base64;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.source.SourceRecord;

/**
 * Turns messages of the feed into the records of one poll.
 *
 * <p>A cursor belongs to a whole message, and not to a change. So only the last record of a poll
 * has the new cursor as its offset, and the others have the one before. The last record goes to a
 * topic of its own. It also stores the cursor of an idle stream, which would otherwise expire.
 */
final class Records {
  private static final Schema ACCOUNT = Structs.schemaOf(Account.getDescriptor(), Set.of());

  /** Changes outlive a purge, so they have no values of the account. */
  private static final Schema CHANGE =
      Structs.schemaOf(AccountChange.getDescriptor(), Set.of("account", "items"));

  private static final Schema POSITION =
      Structs.schemaOf(WatchAccountsResponse.getDescriptor(), Set.of("changes", "from_leader"));

  private final Map<String, String> partition;
  private final String realm;
  private final String accountsTopic;
  private final String changesTopic;
  private final String positionTopic;
  private Map<String, ?> offset;

  Records(Options options, Map<String, ?> stored) {
    partition = options.partition();
    realm = options.getString(Options.REALM);
    accountsTopic = options.getString(Options.PREFIX) + ".accounts";
    changesTopic = options.getString(Options.PREFIX) + ".changes";
    positionTopic = options.getString(Options.PREFIX) + ".position";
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
                    : record(accountsTopic, id, ACCOUNT, Structs.of(ACCOUNT, account))));
    WatchAccountsResponse last = messages.get(messages.size() - 1);
    offset = Map.of("cursor", Base64.getEncoder().encodeToString(last.getCursor().toByteArray()));
    records.add(record(positionTopic, realm, POSITION, Structs.of(POSITION, last)));
    return records;
  }

  private SourceRecord record(String topic, String key, Schema schema, Object value) {
    return new SourceRecord(partition, offset, topic, Schema.STRING_SCHEMA, key, schema, value);
  }
}
