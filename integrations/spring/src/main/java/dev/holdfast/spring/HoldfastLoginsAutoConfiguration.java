package dev.holdfast.spring;

import java.time.Duration;
import org.springframework.beans.factory.annotation.Qualifier;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnExpression;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Import;
import org.springframework.core.env.Environment;
import org.springframework.security.authentication.AuthenticationManager;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.oauth2.client.oidc.authentication.event.OidcUserRefreshedEvent;
import org.springframework.security.oauth2.jwt.JwtDecoder;
import org.springframework.security.provisioning.InMemoryUserDetailsManager;
import org.springframework.session.FindByIndexNameSessionRepository;
import org.springframework.session.Session;
import org.springframework.session.SessionRepository;
import org.springframework.session.config.annotation.web.http.SpringHttpSessionConfiguration;
import org.springframework.session.web.http.SessionRepositoryFilter;

/** The sessions of a servlet application that has a {@link HoldfastLogins} bean. */
@AutoConfiguration(
    after = HoldfastAutoConfiguration.class,
    beforeName = {
      SessionFilters.BOOT_3,
      SessionFilters.BOOT_4,
      "org.springframework.boot.autoconfigure.security.servlet.UserDetailsServiceAutoConfiguration",
      "org.springframework.boot.security.autoconfigure.UserDetailsServiceAutoConfiguration"
    })
@ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
@ConditionalOnBean(HoldfastLogins.class)
@Import(SessionFilters.class)
public class HoldfastLoginsAutoConfiguration {
  @Bean
  FindByIndexNameSessionRepository<HoldfastSession> holdfastSessions(
      HoldfastLogins logins, HoldfastProperties properties, ApplicationContext beans) {
    if (!properties.session().enabled()
        || beans.getBeanNamesForType(SessionRepository.class).length > 1) {
      throw new IllegalStateException(
          "no ban would end the sessions of HoldfastLogins in another store: remove"
              + " holdfast.session.enabled=false, and your own SessionRepository");
    }
    var collections = new SessionCollections(logins.client(), properties.session());
    Duration timeout = SessionFilters.timeout(beans.getEnvironment());
    var sessions =
        new HoldfastSessions(collections, logins::authorities, timeout, beans.getClassLoader());
    collections.check(HoldfastSession.ttl(sessions.createSession()));
    return sessions;
  }

  @Bean
  SessionHealth holdfastSessionHealth(HoldfastProperties properties) {
    // The read fails if a collection was dropped.
    return client -> new SessionCollections(client, properties.session()).find("health-check");
  }

  @Bean
  StartChecks holdfastStartChecks(HoldfastLogins logins, ApplicationContext beans) {
    return new StartChecks(logins, beans);
  }

  /** Without a bean of users, Spring Boot makes up a user, and logs its password. */
  @Bean(StartChecks.NO_USERS)
  @ConditionalOnMissingBean({
    AuthenticationManager.class,
    AuthenticationProvider.class,
    UserDetailsService.class
  })
  @ConditionalOnExpression("!environment.containsProperty('spring.security.user.password')")
  UserDetailsService holdfastNoOtherUsers() {
    return new InMemoryUserDetailsManager();
  }

  @Configuration(proxyBeanMethods = false)
  static class SpringSession extends SpringHttpSessionConfiguration {
    private final RememberedLogins remembered;

    SpringSession(HoldfastLogins logins, Environment environment) {
      remembered = new RememberedLogins(new FreshCookie(environment), logins.chains());
    }

    @Bean
    @Override
    public <S extends Session>
        SessionRepositoryFilter<? extends Session> springSessionRepositoryFilter(
            @Qualifier("holdfastSessions") SessionRepository<S> all) {
      return super.springSessionRepositoryFilter(new RequestSessions<>(all, remembered));
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass({OidcUserRefreshedEvent.class, JwtDecoder.class})
  static class Oidc {
    @Bean
    static BeanPostProcessor holdfastOidcUserKeeper(ApplicationContext beans) {
      return new HoldfastOidcUser.Keeper(beans);
    }
  }
}
