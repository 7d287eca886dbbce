package dev.holdfast.spring;

import dev.holdfast.Factor;
import dev.holdfast.Holdfast;
import dev.holdfast.StoredCredential;
import dev.holdfast.v1.Account;
import java.util.Collection;
import org.springframework.security.core.GrantedAuthority;

/** A session has the version of the password that its login has checked, and ends with it. */
final class PasswordVersions {
  private PasswordVersions() {}

  /** The password is null if the account has none. */
  static String of(StoredCredential<?> password) {
    return password == null ? "none" : password.id() + " " + password.etag();
  }

  /** This reads no secret. */
  static String current(Holdfast holdfast, String id) {
    return of(
        holdfast.credentials().list(id).stream()
            .filter(stored -> stored.factor() instanceof Factor.Password)
            .findFirst()
            .orElse(null));
  }

  static HoldfastUser withVersion(HoldfastUser original, String version) {
    var user = new HoldfastUser(original, original.getAuthorities());
    user.passwordVersion = version;
    return user;
  }

  static HoldfastUser user(
      Account account, Collection<? extends GrantedAuthority> authorities, String version) {
    var user =
        new HoldfastUser(account.getAccountId(), account.getDisplayName(), authorities, null);
    user.passwordVersion = version;
    return user;
  }
}
