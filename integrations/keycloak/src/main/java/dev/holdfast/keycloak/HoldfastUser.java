package dev.holdfast.keycloak;

import dev.holdfast.Accounts;
import dev.holdfast.Draft;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Values;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountState;
import dev.holdfast.v1.Identifier;
import dev.holdfast.v1.IdentifierKind;
import dev.holdfast.v1.Restriction;
import dev.holdfast.v1.Verification;
import dev.holdfast.v1.VerificationState;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.BiConsumer;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.keycloak.component.ComponentModel;
import org.keycloak.models.AbstractKeycloakTransaction;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.ModelDuplicateException;
import org.keycloak.models.ModelException;
import org.keycloak.models.RealmModel;
import org.keycloak.storage.StorageId;
import org.keycloak.storage.adapter.AbstractUserAdapterFederatedStorage;

/**
 * An account as a user of Keycloak, for one request.
 *
 * <p>Keycloak sets the fields of a user one by one. They are collected, and stored in one write
 * before Keycloak commits its own transaction. What this class does not override stays in
 * Keycloak's database: roles, groups, required actions and other attributes.
 */
final class HoldfastUser extends AbstractUserAdapterFederatedStorage {
  private static final String RESTRICTION = "keycloak";
  private static final IdentifierKind EMAIL_KIND = IdentifierKind.IDENTIFIER_KIND_EMAIL;
  private static final IdentifierKind USERNAME_KIND = IdentifierKind.IDENTIFIER_KIND_USERNAME;

  private final Holdfast holdfast;
  private final Map<String, String> attributeNames;
  private final List<Consumer<Draft>> edits = new ArrayList<>();
  private Draft view;
  private boolean exists;

  /** An account without a name does not exist yet. */
  HoldfastUser(
      KeycloakSession session,
      RealmModel realm,
      ComponentModel model,
      Holdfast holdfast,
      Account account) {
    super(session, realm, model);
    this.holdfast = holdfast;
    attributeNames = attributeNames(model);
    view = new Draft(account);
    exists = !account.getName().isEmpty();
  }

  /**
   * The attributes that are kept in Holdfast, and their names there. They have to be listed,
   * because users may edit their attributes, and other services may trust those of an account.
   */
  static Map<String, String> attributeNames(ComponentModel model) {
    Map<String, String> names =
        new HashMap<>(Map.of(FIRST_NAME, "given_name", LAST_NAME, "family_name"));
    for (String name : model.get(HoldfastProviderFactory.ATTRIBUTES, "").split("[,\\s]+")) {
      String stored = name.replaceAll("(?<=[a-z0-9])(?=[A-Z])", "_").toLowerCase(Locale.ROOT);
      if (stored.matches("[a-z][a-z0-9_.]{0,62}")) {
        names.putIfAbsent(name, stored);
      } else if (!name.isEmpty()) {
        throw new IllegalArgumentException("Holdfast cannot have an attribute named " + name);
      }
    }
    return names;
  }

  String accountId() {
    return view.account().getAccountId();
  }

  boolean exists() {
    return exists;
  }

  /** Stores the changes so far. An update applies them to the account as it is by now. */
  void save() {
    if (edits.isEmpty()) {
      return;
    }
    List<Consumer<Draft>> pending = List.copyOf(edits);
    edits.clear();
    Consumer<Draft> all = draft -> pending.forEach(edit -> edit.accept(draft));
    Accounts accounts = holdfast.accounts();
    try {
      view =
          new Draft(exists ? accounts.update(accountId(), all) : accounts.create(accountId(), all));
      exists = true;
    } catch (HoldfastException.AlreadyExists taken) {
      throw new ModelDuplicateException(taken.getMessage(), taken);
    } catch (HoldfastException.Invalid | HoldfastException.Conflict refused) {
      throw new ModelException(refused.getMessage(), refused);
    }
  }

  /** Forgets the changes so far. */
  void discard() {
    edits.clear();
  }

