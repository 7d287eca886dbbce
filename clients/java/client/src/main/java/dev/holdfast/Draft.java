package dev.holdfast;

import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.FieldMask;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.Attribute;
import dev.holdfast.v1.Identifier;
import dev.holdfast.v1.IdentifierChange;
import dev.holdfast.v1.IdentifierKind;
import dev.holdfast.v1.IdentifierReference;
import dev.holdfast.v1.IdentifierReplacement;
import dev.holdfast.v1.TransactRequest;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;

/** An account while it is being created or changed. Only the differences are sent. */
public final class Draft {
  private static final List<String> FIELDS =
      List.of("display_name", "locale", "time_zone", "labels", "restrictions");

  private final Account before;
  private final Account.Builder after;

  /** A draft that begins as this account. */
  public Draft(Account account) {
    before = account;
    after = account.toBuilder();
  }

  /** The account with the changes so far. Use it for fields that have no method here. */
  public Account.Builder account() {
    return after;
  }

  /** Sets the name that is shown to people. */
  public Draft displayName(String name) {
    after.setDisplayName(name);
    return this;
  }

  /** Sets the primary email address. */
  public Draft email(String address) {
    return identifier(IdentifierKind.IDENTIFIER_KIND_EMAIL, address);
  }

  /** Sets the primary phone number. */
  public Draft phone(String number) {
    return identifier(IdentifierKind.IDENTIFIER_KIND_PHONE, number);
  }

  /** Sets the primary user name. */
  public Draft username(String name) {
    return identifier(IdentifierKind.IDENTIFIER_KIND_USERNAME, name);
  }

  /** The {@linkplain Values plain value} of an attribute, or null. */
  public Object get(String name) {
    return Values.of(after.getAttributesOrDefault(name, Attribute.getDefaultInstance()));
  }

  /** The value of an attribute, or {@code absent} if the account does not have it. */
  public <T> T get(String name, Class<T> type, T absent) {
    Object value = get(name);
    return value == null ? absent : type.cast(value);
  }

  /** Sets an attribute to a {@linkplain Values plain value}. */
  public Draft set(String name, Object value) {
    after.putAttributes(name, Values.attribute(value));
    return this;
  }

  /** Removes an attribute. */
  public Draft remove(String name) {
    after.removeAttributes(name);
    return this;
  }

  /** The differences as one change, or null if there are none. It needs the etag that was read. */
  TransactRequest differences() {
    Account wanted = after.build();
    TransactRequest.Builder change = TransactRequest.newBuilder();
    for (String name : FIELDS) {
      FieldDescriptor field = Account.getDescriptor().findFieldByName(name);
      if (!wanted.getField(field).equals(before.getField(field))) {
        change.getAccountBuilder().setField(field, wanted.getField(field));
        change.mergeUpdateMask(FieldMask.newBuilder().addPaths(name).build());
      }
    }
    wanted
        .getAttributesMap()
        .forEach(
            (name, value) -> {
              if (!value.equals(before.getAttributesMap().get(name))) {
                change.putSetAttributes(name, value);
              }
            });
    before.getAttributesMap().keySet().stream()
        .filter(name -> !wanted.containsAttributes(name))
        .forEach(change::addRemoveAttributes);
    change.addAllIdentifierChanges(identifierChanges(wanted));
    return change.build().getSerializedSize() == 0
        ? null
        : change.setName(before.getName()).setAccountEtag(before.getEtag()).build();
  }

  private List<IdentifierChange> identifierChanges(Account wanted) {
    List<Identifier> removed = new ArrayList<>(before.getIdentifiersList());
    removed.removeAll(wanted.getIdentifiersList());
    List<IdentifierChange> changes = new ArrayList<>();
    for (Identifier added : wanted.getIdentifiersList()) {
      if (before.getIdentifiersList().contains(added)) {
        continue;
      }
      // An identifier whose flags have changed replaces itself, and no other of its kind.
      Identifier old =
          removed.stream()
              .filter(one -> one.getKind() == added.getKind())
              .filter(
                  one ->
                      one.getValue().equals(added.getValue())
                          || wanted.getIdentifiersList().stream()
                              .noneMatch(kept -> kept.getValue().equals(one.getValue())))
              .min(Comparator.comparing(one -> !one.getValue().equals(added.getValue())))
              .orElse(null);
      IdentifierChange.Builder change = IdentifierChange.newBuilder();
      if (removed.remove(old)) {
        change.setReplace(
            IdentifierReplacement.newBuilder()
                .setOldIdentifier(reference(old))
                .setNewIdentifier(added));
      } else {
        change.setAdd(added);
      }
      changes.add(change.build());
    }
    removed.forEach(
        old -> changes.add(IdentifierChange.newBuilder().setRemove(reference(old)).build()));
    return changes;
  }

  private static IdentifierReference reference(Identifier identifier) {
    return IdentifierReference.newBuilder()
        .setKind(identifier.getKind())
        .setIssuer(identifier.getIssuer())
        .setValue(identifier.getCanonicalValue())
        .build();
  }

  private Draft identifier(IdentifierKind kind, String value) {
    Identifier fresh =
        Identifier.newBuilder().setKind(kind).setValue(value).setPrimary(true).build();
    for (int at = 0; at < after.getIdentifiersCount(); at++) {
      Identifier old = after.getIdentifiers(at);
      if (old.getKind() == kind && old.getPrimary()) {
        after.setIdentifiers(at, old.getValue().equals(value) ? old : fresh);
        return this;
      }
    }
    after.addIdentifiers(fresh);
    return this;
  }
}
