package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import dev.holdfast.Settings;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.context.annotation.Bean;

/** The client as a bean. */
@AutoConfiguration
@EnableConfigurationProperties(HoldfastProperties.class)
public class HoldfastAutoConfiguration {
  @Bean
  @ConditionalOnMissingBean
  Holdfast holdfast(
      HoldfastProperties properties,
      ObjectProvider<TokenSupplier> tokens,
      ObjectProvider<SettingsCustomizer> customizers) {
    Settings settings = properties.settings();
    tokens.ifAvailable(bean -> settings.tokenSupplier(bean::token));
    customizers.orderedStream().forEach(one -> one.customize(settings));
    return settings.connect();
  }
}
