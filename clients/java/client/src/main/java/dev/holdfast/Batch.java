package dev.holdfast;

import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Message;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.BatchChangeAccountsRequest;
import dev.holdfast.v1.BatchChangeAccountsResponse;
import dev.holdfast.v1.BatchError;
import dev.holdfast.v1.BatchGetAccountsRequest;
import dev.holdfast.v1.BatchGetAccountsResponse;
import dev.holdfast.v1.BatchGetItemsRequest;
import dev.holdfast.v1.BatchGetItemsResponse;
import dev.holdfast.v1.BatchLookupAccountsRequest;
import dev.holdfast.v1.BatchLookupAccountsResponse;
import dev.holdfast.v1.BatchTransactRequest;
import dev.holdfast.v1.BatchTransactResponse;
import dev.holdfast.v1.BatchedChange;
import dev.holdfast.v1.ChangeIdentifiersRequest;
import dev.holdfast.v1.CreateAccountRequest;
import dev.holdfast.v1.DeleteAccountRequest;
import dev.holdfast.v1.GetAccountRequest;
import dev.holdfast.v1.GetAccountResponse;
import dev.holdfast.v1.GetItemRequest;
import dev.holdfast.v1.GetItemResponse;
import dev.holdfast.v1.Item;
import dev.holdfast.v1.ItemServiceGrpc;
import dev.holdfast.v1.LookupAccountRequest;
import dev.holdfast.v1.LookupAccountResponse;
import dev.holdfast.v1.TransactRequest;
import dev.holdfast.v1.UndeleteAccountRequest;
import dev.holdfast.v1.UpdateAccountRequest;
import io.grpc.MethodDescriptor;
import io.grpc.MethodDescriptor.PrototypeMarshaller;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.BiFunction;
import java.util.function.Function;

/** The methods for batches: which requests each one takes, and how its response is divided. */
enum Batch {
  GETS(AccountServiceGrpc.getBatchGetAccountsMethod()) {
    @Override
    String nameIn(Message request) {
      return request instanceof GetAccountRequest get && !get.hasConsistency() && !get.hasReadMask()
          ? get.getName()
          : null;
    }

    @Override
    Message combine(String parent, List<Message> requests) {
      return BatchGetAccountsRequest.newBuilder()
          .setParent(parent)
          .addAllNames(requests.stream().map(this::nameIn).distinct().toList())
          .build();
    }

    @Override
    void distribute(Message response, List<Call> calls) {
      var all = (BatchGetAccountsResponse) response;
      Map<String, Message> found = new HashMap<>();
      for (Account account : all.getAccountsList()) {
        found.put(
            account.getName(),
            GetAccountResponse.newBuilder()
                .setAccount(account)
                .setConsistencyToken(all.getConsistencyToken())
                .build());
      }
      byName(calls, found, all.getNotFoundNamesList());
    }
  },

  ITEMS(ItemServiceGrpc.getBatchGetItemsMethod()) {
    @Override
    String nameIn(Message request) {
      return request instanceof GetItemRequest get && !get.hasConsistency() ? get.getName() : null;
    }

    @Override
    Message combine(String parent, List<Message> requests) {
      return BatchGetItemsRequest.newBuilder()
          .setParent(parent)
          .addAllNames(requests.stream().map(this::nameIn).distinct().toList())
          .build();
    }

    @Override
    void distribute(Message response, List<Call> calls) {
      var all = (BatchGetItemsResponse) response;
      Map<String, Message> found = new HashMap<>();
      for (Item item : all.getItemsList()) {
        found.put(
            item.getName(),
            GetItemResponse.newBuilder()
                .setItem(item)
                .setConsistencyToken(all.getConsistencyToken())
                .build());
      }
      byName(calls, found, all.getNotFoundNamesList());
    }
  },

  LOOKUPS(AccountServiceGrpc.getBatchLookupAccountsMethod()) {
    @Override
    String nameIn(Message request) {
      return request instanceof LookupAccountRequest one
              && !one.hasConsistency()
              && !one.hasReadMask()
          ? one.getParent()
          : null;
    }

    @Override
    Message combine(String parent, List<Message> requests) {
      var batch = BatchLookupAccountsRequest.newBuilder().setParent(parent);
      requests.forEach(one -> batch.addIdentifiers(((LookupAccountRequest) one).getIdentifier()));
      return batch.build();
    }

    @Override
    void distribute(Message response, List<Call> calls) {
      var all = (BatchLookupAccountsResponse) response;
      inOrder(
          calls,
          all.getResultsList(),
          (call, one) -> {
            if (one.hasError()) {
              return one.getError().getReason().equals("LIMIT_EXCEEDED") ? null : one.getError();
            }
            return LookupAccountResponse.newBuilder()
                .setAccount(one.getAccount())
                .setMatchedIdentifier(one.getMatchedIdentifier())
                .setConsistencyToken(all.getConsistencyToken())
                .build();
          });
    }
  },

