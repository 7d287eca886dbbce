package dev.holdfast.spring;

import jakarta.servlet.DispatcherType;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.Optional;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingClass;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.boot.web.server.Cookie;
import org.springframework.boot.web.servlet.DelegatingFilterProxyRegistrationBean;
import org.springframework.boot.web.servlet.FilterRegistrationBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.env.Environment;
import org.springframework.session.MapSession;
import org.springframework.session.security.web.authentication.SpringSessionRememberMeServices;
import org.springframework.session.web.http.CookieSerializer;
import org.springframework.session.web.http.DefaultCookieSerializer;
import org.springframework.session.web.http.SessionRepositoryFilter;

/** The servlet filters and the cookie that sessions need. */
@Configuration(proxyBeanMethods = false)
class SessionFilters {
  static final String BOOT_3 =
      "org.springframework.boot.autoconfigure.session.SessionAutoConfiguration";
  static final String BOOT_4 =
      "org.springframework.boot.session.autoconfigure.SessionAutoConfiguration";

  @Bean
  FilterRegistrationBean<OutageFilter> holdfastOutageFilter() {
    var filter = new FilterRegistrationBean<>(new OutageFilter());
    filter.setDispatcherTypes(DispatcherType.REQUEST, DispatcherType.ASYNC, DispatcherType.ERROR);
    filter.setOrder(SessionRepositoryFilter.DEFAULT_ORDER - 1);
    return filter;
  }

  static Duration timeout(Environment environment) {
    return seconds(environment, "spring.session.timeout")
        .or(() -> seconds(environment, "server.servlet.session.timeout"))
        .orElse(MapSession.DEFAULT_MAX_INACTIVE_INTERVAL);
  }

  static Cookie cookieSettings(Environment environment) {
    return Binder.get(environment).bindOrCreate("server.servlet.session.cookie", Cookie.class);
  }

  /** A cookie with these settings that ends with the browser. */
  static DefaultCookieSerializer cookieLike(Cookie given) {
    var cookie = new DefaultCookieSerializer();
    Optional.ofNullable(given.getName()).ifPresent(cookie::setCookieName);
    Optional.ofNullable(given.getDomain()).ifPresent(cookie::setDomainName);
    Optional.ofNullable(given.getPath()).ifPresent(cookie::setCookiePath);
    Optional.ofNullable(given.getHttpOnly()).ifPresent(cookie::setUseHttpOnlyCookie);
    Optional.ofNullable(given.getSecure()).ifPresent(cookie::setUseSecureCookie);
    Optional.ofNullable(given.getPartitioned()).ifPresent(cookie::setPartitioned);
    Optional.ofNullable(given.getSameSite())
        .ifPresent(rule -> cookie.setSameSite(rule.attributeValue()));
    return cookie;
  }

  private static Optional<Duration> seconds(Environment environment, String name) {
    return Optional.ofNullable(environment.getProperty(name))
        .map(text -> DurationStyle.detectAndParse(text, ChronoUnit.SECONDS));
  }

  /** Spring Boot 4 does this in a module that a starter for both versions cannot depend on. */
  @Configuration(proxyBeanMethods = false)
  @ConditionalOnMissingClass({BOOT_3, BOOT_4})
  static class WithoutBootsModule {
    @Bean
    DelegatingFilterProxyRegistrationBean holdfastSessionFilter() {
      var filter = new DelegatingFilterProxyRegistrationBean("springSessionRepositoryFilter");
      filter.setDispatcherTypes(DispatcherType.REQUEST, DispatcherType.ASYNC, DispatcherType.ERROR);
      filter.setOrder(SessionRepositoryFilter.DEFAULT_ORDER);
      return filter;
    }

    @Bean
    @ConditionalOnMissingBean
    CookieSerializer holdfastCookieSerializer(Environment environment) {
      Cookie given = cookieSettings(environment);
      DefaultCookieSerializer cookie = cookieLike(given);
      Optional.ofNullable(given.getMaxAge())
          .ifPresent(age -> cookie.setCookieMaxAge(Math.toIntExact(age.toSeconds())));
      cookie.setRememberMeRequestAttribute(SpringSessionRememberMeServices.REMEMBER_ME_LOGIN_ATTR);
      return cookie;
    }
  }
}