  @Override
  public String getId() {
    return StorageId.keycloakId(storageProviderModel, accountId());
  }

  @Override
  public String getUsername() {
    return Stream.of(USERNAME_KIND, EMAIL_KIND, IdentifierKind.IDENTIFIER_KIND_PHONE)
        .flatMap(kind -> primary(view, kind).stream())
        .findFirst()
        .map(identifier -> identifier.getValue().toLowerCase(Locale.ROOT))
        .orElse(accountId());
  }

  @Override
  public void setUsername(String name) {
    if (name.equalsIgnoreCase(getUsername())) {
      return;
    }
    // Otherwise Holdfast refuses an address, so that a new user name cannot change the email.
    if (Accounts.kindOf(name) == EMAIL_KIND && (!exists || realm.isRegistrationEmailAsUsername())) {
      setEmail(name);
    } else {
      edit(draft -> draft.username(name));
    }
  }

  @Override
  public String getEmail() {
    return primary(view, EMAIL_KIND).map(Identifier::getValue).orElse(null);
  }

  @Override
  public void setEmail(String address) {
    if (address == null || address.isEmpty()) {
      editEmail(
          (draft, old) ->
              draft.account().removeIdentifiers(draft.account().getIdentifiersList().indexOf(old)));
    } else if (!address.equalsIgnoreCase(getEmail())) {
      edit(draft -> draft.email(address));
    }
  }

  @Override
  public boolean isEmailVerified() {
    return primary(view, EMAIL_KIND).map(email -> email.getVerification().getState()).orElse(null)
        == VerificationState.VERIFICATION_STATE_VERIFIED;
  }

  @Override
  public void setEmailVerified(boolean verified) {
    if (verified == isEmailVerified()) {
      return;
    }
    Verification proof =
        Verification.newBuilder()
            .setMethod(verified ? "keycloak" : "")
            .setState(
                verified
                    ? VerificationState.VERIFICATION_STATE_VERIFIED
                    : VerificationState.VERIFICATION_STATE_UNVERIFIED)
            .build();
    // The proof is for this address, and not for one that another service has set by now.
    String address = getEmail();
    editEmail(
        (draft, old) -> {
          if (old.getValue().equals(address)) {
            draft
                .account()
                .getIdentifiersBuilder(draft.account().getIdentifiersList().indexOf(old))
                .setVerification(proof);
          }
        });
  }

  @Override
  public boolean isEnabled() {
    AccountState state = view.account().getState();
    return view.account().getRestrictionsCount() == 0
        && (!exists
            || state == AccountState.ACCOUNT_STATE_ACTIVE
            || state == AccountState.ACCOUNT_STATE_SUSPENDED);
  }

  /** Keycloak lifts only its own restriction, and not one that support has set. */
  @Override
  public void setEnabled(boolean enabled) {
    if (enabled == isEnabled()) {
      return;
    }
    edit(
        draft -> {
          List<Restriction> others =
              draft.account().getRestrictionsList().stream()
                  .filter(one -> !one.getCode().equals(RESTRICTION))
                  .toList();
          draft.account().clearRestrictions().addAllRestrictions(others);
          if (!enabled) {
            draft.account().addRestrictionsBuilder().setCode(RESTRICTION);
          }
        });
  }

  @Override
  public Long getCreatedTimestamp() {
    return exists ? Values.instant(view.account().getCreateTime()).toEpochMilli() : null;
  }

  @Override
  public void setCreatedTimestamp(Long timestamp) {
    // Holdfast records when it creates an account.
  }

  @Override
  public String getFirstName() {
    return getFirstAttribute(FIRST_NAME);
  }

  @Override
  public void setFirstName(String name) {
    setSingleAttribute(FIRST_NAME, name);
  }

  @Override
  public String getLastName() {
    return getFirstAttribute(LAST_NAME);
  }

  @Override
  public void setLastName(String name) {
    setSingleAttribute(LAST_NAME, name);
  }

