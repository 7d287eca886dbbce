package dev.holdfast.spring;

import dev.holdfast.Factor;
import dev.holdfast.Holdfast;
import dev.holdfast.StoredCredential;
import dev.holdfast.v1.Account;
import java.util.Collection;
import org.springframework.security.core.GrantedAuthority;
import org.springframework.security.core.userdetails.User;

/** A person who has logged in. The user name is the account's ID, which never changes. */
public final class HoldfastUser extends User {
  private static final long serialVersionUID = 1;

  private final String displayName;

  /** The version of the password that the login has checked. It is stored with the session. */
  private volatile String passwordVersion;

  /** The password is null in the grant of a cookie whose account has none. */
  HoldfastUser(
      Account account,
      Collection<? extends GrantedAuthority> authorities,
      StoredCredential<?> password) {
    super(account.getAccountId(), "", authorities);
    displayName = account.getDisplayName();
    passwordVersion = versionOf(password);
  }

  HoldfastUser(HoldfastUser original, Collection<? extends GrantedAuthority> authorities) {
    super(original.getUsername(), "", authorities);
    displayName = original.displayName;
    passwordVersion = original.passwordVersion;
  }

  /** The account's display name at the time of the login. */
  public String getDisplayName() {
    return displayName;
  }

  /** The person has set this password in this session. */
  void knows(StoredCredential<?> password) {
    passwordVersion = versionOf(password);
  }

  /** Whether the password was set, replaced or revoked since the login. This reads no secret. */
  boolean hasStalePassword(Holdfast holdfast) {
    return !versionOf(passwordOf(holdfast, getUsername())).equals(passwordVersion);
  }

  /** The account's password without its hash, or null. */
  static StoredCredential<?> passwordOf(Holdfast holdfast, String id) {
    return holdfast.credentials().list(id).stream()
        .filter(stored -> stored.factor() instanceof Factor.Password)
        .findFirst()
        .orElse(null);
  }

  private static String versionOf(StoredCredential<?> credential) {
    return credential == null ? "none" : credential.id() + " " + credential.etag();
  }
}
