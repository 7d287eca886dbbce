package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBooleanProperty;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.security.authentication.password.CompromisedPasswordChecker;
import org.springframework.security.core.authority.AuthorityUtils;
import org.springframework.util.function.SingletonSupplier;

/**
 * Lets Spring Security check passwords against Holdfast, with the lockout and the second factors.
 * {@link CheckedProviders} keeps a {@code UserDetailsService} from becoming a way around those.
 */
@AutoConfiguration(
    after = HoldfastAutoConfiguration.class,
    beforeName = {
      "org.springframework.boot.autoconfigure.security.servlet.UserDetailsServiceAutoConfiguration",
      "org.springframework.boot.security.autoconfigure.UserDetailsServiceAutoConfiguration"
    })
@ConditionalOnBooleanProperty(name = "holdfast.security.enabled", matchIfMissing = true)
public class HoldfastSecurityAutoConfiguration {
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
  AccountsProvider holdfastAuthenticationProvider(PasswordLogins logins, CheckedProviders all) {
    return new AccountsProvider(logins, all.checks());
  }

  @Bean
  static ProviderOnRequest holdfastProviderOnRequest() {
    return new ProviderOnRequest();
  }

  @Bean
  @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
  HoldfastPasswords holdfastPasswords(PasswordLogins logins, SessionOwners owners) {
    return new HoldfastPasswords(logins, owners);
  }

  @Bean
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
