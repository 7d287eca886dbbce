package dev.holdfast.spring;

import java.util.ArrayList;
import java.util.List;
import java.util.function.Supplier;
import org.springframework.beans.DirectFieldAccessor;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.boot.web.servlet.FilterRegistrationBean;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.ProviderManager;
import org.springframework.security.authentication.dao.DaoAuthenticationProvider;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.provisioning.InMemoryUserDetailsManager;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.security.web.authentication.AbstractAuthenticationProcessingFilter;
import org.springframework.security.web.authentication.www.BasicAuthenticationFilter;

/**
 * Puts a {@link CheckedDaoProvider} in the place of each {@code DaoAuthenticationProvider}.
 *
 * <p>That provider compares a hash and nothing else. Spring makes one from a {@code
 * UserDetailsService}, and may then ask it before the starter's provider, after it, or alone.
 * Spring Security shows the managers and filters that it builds to post-processors, like beans.
 */
final class DaoProviders implements BeanPostProcessor {
  private final Supplier<PasswordLogins> logins;

  DaoProviders(Supplier<PasswordLogins> logins) {
    this.logins = logins;
  }

  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    if (bean instanceof SecurityFilterChain chain) {
      // A filter that the application has made itself is shown only as a part of its chain.
      chain.getFilters().forEach(this::replaceInFilter);
    }
    replaceInFilter(bean instanceof FilterRegistrationBean<?> known ? known.getFilter() : bean);
    replaceIn(bean);
    return bean instanceof AuthenticationProvider provider ? checked(provider) : bean;
  }

  private void replaceInFilter(Object filter) {
    if (filter instanceof AbstractAuthenticationProcessingFilter
        || filter instanceof BasicAuthenticationFilter) {
      replaceIn(field(filter, "authenticationManager"));
    }
  }

  private void replaceIn(Object manager) {
    if (manager instanceof ProviderManager known) {
      List<AuthenticationProvider> providers = new ArrayList<>(known.getProviders());
      providers.replaceAll(this::checked);
      if (!providers.equals(known.getProviders())) {
        new DirectFieldAccessor(known).setPropertyValue("providers", providers);
      }
      replaceIn(field(known, "parent"));
    }
  }

  /** A subclass is the application's own check, which may ask for a second factor. */
  private AuthenticationProvider checked(AuthenticationProvider provider) {
    if (provider.getClass() != DaoAuthenticationProvider.class) {
      return provider;
    }
    var users = (UserDetailsService) field(provider, "userDetailsService");
    // These users are no accounts, and must be able to log in while the cluster is away.
    return users instanceof InMemoryUserDetailsManager
        ? provider
        : new CheckedDaoProvider((DaoAuthenticationProvider) provider, users, logins);
  }

  /** If a release of Spring lacks the field, the start fails. */
  private static Object field(Object owner, String name) {
    return new DirectFieldAccessor(owner).getPropertyValue(name);
  }
}
