package dev.holdfast.spring;

import java.util.Collection;
import org.springframework.security.core.GrantedAuthority;
import org.springframework.security.core.userdetails.User;

/** A person who has logged in. The user name is the account's ID, which never changes. */
public class HoldfastUser extends User {
  private static final long serialVersionUID = 1;

  private final String displayName;

  /** The account's session stamp at the login. Null if the released wiring has made this. */
  private final String stamp;

  /** False once it was stored and read, until the store has confirmed it. */
  transient volatile boolean isConfirmed = true;

  /** The released wiring stores this in place of a stamp. */
  volatile String passwordVersion;

  HoldfastUser(
      String id,
      String displayName,
      Collection<? extends GrantedAuthority> authorities,
      String stamp) {
    super(id, "", authorities);
    this.displayName = displayName;
    this.stamp = stamp;
  }

  HoldfastUser(HoldfastUser original, Collection<? extends GrantedAuthority> authorities) {
    this(original.getUsername(), original.displayName, authorities, original.stamp);
    passwordVersion = original.passwordVersion;
  }

  /** The account's display name at the time of the login. */
  public String getDisplayName() {
    return displayName;
  }

  String stamp() {
    return stamp;
  }
}