  @Override
  public String getFirstAttribute(String name) {
    return getAttributeStream(name).findFirst().orElse(null);
  }

  @Override
  public Stream<String> getAttributeStream(String name) {
    if (!isKeptHere(name)) {
      return super.getAttributeStream(name);
    }
    Object value =
        switch (name) {
          case USERNAME -> getUsername();
          case EMAIL -> getEmail();
          case LOCALE -> view.account().getLocale().isEmpty() ? null : view.account().getLocale();
          default -> view.get(attributeNames.get(name));
        };
    if (value instanceof byte[] bytes) {
      return Stream.of(Base64.getEncoder().encodeToString(bytes));
    }
    return (value instanceof List<?> list ? list.stream() : Stream.ofNullable(value))
        .map(Object::toString);
  }

  @Override
  public Map<String, List<String>> getAttributes() {
    Map<String, List<String>> all = new HashMap<>(super.getAttributes());
    Stream.concat(Stream.of(USERNAME, EMAIL, LOCALE), attributeNames.keySet().stream())
        .forEach(name -> all.put(name, new ArrayList<>(getAttributeStream(name).toList())));
    all.values().removeIf(List::isEmpty);
    return all;
  }

  @Override
  public void setSingleAttribute(String name, String value) {
    setAttribute(name, Stream.ofNullable(value).toList());
  }

  @Override
  public void removeAttribute(String name) {
    setAttribute(name, List.of());
  }

  @Override
  public void setAttribute(String name, List<String> given) {
    List<String> values =
        given == null
            ? List.of()
            : given.stream().filter(Objects::nonNull).filter(one -> !one.isEmpty()).toList();
    String first = values.isEmpty() ? "" : values.get(0);
    if (!isKeptHere(name)) {
      if (values.isEmpty()) {
        super.removeAttribute(name);
      } else {
        super.setAttribute(name, values);
      }
    } else if (!values.equals(getAttributeStream(name).toList())) {
      switch (name) {
        case USERNAME -> values.stream().findFirst().ifPresent(this::setUsername);
        case EMAIL -> setEmail(first);
        case LOCALE -> edit(draft -> draft.account().setLocale(first));
        default -> edit(draft -> store(draft, attributeNames.get(name), values));
      }
    }
  }

  /** The display name follows the first and last name, unless another service has chosen one. */
  private static void store(Draft draft, String name, List<String> values) {
    boolean follows = draft.account().getDisplayName().equals(fullName(draft));
    if (values.isEmpty()) {
      draft.remove(name);
    } else {
      draft.set(name, values.size() == 1 ? values.get(0) : values);
    }
    if (follows) {
      draft.displayName(fullName(draft));
    }
  }

  private static String fullName(Draft draft) {
    return Stream.of("given_name", "family_name")
        .map(draft::get)
        .filter(Objects::nonNull)
        .map(Object::toString)
        .collect(Collectors.joining(" "));
  }

  private boolean isKeptHere(String name) {
    return List.of(USERNAME, EMAIL, LOCALE).contains(name) || attributeNames.containsKey(name);
  }

  private static Optional<Identifier> primary(Draft draft, IdentifierKind kind) {
    return draft.account().getIdentifiersList().stream()
        .filter(one -> one.getKind() == kind && one.getPrimary())
        .findFirst();
  }

  private void editEmail(BiConsumer<Draft, Identifier> change) {
    if (getEmail() != null) {
      edit(draft -> primary(draft, EMAIL_KIND).ifPresent(old -> change.accept(draft, old)));
    }
  }

  private void edit(Consumer<Draft> change) {
    if (edits.isEmpty()) {
      session
          .getTransactionManager()
          .enlistPrepare(
              new AbstractKeycloakTransaction() {
                @Override
                protected void commitImpl() {
                  save();
                }

                @Override
                protected void rollbackImpl() {
                  discard();
                }
              });
    }
    edits.add(change);
    change.accept(view);
  }
}