  CHANGES(AccountServiceGrpc.getBatchChangeAccountsMethod()) {
    @Override
    String nameIn(Message request) {
      if (request instanceof CreateAccountRequest create) {
        return create.getParent();
      } else if (request instanceof UpdateAccountRequest update) {
        return update.getAccount().getName();
      } else if (request instanceof ChangeIdentifiersRequest change) {
        return change.getName();
      } else if (request instanceof DeleteAccountRequest delete) {
        return delete.getName();
      }
      return request instanceof UndeleteAccountRequest undelete ? undelete.getName() : null;
    }

    @Override
    Message combine(String parent, List<Message> requests) {
      var batch = BatchChangeAccountsRequest.newBuilder().setParent(parent);
      for (Message request : requests) {
        for (FieldDescriptor kind : BatchedChange.getDescriptor().getFields()) {
          if (kind.getMessageType() == request.getDescriptorForType()) {
            batch.addChanges(BatchedChange.newBuilder().setField(kind, request));
          }
        }
      }
      return batch.build();
    }

    @Override
    void distribute(Message response, List<Call> calls) {
      var all = (BatchChangeAccountsResponse) response;
      inOrder(
          calls,
          all.getResultsList(),
          (call, one) -> {
            if (one.hasError() || !one.hasAccount()) {
              return one.hasError() ? one.getError() : null;
            }
            // The responses of all these changes have the same fields.
            var marshaller =
                (PrototypeMarshaller<Message>) call.rules.method().getResponseMarshaller();
            Message.Builder done = marshaller.getMessagePrototype().newBuilderForType();
            Function<String, FieldDescriptor> field = done.getDescriptorForType()::findFieldByName;
            return done.setField(field.apply("account"), one.getAccount())
                .setField(field.apply("revision"), one.getRevision())
                .setField(field.apply("consistency_token"), all.getConsistencyToken())
                .build();
          });
    }
  },

  TRANSACTIONS(ItemServiceGrpc.getBatchTransactMethod()) {
    @Override
    String nameIn(Message request) {
      // A transaction with parts has no name, and is sent alone.
      return request instanceof TransactRequest one && one.getPartsCount() == 0
          ? one.getName()
          : null;
    }

    @Override
    Message combine(String parent, List<Message> requests) {
      var batch = BatchTransactRequest.newBuilder().setParent(parent);
      requests.forEach(one -> batch.addTransactions((TransactRequest) one));
      return batch.build();
    }

    @Override
    void distribute(Message response, List<Call> calls) {
      var all = (BatchTransactResponse) response;
      inOrder(
          calls,
          all.getResultsList(),
          (call, one) -> {
            if (one.hasError() || !one.hasResponse()) {
              return one.hasError() ? one.getError() : null;
            }
            return one.getResponse().toBuilder()
                .setConsistencyToken(all.getConsistencyToken())
                .build();
          });
    }
  };

  static final List<Batch> ALL = List.of(values());

  private final Rules rules;

  Batch(MethodDescriptor<? extends Message, ? extends Message> method) {
    rules = Rules.of(method);
  }

  Rules rules() {
    return rules;
  }

  /** A name that begins with the request's realm, or null if this batch cannot carry it. */
  abstract String nameIn(Message request);

  abstract Message combine(String parent, List<Message> requests);

  /** Gives each call its result, or sends it alone. */
  abstract void distribute(Message response, List<Call> calls);

  void byName(List<Call> calls, Map<String, Message> found, List<String> absent) {
    for (Call call : calls) {
      String name = nameIn(call.request);
      Message response = found.get(name);
      if (response != null || call.mayBeAbsent && absent.contains(name)) {
        call.land(new Attempt.Event(response, null));
      } else {
        // It did not fit, or its name is spelled otherwise, or the caller needs the exact error.
        call.leaveBatch(true);
      }
    }
  }

  /** {@code answer} returns a response, a BatchError, or null if the result did not fit. */
  static <T> void inOrder(List<Call> calls, List<T> results, BiFunction<Call, T, Message> answer) {
    for (int at = 0; at < calls.size(); at++) {
      Call call = calls.get(at);
      Message one = results.size() == calls.size() ? answer.apply(call, results.get(at)) : null;
      if (one == null) {
        call.leaveBatch(false);
      } else if (one instanceof BatchError error) {
        call.land(new Attempt.Event(null, Failure.of(error)));
      } else {
        call.land(new Attempt.Event(one, null));
      }
    }
  }
}
