package dev.holdfast.spring;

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

  HoldfastUser(
      Account account,
      Collection<? extends GrantedAuthority> authorities,
      StoredCredential<?> password) {
    super(account.getAccountId(), "", authorities);
    displayName = account.getDisplayName();
    passwordVersion = versionOf(password);
  }

  /** The account's display name at the time of the login. */
  public String getDisplayName() {
    return displayName;
  }

  /** The person has set this password in this session. */
  void knows(StoredCredential<?> password) {
    passwordVersion = versionOf(password);
  }

  /** Whether the password was replaced or revoked since the login. This reads no secret. */
  boolean hasStalePassword(Holdfast holdfast) {
    return holdfast.credentials().list(getUsername()).stream()
        .noneMatch(now -> versionOf(now).equals(passwordVersion));
  }

  private static String versionOf(StoredCredential<?> credential) {
    return credential.id() + " " + credential.etag();
  }
}
