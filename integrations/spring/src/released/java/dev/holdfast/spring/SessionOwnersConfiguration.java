package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Lazy;

/** What the released logins and sessions share. */
@Configuration(proxyBeanMethods = false)
class SessionOwnersConfiguration {
  @Bean
  @Lazy
  SessionOwners holdfastSessionOwners(
      Holdfast holdfast,
      HoldfastProperties properties,
      ObjectProvider<PrincipalAccounts> own,
      ObjectProvider<CheckedProviders> providers) {
    CheckedProviders seen = providers.getIfAvailable();
    return new SessionOwners(
        holdfast,
        properties.session(),
        own.getIfAvailable(),
        name -> seen != null && seen.isOnlyInMemory(name));
  }
}
