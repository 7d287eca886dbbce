package dev.holdfast.keycloak;

import dev.holdfast.Values;
import dev.holdfast.v1.AccountOrBuilder;
import java.time.DateTimeException;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.keycloak.component.ComponentModel;
import org.keycloak.models.RealmModel;
import org.keycloak.models.RoleModel;
import org.keycloak.models.utils.KeycloakModelUtils;

/**
 * Grants the roles and groups that an import from Keycloak has left in attributes, each of them
 * once.
 *
 * <p>Many programs may write attributes. So they count only if the account has not changed since a
 * time that an administrator of Keycloak has set. The time of an attribute proves nothing, because
 * a restoring import can choose it.
 */
record ImportedRoles(Rows rows, AccountOrBuilder account) {
  static final String SETTING = "imported_until";

  private static final String REALM_ROLES = "realm_roles";
  private static final String CLIENT_ROLES = "client_roles.";
  private static final String GROUPS = "groups";

  /** Stands for an empty list of realm roles, which an import would drop. */
  private static final String NO_ROLE = "-";

  /** The note of what was granted. What an administrator takes away later must not come back. */
  private static final String ADOPTED = "adopted";

  private record Entry(String attribute, String value) {
    String key() {
      return attribute + "=" + value;
    }
  }

  /** Empty: the attributes mean nothing to this realm. */
  static Optional<Instant> trustedUntil(ComponentModel model) {
    String text = model.get(SETTING, "");
    try {
      return text.equals("never")
          ? Optional.empty()
          : Optional.of(text.isEmpty() ? Instant.EPOCH : Instant.parse(text));
    } catch (DateTimeException invalid) {
      throw new IllegalArgumentException(
          SETTING + " must be now, never or a time such as 2026-12-24T18:00:00Z");
    }
  }

  static boolean isAttribute(String name) {
    return name.equals(REALM_ROLES) || name.equals(GROUPS) || name.startsWith(CLIENT_ROLES);
  }

  /** Grants what is due. Returns why the user still lacks a role or group, if that is so. */
  Optional<String> adopt(Supplier<List<String>> userIds) {
    Optional<Instant> until = trustedUntil(rows.provider().model);
    List<Entry> entries = entries();
    if (until.isEmpty() || entries.isEmpty()) {
      return Optional.empty();
    }
    boolean isTrusted = !Values.instant(account.getUpdateTime()).isAfter(until.get());
    List<String> done =
        userIds.get().stream().flatMap(id -> rows.note(id, ADOPTED).stream()).toList();
    Map<Entry, Object> due = new LinkedHashMap<>();
    String doubt = null;
    for (Entry entry : entries) {
      List<?> meant = done.contains(entry.key()) ? List.of() : resolve(entry).toList();
      if (meant.size() == 1 && isTrusted) {
        due.put(entry, meant.get(0));
      } else if (!meant.isEmpty() && meant.stream().noneMatch(this::has)) {
        doubt =
            "the attribute "
                + entry.attribute()
                + (isTrusted
                    ? " fits several clients; grant its roles in Keycloak"
                    : " is not trusted, because the account has changed after " + SETTING);
      }
    }
    if (!due.isEmpty()) {
      rows.apart(own -> grant(own, due));
    }
    return Optional.ofNullable(doubt);
  }

  /** An export names the default role and groups, too, if the user has them. */
  boolean replaceDefaults() {
    return trustedUntil(rows.provider().model).isPresent() && isFromKeycloak();
  }

  boolean isFromKeycloak() {
    return entries().stream().anyMatch(ImportedRoles::isRealmRole);
  }

  private Void grant(Rows own, Map<Entry, Object> due) {
    due.forEach(
        (entry, right) -> {
          if (!own.note(userId(), ADOPTED).contains(entry.key())) {
            if (!NO_ROLE.equals(right)) {
              own.grant(userId(), right);
            }
            own.addNote(userId(), ADOPTED, entry.key());
          }
        });
    if (due.keySet().stream().anyMatch(ImportedRoles::isRealmRole)) {
      new Defaults(own).end(userId());
    }
    return null;
  }

  private static boolean isRealmRole(Entry entry) {
    return entry.attribute().equals(REALM_ROLES);
  }

  private List<Entry> entries() {
    // Users may edit the attributes that the provider is told to keep.
    Collection<String> editable = AccountAdapter.attributeNames(rows.provider().model).values();
    List<Entry> entries = new ArrayList<>();
    account
        .getAttributesMap()
        .forEach(
            (name, attribute) -> {
              if (isAttribute(name) && !editable.contains(name)) {
                for (String value : attribute.getStringListValue().getValuesList()) {
                  entries.add(new Entry(name, value));
                }
              }
            });
    return entries;
  }

  /** The roles or groups of this realm that an entry can mean. */
  private Stream<?> resolve(Entry entry) {
    RealmModel realm = rows.realm();
    String value = entry.value();
    if (entry.equals(new Entry(REALM_ROLES, NO_ROLE))) {
      return Stream.of(NO_ROLE);
    }
    return switch (entry.attribute()) {
      case REALM_ROLES ->
          Stream.ofNullable(
              value.startsWith("default-roles-") ? realm.getDefaultRole() : realm.getRole(value));
      // Only Keycloak's exports have paths.
      case GROUPS ->
          Stream.ofNullable(
              value.startsWith("/")
                  ? KeycloakModelUtils.findGroupByPath(rows.provider().session, realm, value)
                  : null);
      default ->
          realm
              .getClientsStream()
              .filter(
                  client ->
                      fits(
                          entry.attribute().substring(CLIENT_ROLES.length()), client.getClientId()))
              .map(client -> client.getRole(value))
              .filter(Objects::nonNull);
    };
  }

  /**
   * An import changes the punctuation of a name. A long or repeated one is cut and gets a suffix.
   */
  private static boolean fits(String spelled, String clientId) {
    return letters(clientId).equals(letters(spelled))
        || spelled.matches(".+_[0-9a-f]{4}")
            && letters(clientId).startsWith(letters(spelled.substring(0, spelled.length() - 4)));
  }

  private static String letters(String name) {
    return name.toLowerCase(Locale.ROOT).replaceAll("[^a-z0-9]", "");
  }

  private boolean has(Object right) {
    if (NO_ROLE.equals(right)) {
      return !new Defaults(rows).areDue(userId());
    }
    return rows.has(userId(), right)
        || (right instanceof RoleModel role
            ? rows.realm().getDefaultRole().hasRole(role)
            : new Defaults(rows).groups(account).anyMatch(right::equals));
  }

  private String userId() {
    return rows.provider().userId(account.getAccountId());
  }
}
