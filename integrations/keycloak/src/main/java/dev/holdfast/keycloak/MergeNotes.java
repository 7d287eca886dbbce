package dev.holdfast.keycloak;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.holdfast.HoldfastException;
import dev.holdfast.passwords.Hashing;
import dev.holdfast.passwords.Passwords;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.Credential;
import java.lang.System.Logger.Level;
import java.util.Collections;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.stream.Collectors;
import org.keycloak.credential.CredentialModel;
import org.keycloak.models.FederatedIdentityModel;
import org.keycloak.storage.StorageId;

/**
 * Notes what Keycloak changes during a merge, and takes it back if the merge is undone. Either
 * owner may have made the change, so it must admit to neither account.
 *
 * <p>Both accounts get a note that names the other one. A note is due once the two are separate.
 * That needs no history, so a gap in the history neither hides an undo nor looks like one.
 */
record MergeNotes(Rows rows) {
  /** Stops the logins to an account that has lost a factor, or may have another's address. */
  static final String RESTRICTION = "merge_undone";

  private static final System.Logger LOG = System.getLogger(MergeNotes.class.getName());
  private static final String PREFIX = "in-merge:";
  private static final String ACTION = "action ";
  private static final String REMOVED = "removed ";

  private record Note(String userId, String otherId, String change) {
    String text() {
      return StorageId.externalId(otherId) + " " + change;
    }

    /** Each note has its own attribute, so that concurrent requests overwrite none. */
    String name() {
      return PREFIX + digest(text());
    }
  }

  static String action(String alias) {
    return ACTION + alias;
  }

  static String link(FederatedIdentityModel link) {
    return "link " + digest(link.getIdentityProvider() + " " + link.getUserId());
  }

  /** The factor may have been either account's, and no undo brings it back. */
  static String removed(String type) {
    return REMOVED + type;
  }

  static String address(String address) {
    return "address " + digest(address.toLowerCase(Locale.ROOT));
  }

  static String factor(String credentialId) {
    return "factor " + credentialId;
  }

  /** The ID would also match a password that another program sets after the undo. */
  static String password(Credential password) {
    return "password " + digest(password.getPasswordHash().getHash());
  }

  /** Notes a change if the user has several IDs. A write to Holdfast outlasts a failed request. */
  void add(List<String> userIds, String change) {
    String survivor = userIds.get(0);
    for (String other : userIds.subList(1, userIds.size())) {
      var both = List.of(new Note(survivor, other, change), new Note(other, survivor, change));
      rows.apart(
          own -> {
            both.forEach(note -> own.setNote(note.userId(), note.name(), List.of(note.text())));
            return null;
          });
    }
  }

  boolean has(String userId, String change) {
    return of(userId).stream().anyMatch(note -> note.change().equals(change));
  }

  /** Takes back the changes whose merge was undone. Returns the account as it is then. */
  Account settle(Account account) {
    String userId = rows.provider().userId(account.getAccountId());
    // A new revision may be a merge that has brought the due notes of another account.
    if (rows.isApart() || of(userId).isEmpty() && new Sessions(rows, account).areCurrent()) {
      return account;
    }
    List<String> userIds = rows.userIds(account);
    List<Note> due =
        userIds.stream()
            .flatMap(id -> of(id).stream())
            .filter(note -> !userIds.contains(note.otherId()) && isUndone(note))
            .toList();
    if (due.isEmpty()) {
      return account;
    }
    rows.apart(
        own -> {
          new MergeNotes(own).takeBack(account, userIds, due);
          return null;
        });
    return rows.provider().read(account.getAccountId()).orElseThrow();
  }

  private boolean isUndone(Note note) {
    return Collections.disjoint(chain(note.userId()), chain(note.otherId()));
  }

  private List<String> chain(String userId) {
    return rows.provider().read(StorageId.externalId(userId)).stream()
        .flatMap(account -> rows.provider().chain(account).stream())
        .map(Account::getAccountId)
        .toList();
  }

