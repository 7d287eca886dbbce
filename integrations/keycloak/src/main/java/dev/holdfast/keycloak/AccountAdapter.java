package dev.holdfast.keycloak;

import dev.holdfast.Accounts;
import dev.holdfast.Draft;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Values;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountOrBuilder;
import dev.holdfast.v1.Attribute;
import dev.holdfast.v1.Identifier;
import dev.holdfast.v1.IdentifierKind;
import dev.holdfast.v1.Verification;
import dev.holdfast.v1.VerificationState;
import java.time.DateTimeException;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.keycloak.authentication.AuthenticationProcessor;
import org.keycloak.component.ComponentModel;
import org.keycloak.models.AbstractKeycloakTransaction;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.ModelDuplicateException;
import org.keycloak.models.ModelValidationException;
import org.keycloak.models.RealmModel;
import org.keycloak.services.resources.LoginActionsService;
import org.keycloak.sessions.AuthenticationSessionModel;
import org.keycloak.storage.ReadOnlyException;
import org.keycloak.storage.StorageId;
import org.keycloak.storage.adapter.AbstractUserAdapterFederatedStorage;

/**
 * The identifiers and attributes of an account as the fields of a user, for one request.
 *
 * <p>Keycloak sets the fields of a user one by one. They are collected, and stored in one write
 * before Keycloak commits its own transaction.
 */
abstract class AccountAdapter extends AbstractUserAdapterFederatedStorage {
  static final String NAME_IS_ADDRESS = "A user name with @ must be the same as the email address.";
  private static final IdentifierKind EMAIL_KIND = IdentifierKind.IDENTIFIER_KIND_EMAIL;
  private static final IdentifierKind USERNAME_KIND = IdentifierKind.IDENTIFIER_KIND_USERNAME;

  final Holdfast holdfast;
  private final Map<String, String> attributeNames;
  private final List<Consumer<Draft>> edits = new ArrayList<>();
  private Draft view;
  private boolean exists;

  /** The user name at the start of the request, or the one that a new user is to get. */
  private String givenUsername;

  /** The address that this request has set. */
  private String givenEmail;

  /** An account without a name does not exist yet. */
  AccountAdapter(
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
    givenUsername = storedUsername();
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

  /** The account with the changes so far. */
  AccountOrBuilder account() {
    return view.account();
  }

  boolean exists() {
    return exists;
  }

  /** Stores the changes so far. An update applies them to the account as it is by now. */
  void save() {
    if (edits.isEmpty()) {
      return;
    }
    if (!exists) {
      if (Accounts.kindOf(givenUsername) != EMAIL_KIND) {
        edit(draft -> draft.username(givenUsername));
      } else if (getEmail() == null) {
        setEmail(givenUsername);
      } else if (!givenUsername.equalsIgnoreCase(getEmail())) {
        throw new ModelValidationException(NAME_IS_ADDRESS);
      }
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
      throw new ModelValidationException(refused.getMessage());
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
    return exists ? storedUsername() : givenUsername;
  }

  private String storedUsername() {
    return Stream.of(USERNAME_KIND, EMAIL_KIND, IdentifierKind.IDENTIFIER_KIND_PHONE)
        .flatMap(kind -> primary(view, kind).stream())
        .findFirst()
        .map(identifier -> identifier.getValue().toLowerCase(Locale.ROOT))
        .orElse(accountId());
  }

  @Override
  public void setUsername(String name) {
    if (!exists) {
      givenUsername = name.toLowerCase(Locale.ROOT);
      return;
    }
    if (name.equalsIgnoreCase(getUsername()) || name.equalsIgnoreCase(givenUsername)) {
      return;
    }
    if (Accounts.kindOf(name) != EMAIL_KIND) {
      edit(draft -> draft.username(name));
    } else if (realm.isRegistrationEmailAsUsername()) {
      setEmail(name);
    } else {
      throw new ReadOnlyException("A user name cannot be changed to an email address.");
    }
  }

  @Override
  public String getEmail() {
    AuthenticationSessionModel login = session.getContext().getAuthenticationSession();
    boolean isReset =
        login != null
            && LoginActionsService.RESET_CREDENTIALS_PATH.equals(
                login.getAuthNote(AuthenticationProcessor.CURRENT_FLOW_PATH));
    return email()
        .filter(one -> !isReset || Emails.mayGetLink(account(), one))
        .map(Identifier::getValue)
        .orElse(null);
  }

  @Override
  public void setEmail(String given) {
    changeEmail(given, false);
  }

  void changeEmail(String given, boolean keepsOld) {
    String address = Objects.toString(given, "");
    String old = email().map(Identifier::getValue).orElse("");
    if (!Emails.isSame(address, old)) {
      givenEmail = address;
      edit(draft -> Emails.replace(draft.account(), keepsOld ? "" : old, address));
    }
  }

  @Override
  public boolean isEmailVerified() {
    return email().filter(Emails::isVerified).isPresent();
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
    email()
        .ifPresent(shown -> edit(draft -> Emails.verify(draft.account(), shown.getValue(), proof)));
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
      return Rows.isNote(name) ? Stream.empty() : super.getAttributeStream(name);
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
    all.keySet().removeIf(Rows::isNote);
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
    if (Rows.isNote(name)) {
      throw new ReadOnlyException("The attribute " + name + " belongs to the provider.");
    } else if (!isKeptHere(name)) {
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
      draft.set(
          name,
          typed(
              name,
              draft.account().getAttributesOrDefault(name, Attribute.getDefaultInstance()),
              values));
    }
    if (follows) {
      draft.displayName(fullName(draft));
    }
  }

  /** Keycloak has only texts, but other services rely on the type that an attribute has. */
  private static Object typed(String name, Attribute old, List<String> values) {
    String text = String.join(",", values);
    try {
      return switch (old.getValueCase()) {
        case STRING_LIST_VALUE -> values;
        case STRING_VALUE, VALUE_NOT_SET -> values.size() == 1 ? text : values;
        case INT64_VALUE -> Long.valueOf(text);
        case DOUBLE_VALUE -> Double.valueOf(text);
        case BYTES_VALUE -> Base64.getDecoder().decode(text);
        case TIMESTAMP_VALUE -> Instant.parse(text);
        case BOOL_VALUE ->
            switch (text.toLowerCase(Locale.ROOT)) {
              case "true" -> true;
              case "false" -> false;
              default -> throw new IllegalArgumentException();
            };
      };
    } catch (IllegalArgumentException | DateTimeException otherType) {
      // Keycloak shows the message of no other exception.
      throw new ReadOnlyException(
          "The attribute "
              + name
              + " must keep its type, "
              + Values.of(old).getClass().getSimpleName()
              + ".");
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

  private Optional<Identifier> email() {
    return givenEmail == null ? Emails.shown(account()) : Emails.find(account(), givenEmail);
  }

  /** Changes the account in this request now, and in Holdfast when Keycloak commits. */
  void edit(Consumer<Draft> change) {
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
    change.accept(view);
    edits.add(change);
  }
}
