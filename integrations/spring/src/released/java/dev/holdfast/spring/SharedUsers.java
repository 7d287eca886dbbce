package dev.holdfast.spring;

import java.util.List;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.authentication.dao.DaoAuthenticationProvider;
import org.springframework.security.authentication.ott.OneTimeTokenAuthenticationProvider;

/**
 * Fails the start if a login for accounts may get users that are not meant for it.
 *
 * <p>Spring gives an application's only service, provider or manager bean to every filter chain.
 * Once the accounts have replaced the customers' bean, that may be the bean of the staff. The facts
 * arrive in any order, so each one repeats the check.
 */
final class SharedUsers {
  private volatile boolean placesAccounts;
  private volatile boolean isInDoubt;
  private volatile boolean isWanted;
  private volatile boolean tokensHaveOthers;
  private volatile List<String> unasked = List.of();

  boolean placesAccounts() {
    return placesAccounts;
  }

  boolean isWanted() {
    return isWanted;
  }

  /** Records that an application with login beans has asked for the starter's provider. */
  void notePlacedAccounts() {
    placesAccounts = true;
    check();
  }

  /** Records the beans that every chain would get, and the property, which may be null. */
  void noteBeans(List<String> beans, Boolean shareUsers, boolean mayBeForOthers) {
    unasked = shareUsers == null ? beans : List.of();
    isWanted = Boolean.TRUE.equals(shareUsers);
    isInDoubt |= mayBeForOthers;
    check();
  }

  /** Records the providers of a chain. Any of the application's may wrap the starter's. */
  void noteChain(List<AuthenticationProvider> providers) {
    List<Object> given =
        providers.stream()
            .filter(DaoAuthenticationProvider.class::isInstance)
            .map(OwnChecks::usersOf)
            .toList();
    for (AuthenticationProvider one : providers) {
      isInDoubt |= one.supports(UsernamePasswordAuthenticationToken.class);
      if (CheckedTokens.inside(one) instanceof OneTimeTokenAuthenticationProvider tokens) {
        tokensHaveOthers |= !given.contains(OwnChecks.usersOf(tokens));
      }
    }
    check();
  }

  private void check() {
    if (placesAccounts && tokensHaveOthers) {
      throw new IllegalStateException(
          "one-time tokens would admit the users of a UserDetailsService that their filter chain"
              + " lacks: if it is the right service, add it with http.userDetailsService");
    }
    if (placesAccounts && isInDoubt && !unasked.isEmpty()) {
      throw new IllegalStateException(
          "the users of %s may be able to log in to every filter chain:".formatted(unasked)
              + " set holdfast.security.share-users to true if they should, or to false if each"
              + " chain has only the users that you add to it. Accounts that these beans do not"
              + " know may also need holdfast.security.other-accounts. "
              + WiringWarning.ADVICE);
    }
  }
}
