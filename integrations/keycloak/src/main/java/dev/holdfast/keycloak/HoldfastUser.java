package dev.holdfast.keycloak;

import dev.holdfast.Draft;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountOrBuilder;
import dev.holdfast.v1.Attribute;
import dev.holdfast.v1.Restriction;
import java.lang.System.Logger.Level;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.function.BiFunction;
import java.util.stream.Stream;
import org.keycloak.common.util.Time;
import org.keycloak.models.GroupModel;
import org.keycloak.models.MembershipMetadata;
import org.keycloak.models.ModelValidationException;
import org.keycloak.models.RealmModel;
import org.keycloak.models.RoleModel;
import org.keycloak.models.SubjectCredentialManager;
import org.keycloak.models.credential.PasswordCredentialModel;
import org.keycloak.representations.idm.MembershipType;
import org.keycloak.storage.ReadOnlyException;

/** An account as a user of Keycloak, for one request: whether it may log in, and as what. */
final class HoldfastUser extends AccountAdapter {
  private static final System.Logger LOG = System.getLogger(HoldfastUser.class.getName());
  private static final String RESTRICTION = "keycloak";
  private static final String LOCK = "login_failures";

  /** The restrictions that an administrator of Keycloak may lift. An import sets the last. */
  private static final Set<String> LIFTABLE =
      Set.of(RESTRICTION, LOCK, MergeNotes.RESTRICTION, "disabled");

  /** The attribute in which an import leaves the required actions. */
  private static final String ACTIONS = "required_actions";

  private static final String NEW_PASSWORD = RequiredAction.UPDATE_PASSWORD.name();

  /** The note of the user's IDs at the time when it last got a new password after a merge. */
  private static final String RENEWED = "renewed";

  final Rows rows;
  final SessionStamp stamp;
  final SecondFactor secondFactor;

  /** Why the roles of an import cannot be granted. A missing role may skip a step of a login. */
  private final Optional<String> doubt;

  private final Defaults defaults;

  /** Whether reading this user has ended a session, which the request may have read before. */
  private boolean hasLostSession;

  private final long readMs = Time.currentTimeMillis();
  private boolean mayIssueLinks;
  private List<String> userIds;
  private Credentials credentials;
  private boolean isLoggingIn;

  HoldfastUser(HoldfastProvider provider, RealmModel realm, Account account) {
    super(provider.session, realm, provider.model, provider.holdfast, account);
    rows = new Rows(provider, realm);
    stamp = new SessionStamp(this, account);
    secondFactor = new SecondFactor(this);
    defaults = new Defaults(rows);
    ImportedRoles imported = new ImportedRoles(rows, account);
    doubt = imported.adopt(this::userIds);
    if (exists() && !rows.isApart()) {
      if (defaults.areDue(getId()) && !imported.replaceDefaults()) {
        rows.apart(
            own -> {
              new Defaults(own).grant(account);
              return null;
            });
      }
      hasLostSession = new Takeovers(rows).settle(account, this::userIds);
      hasLostSession |= new Sessions(rows, account).endIfUnmerged();
    }
  }

  /** Whether this request must accept none of the user's tokens and cookies. */
  boolean hasStaleTokens() {
    return hasLostSession && !isLoggingIn;
  }

  /** The IDs under which Keycloak's tables have rows of this user. */
  List<String> userIds() {
    if (userIds == null) {
      userIds = rows.userIds(account());
    }
    return userIds;
  }

  void noteIfMerged(String change) {
    new MergeNotes(rows).add(userIds(), change);
  }

  /** Keycloak reads the address before it issues a link. */
  @Override
  public String getEmail() {
    if (!mayIssueLinks) {
      new MailedLinks(rows, getId()).awaitValid(readMs);
      mayIssueLinks = true;
    }
    return super.getEmail();
  }

  /** This request has mailed a link. */
  void noteMail() {
    new MailedLinks(rows, getId()).noteMail(stamp.value(), readMs);
  }

  Credentials credentials() {
    if (credentials == null) {
      credentials = new Credentials(session, realm, this);
    }
    return credentials;
  }

  @Override
  public SubjectCredentialManager credentialManager() {
    return credentials();
  }

  @Override
  void save() {
    boolean isNew = !exists();
    super.save();
    if (credentials != null && exists()) {
      credentials.saveFirstOnes();
    }
    if (isNew && exists()) {
      stamp.noteCreation();
    }
  }

  /** From now on, a lock after failed logins counts. It spares running sessions. */
  void beginLogin() {
    isLoggingIn = true;
  }

  @Override
  public void setEmail(String address) {
    boolean isMerged = exists() && address != null && userIds().size() > 1;
    boolean isKnown = Emails.find(account(), address).isPresent();
    // Each of the two addresses may be the only one of a merged account.
    changeEmail(address, isMerged && isKnown);
  }

  @Override
  public boolean isEnabled() {
    // A cookie can load the user before the login exists. Each login asks this before it takes one.
    stamp.guardLogin();
    if (isLoggingIn) {
      doubt.ifPresent(
          why -> LOG.log(Level.WARNING, account().getName() + " cannot log in: " + why));
    }
    return doubt.isEmpty() && restrictions().allMatch(code -> code.equals(LOCK) && !isLoggingIn);
  }

