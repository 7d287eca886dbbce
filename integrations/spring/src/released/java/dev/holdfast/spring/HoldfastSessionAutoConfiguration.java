package dev.holdfast.spring;

import java.time.Duration;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBooleanProperty;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.core.env.Environment;
import org.springframework.core.io.ResourceLoader;
import org.springframework.session.SessionRepository;
import org.springframework.session.config.annotation.web.http.EnableSpringHttpSession;

/** Keeps the sessions of a servlet application that has no {@link HoldfastLogins} bean. */
@AutoConfiguration(
    after = HoldfastAutoConfiguration.class,
    beforeName = {SessionFilters.BOOT_3, SessionFilters.BOOT_4})
@ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
@ConditionalOnBooleanProperty(name = "holdfast.session.enabled", matchIfMissing = true)
@ConditionalOnMissingBean({SessionRepository.class, HoldfastLogins.class})
@Import({SessionFilters.class, SessionOwnersConfiguration.class})
@EnableSpringHttpSession
public class HoldfastSessionAutoConfiguration {
  @Bean
  static BrowserSessions.Installer holdfastBrowserSessions() {
    return new BrowserSessions.Installer();
  }

  @Bean
  HoldfastSessionRepository sessionRepository(
      SessionOwners owners, Environment environment, ResourceLoader loader) {
    Duration timeout = SessionFilters.timeout(environment);
    var sessions = new HoldfastSessionRepository(owners, timeout, loader.getClassLoader());
    sessions.items().check();
    return sessions;
  }

  @Bean
  SessionHealth holdfastSessionHealth(HoldfastSessionRepository sessions) {
    return sessions.items()::trouble;
  }
}
