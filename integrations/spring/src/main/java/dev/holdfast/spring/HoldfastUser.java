package dev.holdfast.spring;

import java.util.Collection;
import java.util.Optional;
import org.springframework.security.authentication.AbstractAuthenticationToken;
import org.springframework.security.authentication.RememberMeAuthenticationToken;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.GrantedAuthority;
import org.springframework.security.core.userdetails.User;

/** A person who has logged in. The user name is the account's ID, which never changes. */
public class HoldfastUser extends User {
  private static final long serialVersionUID = 1;

  /** No provider checks the key of a {@code RememberMeAuthenticationToken} from a session. */
  static final String KEY = "holdfast";

  private static final String ONE_TIME_TOKENS = "org.springframework.security.authentication.ott";

  private final String displayName;

  /** The account's session stamp at the login. No session admits a principal without one. */
  private final String stamp;

  /** False once it was stored and read, until the store has confirmed it. */
  transient volatile boolean isConfirmed = true;

  /** The ID of the session from which this request has read it. Null after a login. */
  transient volatile String sessionId;

  /**
   * Why the store need not ask for a second factor when it gets this principal's session. Empty
   * after a login with one factor, so the store refuses that if the account has come to need two.
   */
  transient volatile String waiver = "";

  /**
   * Signs the {@link FreshCookie} of a remembered login. Empty for any other login, and null if
   * release 0.6.0 has stored this.
   */
  volatile String cookieKey = "";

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
    cookieKey = original.cookieKey;
    sessionId = original.sessionId;
    waiver = original.waiver;
  }

  /** The account's display name at the time of the login. */
  public String getDisplayName() {
    return displayName;
  }

  String stamp() {
    return stamp;
  }

  final HoldfastUser with(Collection<? extends GrantedAuthority> authorities) {
    return withClaimsFor(new HoldfastUser(this, authorities));
  }

  /** That user, with what an issuer has said about this one. */
  HoldfastUser withClaimsFor(HoldfastUser user) {
    return user;
  }

  /** A login of this user in the place of another. Empty if the class of that one is unknown. */
  final Optional<Authentication> loginLike(
      Authentication other, Collection<GrantedAuthority> authorities) {
    AbstractAuthenticationToken login = tokenLike(other, authorities);
    if (login != null) {
      login.setDetails(other.getDetails());
    }
    return Optional.ofNullable(login);
  }

  AbstractAuthenticationToken tokenLike(
      Authentication other, Collection<GrantedAuthority> authorities) {
    Class<?> type = other.getClass();
    if (type == RememberMeAuthenticationToken.class) {
      return new RememberMeAuthenticationToken(KEY, this, authorities);
    }
    // Spring Security 6 and 7 have different classes for a login by a one-time token.
    return type == UsernamePasswordAuthenticationToken.class
            || type.getPackageName().equals(ONE_TIME_TOKENS)
        ? UsernamePasswordAuthenticationToken.authenticated(this, null, authorities)
        : null;
  }
}
