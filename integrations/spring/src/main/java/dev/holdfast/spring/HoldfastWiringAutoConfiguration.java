package dev.holdfast.spring;

import java.util.List;
import org.springframework.beans.factory.config.BeanFactoryPostProcessor;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.web.context.WebApplicationContext;

/**
 * Fails the start of an application that expects logins or sessions without {@link HoldfastLogins}.
 * It would otherwise run on Spring's defaults, where no ban ends a session or refuses a login.
 *
 * <p>The check runs before any bean is made. So neither a missing bean nor an unknown property can
 * fail the start first, with a message that lacks the steps.
 */
@AutoConfiguration
public class HoldfastWiringAutoConfiguration {
  private static final List<String> REMOVED_PROPERTIES =
      List.of(
          "holdfast.security.wiring",
          "holdfast.security.own-passwords",
          "holdfast.security.other-accounts",
          "holdfast.security.share-users",
          "holdfast.session.guest-account",
          "holdfast.session.survive-lockout");

  private static final String STEPS =
      """
      The starter no longer adds its checks to Spring's own providers. To migrate (docs/spring.md):
      1. Declare two new collections, and set holdfast.session.collection=logins:
           holdfast collection set logins --sessions --default-ttl 30m \\
             --read-roles login --write-roles login
           holdfast collection set logins_guests --owner realm --ttl-max 30d \\
             --read-roles login --write-roles login
      2. Add @Bean HoldfastLogins logins(Holdfast client) { return new HoldfastLogins(client); }
         An auto-configuration must declare it before HoldfastLoginsAutoConfiguration.
      3. Add http.with(logins.configurer(), h -> {}) to each filter chain for accounts.
      4. Replace your own beans and calls:
           holdfastAuthenticationProvider: remove it
           a service or provider that refuses accounts: a UserDetailsChecker bean
           one that grants authorities: an AccountAuthorities bean
           a manager in a controller: logins.logIn
           a provider for a second factor: h.secondFactor and logins.admit
           http.rememberMe, http.oneTimeTokenLogin: h.rememberMe, h.oneTimeTokens
           http.oauth2Login, PrincipalAccounts: h.oauth2Login, with each account's issuer and
             subject as an external identifier
           HoldfastPasswords: logins.changePassword
           HoldfastSessionRepository: logins.logOutEverywhere
      5. Remove these properties:
           %s
      6. Replace all instances at once, and drop the old collections. All users must log in again.
      An application that uses only the client sets holdfast.security.enabled=false and
      holdfast.session.enabled=false instead."""
          .formatted(String.join("\n     ", REMOVED_PROPERTIES));

  @Bean
  static BeanFactoryPostProcessor holdfastWiringCheck(ApplicationContext context) {
    return beans -> {
      Binder properties = Binder.get(context.getEnvironment());
      for (String name : REMOVED_PROPERTIES) {
        if (properties.bind(name, String.class).isBound()) {
          throw new IllegalStateException("the property " + name + " was removed.\n" + STEPS);
        }
      }
      // A bean that is declared too late gives a servlet application no sessions.
      Class<?> needed =
          context instanceof WebApplicationContext
              ? HoldfastLoginsAutoConfiguration.class
              : HoldfastLogins.class;
      boolean isEnabled =
          properties.bind("holdfast.security.enabled", Boolean.class).orElse(true)
              || properties.bind("holdfast.session.enabled", Boolean.class).orElse(true);
      if (isEnabled && beans.getBeanNamesForType(needed, true, false).length == 0) {
        throw new IllegalStateException("the application needs a HoldfastLogins bean.\n" + STEPS);
      }
    };
  }
}
