package dev.holdfast.keycloak;

import dev.holdfast.v1.Identifier;
import dev.holdfast.v1.IdentifierKind;
import java.util.List;
import java.util.Locale;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.keycloak.models.FederatedIdentityModel;
import org.keycloak.models.IdentityProviderModel;
import org.keycloak.models.IdentityProviderQuery;
import org.keycloak.models.RealmModel;

/** Links to social logins: those that Keycloak has made, and the account's external identifiers. */
record Links(HoldfastProvider provider, RealmModel realm) {
  private static final IdentifierKind EXTERNAL = IdentifierKind.IDENTIFIER_KIND_EXTERNAL;

  /** The aliases whose row only holds the token of an external identifier, and allows no login. */
  private static final String TOKEN_ONLY = "token-only";

  /** The issuer that an import gives to the links of this identity provider. */
  static String issuer(String alias) {
    String plain = alias.toLowerCase(Locale.ROOT).replaceAll("[ _?-]|\\.com$", "");
    return switch (plain) {
      case "google", "googleoauth2" -> "https://accounts.google.com";
      case "apple", "signinwithapple" -> "https://appleid.apple.com";
      case "facebook", "github", "linkedin", "microsoft", "twitter", "yahoo" -> plain;
      default -> alias;
    };
  }

  /** The user who logs in with this link, or null. */
  HoldfastUser owner(FederatedIdentityModel link) {
    String id = holder(link);
    HoldfastUser user = id == null || isTokenOnly(id, link) ? null : provider.survivor(realm, id);
    // Reading the user removes the links of an undone merge.
    return user != null && id.equals(holder(link))
        ? user
        : provider.user(
            realm, provider.owner(EXTERNAL, issuer(link.getIdentityProvider()), link.getUserId()));
  }

  /** The ID of this provider's user that has a row for the link, or null. */
  String holder(FederatedIdentityModel link) {
    String id = rows().tables().getUserByFederatedIdentity(link, realm);
    return id != null && id.startsWith(provider.userId("")) ? id : null;
  }

  Stream<FederatedIdentityModel> of(HoldfastUser user) {
    List<FederatedIdentityModel> external =
        user.account().getIdentifiersList().stream()
            .filter(one -> one.getKind() == EXTERNAL && one.getLoginEnabled())
            .flatMap(
                one ->
                    provider
                        .session
                        .identityProviders()
                        .getAllStream(IdentityProviderQuery.any())
                        .map(IdentityProviderModel::getAlias)
                        .filter(alias -> issuer(alias).equals(one.getIssuer()))
                        .map(
                            alias ->
                                new FederatedIdentityModel(
                                    alias, one.getValue(), user.getUsername())))
            .toList();
    List<FederatedIdentityModel> stored =
        user.userIds().stream()
            .flatMap(
                id ->
                    rows()
                        .tables()
                        .getFederatedIdentitiesStream(id, realm)
                        .filter(link -> !isTokenOnly(id, link) || contains(external, link)))
            .toList();
    return Stream.concat(
        stored.stream(), external.stream().filter(link -> !contains(stored, link)));
  }

  /** Removes the rows that allow no login and are in the way of a new link. */
  void makeRoom(String userId, FederatedIdentityModel link) {
    String id = holder(link);
    if (id != null && owner(link) == null) {
      removeRow(id, link.getIdentityProvider());
    }
    if (isTokenOnly(userId, link)) {
      removeRow(userId, link.getIdentityProvider());
    }
  }

  /** Stores the token and the name that a login has brought. */
  void update(HoldfastUser user, FederatedIdentityModel link) {
    String id = holder(link);
    if (id != null && user.userIds().contains(id)) {
      rows().tables().updateFederatedIdentity(realm, id, link);
      return;
    }
    if (id != null) {
      removeRow(id, link.getIdentityProvider());
    }
    makeRoom(user.getId(), link);
    rows().tables().addFederatedIdentity(realm, user.getId(), link);
    rows().addNote(user.getId(), TOKEN_ONLY, link.getIdentityProvider());
  }

  void remove(HoldfastUser user, String alias) {
    user.userIds().forEach(id -> removeRow(id, alias));
    Predicate<Identifier> stays = one -> !one.getIssuer().equals(issuer(alias));
    if (user.account().getIdentifiersList().stream().allMatch(stays)) {
      return;
    }
    // The sessions outlast this write, so it must not also have a restriction.
    user.save();
    user.stamp.write(
        true,
        () -> {
          user.edit(
              draft -> {
                var kept = draft.account().getIdentifiersList().stream().filter(stays).toList();
                draft.account().clearIdentifiers().addAllIdentifiers(kept);
              });
          user.save();
          return user.account().getRevision();
        });
  }

  /** Removes all links that Keycloak stores under this ID. */
  void removeRows(String userId) {
    for (var link : rows().tables().getFederatedIdentitiesStream(userId, realm).toList()) {
      removeRow(userId, link.getIdentityProvider());
    }
  }

  private void removeRow(String userId, String alias) {
    rows().tables().removeFederatedIdentity(realm, userId, alias);
    rows()
        .setNote(
            userId,
            TOKEN_ONLY,
            rows().note(userId, TOKEN_ONLY).stream().filter(one -> !one.equals(alias)).toList());
  }

  private boolean isTokenOnly(String userId, FederatedIdentityModel link) {
    return rows().note(userId, TOKEN_ONLY).contains(link.getIdentityProvider());
  }

  private static boolean contains(List<FederatedIdentityModel> links, FederatedIdentityModel link) {
    return links.stream()
        .anyMatch(
            one ->
                one.getIdentityProvider().equals(link.getIdentityProvider())
                    && one.getUserId().equals(link.getUserId()));
  }

  private Rows rows() {
    return new Rows(provider, realm);
  }
}
