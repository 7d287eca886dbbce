package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import dev.holdfast.LoginRecord;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.CredentialKind;
import java.util.Collection;
import org.springframework.security.core.GrantedAuthority;
import org.springframework.security.core.userdetails.User;

/** A person who has logged in. The user name is the account's ID, which never changes. */
public final class HoldfastUser extends User {
  private static final long serialVersionUID = 1;

  private final String displayName;

  /** Only the request that has checked the password knows it. */
  private final transient String checkedHash;

  HoldfastUser(
      Account account, Collection<? extends GrantedAuthority> authorities, String checkedHash) {
    super(account.getAccountId(), "", authorities);
    displayName = account.getDisplayName();
    this.checkedHash = checkedHash;
  }

  /** The account's display name at the time of the login. */
  public String getDisplayName() {
    return displayName;
  }

  /** Whether the password has changed since this request checked it. */
  boolean hasStalePassword(Holdfast holdfast) {
    return checkedHash != null
        && holdfast
            .logins()
            .only(CredentialKind.CREDENTIAL_KIND_PASSWORD_HASH)
            .findById(getUsername())
            .flatMap(LoginRecord::password)
            .filter(now -> now.factor().hash().text().equals(checkedHash))
            .isEmpty();
  }
}
