package dev.holdfast.ycsb;

import com.google.protobuf.FieldMask;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Values;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.Attribute;
import dev.holdfast.v1.UpdateAccountRequest;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.Vector;
import java.util.function.Supplier;
import site.ycsb.ByteArrayByteIterator;
import site.ycsb.ByteIterator;
import site.ycsb.DB;
import site.ycsb.DBException;
import site.ycsb.Status;

/**
 * Lets YCSB use Holdfast. A table is a realm, a record is an account, and a field is an attribute.
 * The settings are the library's variables, such as {@code HOLDFAST_ENDPOINTS}.
 */
public final class HoldfastBinding extends DB {
  /** YCSB ignores what an update returns. */
  private static final FieldMask ONLY_NAME = FieldMask.newBuilder().addPaths("name").build();

  /** YCSB makes a binding for each thread. They share a client, as an application's threads do. */
  private static Holdfast shared;

  private static int users;

  @Override
  public void init() throws DBException {
    synchronized (HoldfastBinding.class) {
      if (users == 0) {
        try {
          shared = Holdfast.connect();
        } catch (IllegalArgumentException invalid) {
          throw new DBException(invalid);
        }
      }
      users++;
    }
  }

  @Override
  public void cleanup() {
    synchronized (HoldfastBinding.class) {
      if (--users == 0) {
        shared.close();
      }
    }
  }

  @Override
  public Status read(
      String table, String key, Set<String> fields, Map<String, ByteIterator> result) {
    return statusOf(
        () -> {
          // The library gathers no read that has a mask, so the fields are chosen here.
          Account account = shared.inRealm(table).accounts().get(key).orElse(null);
          if (account == null) {
            return Status.NOT_FOUND;
          }
          for (var field : account.getAttributesMap().entrySet()) {
            if (fields == null || fields.contains(field.getKey())) {
              byte[] value = field.getValue().getBytesValue().toByteArray();
              result.put(field.getKey(), new ByteArrayByteIterator(value));
            }
          }
          return Status.OK;
        });
  }

  @Override
  public Status insert(String table, String key, Map<String, ByteIterator> values) {
    return statusOf(
        () -> {
          var accounts = shared.inRealm(table).accounts();
          accounts.create(key, draft -> draft.account().putAllAttributes(attributes(values)));
          return Status.OK;
        });
  }

  /** Replaces these fields without reading the record, as an UPDATE of SQL does. */
  @Override
  public Status update(String table, String key, Map<String, ByteIterator> values) {
    var request =
        UpdateAccountRequest.newBuilder()
            .setAccount(Account.newBuilder().setName(shared.inRealm(table).accountName(key)))
            .putAllSetAttributes(attributes(values))
            .setReadMask(ONLY_NAME);
    return statusOf(
        () -> {
          shared.call(AccountServiceGrpc.getUpdateAccountMethod(), request.build());
          return Status.OK;
        });
  }

  /** Accounts are not sorted by their IDs, so workload E cannot run. */
  @Override
  public Status scan(
      String table,
      String firstKey,
      int count,
      Set<String> fields,
      Vector<HashMap<String, ByteIterator>> result) {
    return Status.NOT_IMPLEMENTED;
  }

  /** No core workload deletes. Holdfast would also never allow the key again. */
  @Override
  public Status delete(String table, String key) {
    return Status.NOT_IMPLEMENTED;
  }

  private static Map<String, Attribute> attributes(Map<String, ByteIterator> values) {
    Map<String, Attribute> attributes = new HashMap<>();
    values.forEach((name, value) -> attributes.put(name, Values.attribute(value.toArray())));
    return attributes;
  }

  /** YCSB counts operations by the name of their status, so its report has Holdfast's reasons. */
  private static Status statusOf(Supplier<Status> operation) {
    try {
      return operation.get();
    } catch (HoldfastException failed) {
      String reason = failed.reason().isEmpty() ? failed.code().name() : failed.reason();
      return new Status(reason, failed.code().name());
    }
  }
}
