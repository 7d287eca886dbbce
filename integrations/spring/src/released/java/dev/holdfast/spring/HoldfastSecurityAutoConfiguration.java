package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBooleanProperty;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.password.CompromisedPasswordChecker;
import org.springframework.security.core.authority.AuthorityUtils;
import org.springframework.util.function.SingletonSupplier;

/**
 * Lets Spring Security check passwords against Holdfast, with the lockout and the second factors.
 * {@link CheckedProviders} keeps a {@code UserDetailsService} from becoming a way around those.
 *
 * <p>This is the wiring of releases 0.4.0 and 0.5.0. A {@link HoldfastLogins} bean replaces it.
 */
@AutoConfiguration(
    after = HoldfastAutoConfiguration.class,
    beforeName = {
      "org.springframework.boot.autoconfigure.security.servlet.UserDetailsServiceAutoConfiguration",
      "org.springframework.boot.security.autoconfigure.UserDetailsServiceAutoConfiguration"
    })
@ConditionalOnBooleanProperty(name = "holdfast.security.enabled", matchIfMissing = true)
@ConditionalOnMissingBean(HoldfastLogins.class)
@Import(SessionOwnersConfiguration.class)
public class HoldfastSecurityAutoConfiguration {
  private static final String WIRING = "holdfast.security.wiring";

  @Bean
  @ConditionalOnMissingBean
  AccountAuthorities holdfastAuthorities() {
    return account -> AuthorityUtils.createAuthorityList("ROLE_USER");
  }

  @Bean
  PasswordLogins holdfastPasswordLogins(
      Holdfast holdfast,
      AccountAuthorities authorities,
      HoldfastProperties properties,
      ObjectProvider<CompromisedPasswordChecker> checkers) {
    return new PasswordLogins(
        holdfast,
        authorities,
        properties.security(),
        checkers.orderedStream().toArray(CompromisedPasswordChecker[]::new));
  }

  @Bean(ProviderOnRequest.NAME)
  @ConditionalOnProperty(name = WIRING, havingValue = "0.4.0")
  AuthenticationProvider holdfastPlainProvider(PasswordLogins logins) {
    return new PlainProvider(logins);
  }

  @Bean
  @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
  @ConditionalOnProperty(name = WIRING, havingValue = "unset", matchIfMissing = true)
  WiringWarning holdfastWiringWarning(CheckedProviders providers, ApplicationContext beans) {
    return new WiringWarning(providers, beans);
  }

  @Bean(ProviderOnRequest.NAME)
  @ConditionalOnProperty(name = WIRING, havingValue = "0.5.0", matchIfMissing = true)
  AccountsProvider holdfastAuthenticationProvider(PasswordLogins logins, CheckedProviders all) {
    return new AccountsProvider(logins, all.checks());
  }

  @Bean
  @ConditionalOnProperty(name = WIRING, havingValue = "0.5.0", matchIfMissing = true)
  static ProviderOnRequest holdfastProviderOnRequest() {
    return new ProviderOnRequest();
  }

  @Bean
  @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
  HoldfastPasswords holdfastPasswords(PasswordLogins logins, SessionOwners owners) {
    return new HoldfastPasswords(logins, owners);
  }

  @Bean
  @ConditionalOnProperty(name = WIRING, havingValue = "0.5.0", matchIfMissing = true)
  static UsersBeanConfigurer holdfastUsersBeanConfigurer(ApplicationContext beans) {
    return new UsersBeanConfigurer(beans);
  }

  @Bean
  static CheckedProviders holdfastCheckedProviders(
      ApplicationContext beans,
      ObjectProvider<PasswordLogins> logins,
      ObjectProvider<SessionOwners> owners,
      ObjectProvider<HoldfastSessionRepository> sessions) {
    return new CheckedProviders(
        new OwnChecks(beans),
        SingletonSupplier.of(logins::getObject),
        SingletonSupplier.of(owners::getObject),
        sessions::getIfAvailable);
  }
}
