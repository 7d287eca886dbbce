package dev.holdfast.keycloak;

import dev.holdfast.Accounts;
import dev.holdfast.HoldfastException;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.SearchAccountsRequest;
import dev.holdfast.v1.SearchAccountsResponse;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Stream;
import org.keycloak.models.FederatedIdentityModel;
import org.keycloak.models.IdentityProviderQuery;
import org.keycloak.models.RealmModel;
import org.keycloak.models.UserModel;
import org.keycloak.storage.UserStorageUtil;

/** Answers a search of the admin API from the store that has the field. */
record Search(HoldfastProvider provider, RealmModel realm) {
  private static final System.Logger LOG = System.getLogger(Search.class.getName());
  private static final int PAGE_SIZE = 100;

  Stream<UserModel> find(Map<String, String> query) {
    Map<String, String> filters = new HashMap<>(query);
    boolean exact = Boolean.parseBoolean(filters.remove(UserModel.EXACT));
    String enabled = filters.remove(UserModel.ENABLED);
    String verified = filters.remove(UserModel.EMAIL_VERIFIED);
    String search = Objects.toString(filters.remove(UserModel.SEARCH), "").replace("*", "").strip();
    filters.remove(UserModel.INCLUDE_SERVICE_ACCOUNT);
    String alias = filters.remove(UserModel.IDP_ALIAS);
    String subject = filters.remove(UserModel.IDP_USER_ID);
    Stream<UserModel> found;
    if (!search.isEmpty()) {
      boolean quoted = search.startsWith("\"");
      found = search(search.replace("\"", ""), quoted, "email", "username", "display_name");
    } else if (subject != null) {
      found =
          provider
              .session
              .identityProviders()
              .getAllStream(IdentityProviderQuery.any())
              .map(one -> new FederatedIdentityModel(one.getAlias(), subject, null))
              .map(link -> new Links(provider, realm).owner(link));
    } else if (filters.isEmpty()) {
      found =
          provider
              .holdfast
              .accounts()
              .list(PAGE_SIZE)
              .map(one -> provider.user(realm, Optional.of(one)));
    } else {
      // One filter finds the candidates, and the others narrow them down.
      String name =
          Stream.of(UserModel.EMAIL, UserModel.USERNAME)
              .filter(filters::containsKey)
              .findFirst()
              .orElse(filters.keySet().iterator().next());
      found = byField(name, filters.remove(name), exact);
    }
    return found
        .filter(Objects::nonNull)
        .distinct()
        .filter(user -> alias == null && subject == null || isLinked(user, alias, subject))
        .filter(user -> enabled == null || user.isEnabled() == Boolean.parseBoolean(enabled))
        .filter(
            user -> verified == null || user.isEmailVerified() == Boolean.parseBoolean(verified))
        .filter(
            user ->
                filters.entrySet().stream()
                    .allMatch(
                        filter ->
                            user.getAttributeStream(filter.getKey())
                                .anyMatch(filter.getValue()::equalsIgnoreCase)));
  }

  /** A whole identifier is found without an index. */
  private Stream<UserModel> search(String text, boolean exact, String... fields) {
    boolean isIdentifier = !fields[0].startsWith("attributes.");
    Stream<UserModel> whole =
        Stream.ofNullable(
            isIdentifier ? provider.lookup(realm, Accounts.kindOf(text), text) : null);
    if (text.isEmpty() || exact && isIdentifier) {
      return whole;
    }
    for (String field : List.of(fields)) {
      var request =
          SearchAccountsRequest.newBuilder()
              .setParent(provider.holdfast.realmName())
              .setField(field)
              .setPageSize(PAGE_SIZE);
      try {
        whole =
            Stream.concat(
                whole,
                provider
                    .holdfast
                    .list(
                        AccountServiceGrpc.getSearchAccountsMethod(),
                        (exact ? request.setValue(text) : request.setPrefix(text)).build(),
                        SearchAccountsResponse::getAccountsList)
                    .map(one -> provider.user(realm, Optional.of(one))));
      } catch (HoldfastException.Conflict | HoldfastException.Invalid noIndex) {
        LOG.log(System.Logger.Level.INFO, "not searching " + field + ": " + noIndex.getMessage());
      }
    }
    return whole;
  }

  private Stream<UserModel> byField(String name, String value, boolean exact) {
    if (name.equals(UserModel.EMAIL) || name.equals(UserModel.USERNAME)) {
      return search(value, exact, name);
    }
    String attribute = AccountAdapter.attributeNames(provider.model).get(name);
    if (attribute != null) {
      return search(value, exact, "attributes." + attribute);
    }
    return UserStorageUtil.userFederatedStorage(provider.session)
        .getUsersByUserAttributeStream(realm, name, value)
        .filter(id -> id.startsWith(provider.userId("")))
        .sorted()
        .map(id -> provider.getUserById(realm, id));
  }

  private boolean isLinked(UserModel user, String alias, String subject) {
    return new Links(provider, realm)
        .of(provider.getUserById(realm, user.getId()))
        .anyMatch(
            link ->
                (alias == null || alias.equals(link.getIdentityProvider()))
                    && (subject == null || subject.equals(link.getUserId())));
  }
}