  @Override
  public void setEnabled(boolean enabled) {
    if (enabled) {
      List<String> others = restrictions().filter(code -> !LIFTABLE.contains(code)).toList();
      if (!others.isEmpty() || doubt.isPresent()) {
        throw new ReadOnlyException(
            "The user cannot be enabled: "
                + doubt.orElse("only `holdfast account unrestrict` lifts " + others));
      }
    }
    edit(enabled ? HoldfastUser::enable : HoldfastUser::disable);
  }

  private static void enable(Draft draft) {
    List<Restriction> kept =
        draft.account().getRestrictionsList().stream()
            .filter(one -> !LIFTABLE.contains(one.getCode()))
            .toList();
    draft.account().clearRestrictions().addAllRestrictions(kept);
    LIFTABLE.forEach(draft::lifting);
  }

  private static void disable(Draft draft) {
    if (draft.account().getRestrictionsList().stream()
        .noneMatch(one -> one.getCode().equals(RESTRICTION))) {
      draft.account().addRestrictionsBuilder().setCode(RESTRICTION);
    }
  }

  @Override
  public Stream<String> getRequiredActionsStream() {
    return secondFactor.guard(requiredActions());
  }

  private Stream<String> requiredActions() {
    return Stream.concat(
            Stream.concat(importedActions(account()).stream(), presumedActions().stream()),
            ofAll(rows.tables()::getRequiredActionsStream))
        .distinct();
  }

  @Override
  public void addRequiredAction(RequiredAction action) {
    addRequiredAction(action.name());
  }

  @Override
  public void addRequiredAction(String action) {
    noteIfMerged(MergeNotes.action(action));
    super.addRequiredAction(action);
  }

  @Override
  public void removeRequiredAction(RequiredAction action) {
    removeRequiredAction(action.name());
  }

  @Override
  public void removeRequiredAction(String action) {
    if (userIds().size() > 1 && requiredActions().toList().contains(action)) {
      noteIfMerged(MergeNotes.action(action));
    }
    userIds().forEach(id -> rows.tables().removeRequiredAction(realm, id, action));
    List<String> presumed = presumedActions();
    if (presumed.contains(action)) {
      rows.setNote(getId(), RENEWED, userIds());
    }
    if (importedActions(account()).contains(action)) {
      edit(
          draft -> {
            List<String> left =
                Stream.concat(importedActions(draft.account()).stream(), presumed.stream())
                    .distinct()
                    .filter(one -> !one.equals(action))
                    .toList();
            if (left.isEmpty()) {
              draft.remove(ACTIONS);
            } else {
              draft.set(ACTIONS, left);
            }
          });
    }
  }

  @Override
  public Stream<RoleModel> getRoleMappingsStream() {
    return Stream.concat(
            ofAll(rows.tables()::getRoleMappingsStream),
            defaults.areDue(getId()) ? Stream.of(realm.getDefaultRole()) : Stream.empty())
        .distinct();
  }

  @Override
  public void deleteRoleMapping(RoleModel role) {
    if (role.equals(realm.getDefaultRole())) {
      defaults.grant(account());
    }
    userIds().forEach(id -> rows.tables().deleteRoleMapping(realm, id, role));
  }

  @Override
  public Stream<GroupModel> getGroupsStream() {
    return Stream.concat(
            ofAll(rows.tables()::getGroupsStream),
            defaults.areDue(getId()) ? defaults.groups(account()) : Stream.empty())
        .distinct();
  }

  /** Keycloak would store a managed member as unmanaged, which outlasts its organization. */
  @Override
  public void joinGroup(GroupModel group, MembershipMetadata membership) {
    if (membership != null && membership.getMembershipType() == MembershipType.MANAGED) {
      String why = "An account in Holdfast cannot be a managed member of an organization.";
      LOG.log(Level.WARNING, getId() + " is refused: " + why);
      // A login flow catches the exception, and would still create the account.
      session.getTransactionManager().setRollbackOnly();
      throw new ModelValidationException(why);
    }
    joinGroup(group);
  }

  @Override
  public void leaveGroup(GroupModel group) {
    if (defaults.areDue(getId()) && defaults.groups(account()).anyMatch(group::equals)) {
      defaults.grant(account());
    }
    userIds().forEach(id -> rows.tables().leaveGroup(realm, id, group));
  }

  /** Reads one of Keycloak's tables for each of the user's IDs. */
  private <T> Stream<T> ofAll(BiFunction<RealmModel, String, Stream<T>> table) {
    return userIds().stream().flatMap(id -> table.apply(realm, id));
  }

  private Stream<String> restrictions() {
    return account().getRestrictionsList().stream().map(Restriction::getCode);
  }

  /**
   * A survivor with imported actions does not get those of the other account, and they cannot be
   * read any more. So its password may be a temporary one that has lost its mark.
   */
  private List<String> presumedActions() {
    boolean mayBeTemporary =
        !importedActions(account()).isEmpty()
            && userIds().size() > 1
            && !rows.note(getId(), RENEWED).containsAll(userIds())
            && credentials().isConfiguredFor(PasswordCredentialModel.TYPE);
    return mayBeTemporary ? List.of(NEW_PASSWORD) : List.of();
  }

  private static List<String> importedActions(AccountOrBuilder account) {
    return account
        .getAttributesOrDefault(ACTIONS, Attribute.getDefaultInstance())
        .getStringListValue()
        .getValuesList();
  }
}