  private void takeBack(Account account, List<String> userIds, List<Note> due) {
    Set<String> changes = due.stream().map(Note::change).collect(Collectors.toSet());
    // The earlier address is gone, and this one would get the links that reset the password.
    if (account.getIdentifiersList().stream()
        .anyMatch(one -> changes.contains(address(one.getValue())))) {
      disable(account, "its address was set during a merge that is undone");
    }
    takeBackCredentials(account, userIds, changes);
    for (String id : userIds) {
      for (var link : rows.tables().getFederatedIdentitiesStream(id, rows.realm()).toList()) {
        if (changes.contains(link(link))) {
          rows.tables().removeFederatedIdentity(rows.realm(), id, link.getIdentityProvider());
          Users.evict(rows.provider().session, rows.realm());
        }
      }
    }
    for (Note note : due) {
      if (note.change().startsWith(ACTION)) {
        String alias = note.change().substring(ACTION.length());
        rows.tables().addRequiredAction(rows.realm(), note.userId(), alias);
      }
      rows.setNote(note.userId(), note.name(), List.of());
    }
    LOG.log(Level.INFO, account.getName() + " loses what Keycloak added during an undone merge");
  }

  private void takeBackCredentials(Account account, List<String> userIds, Set<String> changes) {
    Vault vault = new Vault(rows.provider().holdfast, account.getAccountId());
    List<Credential> stored = vault.secrets();
    Map<String, Boolean> isTypeLost = new HashMap<>();
    changes.stream()
        .filter(change -> change.startsWith(REMOVED))
        .forEach(change -> isTypeLost.put(change.substring(REMOVED.length()), true));
    for (Credential one : stored) {
      boolean isDue = changes.contains(factor(one.getCredentialId()));
      isTypeLost.merge(CredentialForms.typeOf(one), isDue, Boolean::logicalAnd);
    }
    for (String id : userIds) {
      for (CredentialModel row :
          rows.tables().getStoredCredentialsStream(rows.realm(), id).toList()) {
        boolean isDue = changes.contains(factor(row.getId()));
        isTypeLost.merge(row.getType(), isDue, Boolean::logicalAnd);
        if (isDue) {
          rows.tables().removeStoredCredential(rows.realm(), id, row.getId());
        }
      }
    }
    // This comes before the revocations and the commit, so a failure leaves no weaker login.
    if (isTypeLost.containsValue(true)) {
      disable(account, "an undone merge has removed a kind of second factor");
    }
    for (Credential one : stored) {
      if (changes.contains(factor(one.getCredentialId()))) {
        vault.revoke(one.getCredentialId());
      } else if (changes.contains(password(one))) {
        randomize(vault, one);
      }
    }
  }

  private void disable(Account account, String why) {
    rows.provider().holdfast.accounts().restrict(account.getAccountId(), RESTRICTION);
    LOG.log(Level.WARNING, account.getName() + " is disabled: " + why);
  }

  /** A flow might skip its step for an account without a password. */
  private static void randomize(Vault vault, Credential old) {
    var unknown = Credential.newBuilder();
    unknown.getPasswordHashBuilder().setHash(Passwords.hash(UUID.randomUUID().toString()));
    try {
      vault.replace(old.getCredentialId(), old.getEtag(), unknown.build());
    } catch (HoldfastException error) {
      // The follower or another request may have been faster.
      if (vault.secrets().stream().map(MergeNotes::password).anyMatch(password(old)::equals)) {
        throw error;
      }
    }
  }

  private List<Note> of(String userId) {
    return rows.notes(userId, PREFIX)
        .map(text -> text.split(" ", 2))
        .map(parts -> new Note(userId, rows.provider().userId(parts[0]), parts[1]))
        .toList();
  }

  private static String digest(String text) {
    return HexFormat.of().formatHex(Hashing.digest("sha256", text.getBytes(UTF_8)));
  }
}
