package dev.holdfast.spring;

import java.lang.System.Logger.Level;
import java.lang.reflect.Method;
import java.util.List;
import java.util.stream.Stream;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.BeanFactoryUtils;
import org.springframework.beans.factory.FactoryBean;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.beans.factory.config.BeanFactoryPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.config.DependencyDescriptor;
import org.springframework.beans.factory.support.DefaultListableBeanFactory;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.ContextAnnotationAutowireCandidateResolver;
import org.springframework.core.env.Environment;
import org.springframework.security.authentication.AuthenticationManager;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.util.ReflectionUtils;

/**
 * Hides the starter's provider from every search by type, once the application has login beans of
 * its own. A manager asks provider after provider until one admits, so in a list of all provider
 * beans the starter's would overrule the application's refusals.
 */
final class ProviderOnRequest implements BeanFactoryPostProcessor {
  static final String NAME = "holdfastAuthenticationProvider";

  private static final System.Logger LOG = System.getLogger(ProviderOnRequest.class.getName());

  @Override
  public void postProcessBeanFactory(ConfigurableListableBeanFactory factory) {
    List<String> own =
        Stream.of(
                AuthenticationProvider.class, AuthenticationManager.class, UserDetailsService.class)
            .flatMap(type -> ownBeans(factory, type))
            .toList();
    if (own.isEmpty()) {
      refuseConfiguredUser(factory.getBean(Environment.class));
      return;
    }
    LOG.log(
        Level.INFO,
        "beside "
            + own
            + ", lists of beans lack "
            + NAME
            + ": ask for it by name. "
            + WiringWarning.ADVICE);
    var beans = (DefaultListableBeanFactory) factory;
    beans.removeBeanDefinition(NAME);
    var untyped = new RootBeanDefinition(Untyped.class);
    // After AOT processing, nothing else would choose the constructor.
    untyped.setAutowireMode(RootBeanDefinition.AUTOWIRE_CONSTRUCTOR);
    untyped.setRole(RootBeanDefinition.ROLE_INFRASTRUCTURE);
    beans.registerBeanDefinition(NAME, untyped);
    var resolver = beans.getAutowireCandidateResolver();
    if (resolver.getClass() == ContextAnnotationAutowireCandidateResolver.class) {
      var extended = new SingleInjection();
      // The application may have registered qualifiers of its own.
      ReflectionUtils.shallowCopyFieldState(resolver, extended);
      beans.setAutowireCandidateResolver(extended);
    } else {
      LOG.log(Level.WARNING, "with " + resolver + ", only @Resource and getBean find " + NAME);
    }
  }

  /** Spring Boot drops that user in silence once there is a provider bean. */
  private static void refuseConfiguredUser(Environment settings) {
    if (settings.containsProperty("spring.security.user.name")
        || settings.containsProperty("spring.security.user.password")) {
      throw new IllegalStateException(
          "all accounts would take the place of spring.security.user: remove these properties,"
              + " or declare that user in an InMemoryUserDetailsManager bean. "
              + WiringWarning.ADVICE);
    }
  }

  private static Stream<String> ownBeans(ListableBeanFactory beans, Class<?> type) {
    return Stream.of(BeanFactoryUtils.beanNamesForTypeIncludingAncestors(beans, type, true, false))
        .filter(name -> !name.equals(NAME));
  }

  /**
   * Unlike {@code defaultCandidate = false}, this also hides from {@code getBeansOfType}. Spring
   * makes it early to ask for its type, so it must not need other beans yet.
   */
  record Untyped(BeanFactory beans) implements FactoryBean<Object> {
    @Override
    public Object getObject() {
      beans.getBean(CheckedProviders.class).shared().notePlacedAccounts();
      return new AccountsProvider(
          beans.getBean(PasswordLogins.class), beans.getBean(CheckedProviders.class).checks());
    }

    @Override
    public Class<?> getObjectType() {
      return null;
    }
  }

  /** Serves a field or parameter for one provider that names the starter's, or can get no other. */
  private static final class SingleInjection extends ContextAnnotationAutowireCandidateResolver {
    @Override
    public Object getSuggestedValue(DependencyDescriptor point) {
      Object value = super.getSuggestedValue(point);
      return value == null && asksForIt(point) ? getBeanFactory().getBean(NAME) : value;
    }

    private boolean asksForIt(DependencyDescriptor point) {
      if (point.getDeclaredType() != AuthenticationProvider.class) {
        return false;
      }
      if (hasQualifier(point)) {
        return NAME.equals(getSuggestedName(point));
      }
      var beans = (ConfigurableListableBeanFactory) getBeanFactory();
      String wanted = point.getDependencyName();
      // A wrapper is a provider bean too, but does not mean itself.
      boolean isWrapper =
          isOfProvider(point) && ownBeans(beans, AuthenticationProvider.class).count() == 1;
      return NAME.equals(wanted)
          || ownBeans(beans, AuthenticationProvider.class)
              .allMatch(
                  name -> isWrapper && !name.equals(wanted) && beans.isCurrentlyInCreation(name));
    }

    /** What a provider depends on is created with it, but means that provider. */
    private static boolean isOfProvider(DependencyDescriptor point) {
      Class<?> made =
          point.getMember() instanceof Method method && method.isAnnotationPresent(Bean.class)
              ? method.getReturnType()
              : point.getMember().getDeclaringClass();
      return AuthenticationProvider.class.isAssignableFrom(made);
    }
  }
}
