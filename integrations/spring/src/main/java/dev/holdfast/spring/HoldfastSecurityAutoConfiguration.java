package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBooleanProperty;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.context.annotation.Bean;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.core.authority.AuthorityUtils;

/**
 * Lets Spring Security check passwords against Holdfast. There is no {@code UserDetailsService},
 * because Spring would check its hashes without the lockout and the second factors.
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
  AuthenticationProvider holdfastAuthenticationProvider(
      Holdfast holdfast, AccountAuthorities authorities, HoldfastProperties properties) {
    return new PasswordLogins(holdfast, authorities, properties.security().failureTime());
  }
}
