package dev.holdfast.spring;

import java.util.List;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.Order;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.dao.DaoAuthenticationProvider;
import org.springframework.security.authentication.password.CompromisedPasswordChecker;
import org.springframework.security.config.annotation.authentication.builders.AuthenticationManagerBuilder;
import org.springframework.security.config.annotation.authentication.configuration.GlobalAuthenticationConfigurerAdapter;
import org.springframework.security.core.userdetails.UserDetailsPasswordService;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.crypto.password.PasswordEncoder;

/**
 * Uses a {@code UserDetailsService} bean wherever Spring would use it without the starter. Spring
 * ignores that bean beside a single provider bean, so this runs just before Spring's configurers.
 */
@Order(Ordered.LOWEST_PRECEDENCE - 5_200)
final class UsersBeanConfigurer extends GlobalAuthenticationConfigurerAdapter {
  private final ListableBeanFactory beans;

  UsersBeanConfigurer(ListableBeanFactory beans) {
    this.beans = beans;
  }

  /** A configurer that is added here runs after those of the application. */
  @Override
  public void init(AuthenticationManagerBuilder global) throws Exception {
    global.apply(
        new GlobalAuthenticationConfigurerAdapter() {
          @Override
          public void configure(AuthenticationManagerBuilder manager) {
            if (!manager.isConfigured()
                && beans.getBeanNamesForType(AuthenticationProvider.class).length == 1
                && beans.getBeanNamesForType(UserDetailsService.class).length == 1) {
              providers().forEach(manager::authenticationProvider);
            }
          }
        });
  }

  private List<AuthenticationProvider> providers() {
    var dao = new DaoAuthenticationProvider(beans.getBean(UserDetailsService.class));
    beans.getBeanProvider(PasswordEncoder.class).ifUnique(dao::setPasswordEncoder);
    beans
        .getBeanProvider(UserDetailsPasswordService.class)
        .ifUnique(dao::setUserDetailsPasswordService);
    beans
        .getBeanProvider(CompromisedPasswordChecker.class)
        .ifUnique(dao::setCompromisedPasswordChecker);
    PasswordLogins logins = beans.getBean(PasswordLogins.class);
    return beans.getBean(CheckedProviders.class).checked(dao) instanceof CheckedDaoProvider table
        ? List.of(new OwnUsersFirst(logins, List.of(table)))
        : List.of(dao, logins);
  }
}
