package dev.holdfast;

import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.FieldMask;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountState;
import dev.holdfast.v1.Identifier;
import dev.holdfast.v1.IdentifierChange;
import dev.holdfast.v1.IdentifierReference;
import dev.holdfast.v1.IdentifierReplacement;
import dev.holdfast.v1.Restriction;
import dev.holdfast.v1.TransactRequest;
import dev.holdfast.v1.Verification;
import dev.holdfast.v1.VerificationState;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Set;

/** Turns an edited account into a request, and refuses edits that the cluster would ignore. */
final class Differences {
  private static final List<String> MASKED =
      List.of("display_name", "locale", "time_zone", "labels", "restrictions");

  /** These fields have their own parts of a request. */
  private static final List<String> UNMASKED = List.of("attributes", "identifiers");

  private static final Set<AccountState> IN_USE =
      Set.of(
          AccountState.ACCOUNT_STATE_UNSPECIFIED,
          AccountState.ACCOUNT_STATE_ACTIVE,
          AccountState.ACCOUNT_STATE_SUSPENDED);

  private Differences() {}

  /** Returns the account if creating it loses nothing. */
  static Account creatable(Account wanted) {
    // The copy of a stored account has that account's ID and times, which are no edits.
    Account before =
        wanted.getEtag().isEmpty()
            ? Account.getDefaultInstance()
            : wanted.toBuilder().clearState().clearLegalHolds().build();
    refuseIgnored(before, wanted);
    return wanted;
  }

  /** The differences as one change, or null if there are none. It needs the etag that was read. */
  static TransactRequest between(Account before, Account wanted) {
    refuseIgnored(before, wanted);
    refuseKeptLimits(before, wanted);
    TransactRequest.Builder change = TransactRequest.newBuilder();
    for (String name : MASKED) {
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
    change.addAllIdentifierChanges(
        identifierChanges(before.getIdentifiersList(), wanted.getIdentifiersList()));
    return change.build().getSerializedSize() == 0
        ? null
        : change.setName(before.getName()).setAccountEtag(before.getEtag()).build();
  }

  private static void refuseIgnored(Account before, Account wanted) {
    AccountState follows =
        wanted.getRestrictionsCount() == 0
            ? AccountState.ACCOUNT_STATE_ACTIVE
            : AccountState.ACCOUNT_STATE_SUSPENDED;
    for (FieldDescriptor field : Account.getDescriptor().getFields()) {
      String name = field.getName();
      boolean isState = field.getNumber() == Account.STATE_FIELD_NUMBER;
      boolean stored =
          MASKED.contains(name)
              || UNMASKED.contains(name)
              || isState && IN_USE.contains(before.getState()) && wanted.getState() == follows;
      if (!stored && !wanted.getField(field).equals(before.getField(field))) {
        throw new IllegalArgumentException(
            "a draft cannot change an account's "
                + name
                + (isState ? ": it follows from the restrictions, a deletion or a merge" : ""));
      }
    }
  }

  /** The cluster keeps the end and the case of a restriction if a request has none. */
  private static void refuseKeptLimits(Account before, Account wanted) {
    for (Restriction old : before.getRestrictionsList()) {
      for (Restriction edited : wanted.getRestrictionsList()) {
        if (edited.getCode().equals(old.getCode())
            && edited.hasCreateTime()
            && (old.hasExpireTime() && !edited.hasExpireTime()
                || !old.getCaseReference().isEmpty() && edited.getCaseReference().isEmpty())) {
          throw new IllegalArgumentException(
              "a draft cannot clear the expire_time or case_reference of the restriction "
                  + old.getCode());
        }
      }
    }
  }

  private static List<IdentifierChange> identifierChanges(
      List<Identifier> before, List<Identifier> wanted) {
    List<Identifier> removed = new ArrayList<>(before);
    removed.removeAll(wanted);
    List<IdentifierChange> changes = new ArrayList<>();
    for (Identifier added : wanted) {
      if (before.contains(added)) {
        continue;
      }
      // An identifier whose flags have changed replaces itself, and no other of its kind.
      Identifier old =
          removed.stream()
              .filter(one -> one.getKind() == added.getKind())
              .filter(
                  one -> isSame(one, added) || wanted.stream().noneMatch(kept -> isSame(kept, one)))
              .min(
                  Comparator.comparing((Identifier one) -> !isSame(one, added))
                      .thenComparing(
                          one -> !one.getCanonicalValue().equals(added.getCanonicalValue())))
              .orElse(null);
      Identifier own = withoutCopies(added, before);
      IdentifierChange.Builder change = IdentifierChange.newBuilder();
      if (removed.remove(old)) {
        change.setReplace(
            IdentifierReplacement.newBuilder()
                .setOldIdentifier(reference(old))
                .setNewIdentifier(own));
      } else {
        change.setAdd(own);
      }
      changes.add(change.build());
    }
    removed.forEach(
        old -> changes.add(IdentifierChange.newBuilder().setRemove(reference(old)).build()));
    return changes;
  }

  /**
   * Removes what an edited identifier has only copied from another one. The cluster then keeps the
   * verification if the new value is another spelling of the old one, and drops it otherwise.
   */
  private static Identifier withoutCopies(Identifier added, List<Identifier> before) {
    Identifier.Builder own = added.toBuilder();
    Verification proof = added.getVerification();
    // Identifiers that were verified in the same change have equal proofs.
    boolean isOwnProof =
        before.stream().anyMatch(old -> isSame(old, added) && old.getVerification().equals(proof));
    for (Identifier other : before) {
      if (isSame(other, added)) {
        continue;
      }
      if (other.getCanonicalValue().equals(added.getCanonicalValue())) {
        own.clearCanonicalValue();
      }
      if (!isOwnProof && proof.hasVerifyTime() && proof.equals(other.getVerification())) {
        own.clearVerification();
      }
    }
    // A stored identifier always has a verification, so the edit has cleared it.
    if (added.hasCreateTime() && !added.hasVerification()) {
      own.getVerificationBuilder().setState(VerificationState.VERIFICATION_STATE_UNVERIFIED);
    }
    return own.build();
  }

  private static boolean isSame(Identifier one, Identifier other) {
    return one.getKind() == other.getKind()
        && one.getIssuer().equals(other.getIssuer())
        && one.getValue().equals(other.getValue());
  }

  private static IdentifierReference reference(Identifier identifier) {
    return IdentifierReference.newBuilder()
        .setKind(identifier.getKind())
        .setIssuer(identifier.getIssuer())
        .setValue(identifier.getCanonicalValue())
        .build();
  }
}
