package dev.holdfast;

import dev.holdfast.v1.Account;
import dev.holdfast.v1.Attribute;
import dev.holdfast.v1.Identifier;
import dev.holdfast.v1.IdentifierKind;
import dev.holdfast.v1.TransactRequest;
import java.util.Set;
import java.util.TreeSet;

/** An account while it is being created or changed. Only the differences are sent. */
public final class Draft {
  private final Account before;
  private final Account.Builder after;
  private final Set<String> lifted = new TreeSet<>();

  /** A draft that begins as this account. */
  public Draft(Account account) {
    before = account;
    after = account.toBuilder();
  }

  /**
   * The account with the changes so far. Use it for the locale, the time zone, labels, restrictions
   * and further identifiers. A change of a field that the cluster sets, such as the state, makes
   * the call throw an {@link IllegalArgumentException}.
   */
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

  /** Links the account to a subject of an identity provider, unless it is linked already. */
  public Draft external(String issuer, String subject) {
    IdentifierKind kind = IdentifierKind.IDENTIFIER_KIND_EXTERNAL;
    if (after.getIdentifiersList().stream()
        .noneMatch(
            one ->
                one.getKind() == kind
                    && one.getIssuer().equals(issuer)
                    && one.getValue().equals(subject))) {
      after.addIdentifiers(
          Identifier.newBuilder().setKind(kind).setIssuer(issuer).setValue(subject));
    }
    return this;
  }

  /** The {@linkplain Values plain value} of an attribute, or null. */
  public Object get(String name) {
    return Values.of(after.getAttributesOrDefault(name, Attribute.getDefaultInstance()));
  }

  /**
   * The value of an attribute, or {@code absent} if the account does not have it. A number can be
   * read as a {@code Long}, {@code Integer} or {@code Double} if that type keeps it exactly.
   */
  public <T> T get(String name, Class<T> type, T absent) {
    Object value = get(name);
    return value == null ? absent : Values.as(type, value);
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

  /**
   * Lets this change remove or shorten the restriction with this code, through {@link #account}.
   * Without it, such a change fails with RESTRICTION_WEAKENED.
   */
  public Draft lifting(String code) {
    lifted.add(code);
    return this;
  }

  /** The differences as one change, or null if there are none. It needs the etag that was read. */
  TransactRequest differences() {
    TransactRequest change = Differences.between(before, after.build());
    return change == null || !change.getUpdateMask().getPathsList().contains("restrictions")
        ? change
        : change.toBuilder().addAllLiftRestrictions(lifted).build();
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
