package dev.holdfast.spring;

import dev.holdfast.spring.OwnChecks.Admits;
import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CopyOnWriteArraySet;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.springframework.beans.DirectFieldAccessor;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.boot.web.servlet.AbstractFilterRegistrationBean;
import org.springframework.security.authentication.AuthenticationManager;
import org.springframework.security.authentication.AuthenticationManagerResolver;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.ProviderManager;
import org.springframework.security.authentication.dao.DaoAuthenticationProvider;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.provisioning.InMemoryUserDetailsManager;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.security.web.authentication.RememberMeServices;
import org.springframework.security.web.util.matcher.RequestMatcherEntry;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Puts a {@link CheckedDaoProvider} in the place of each {@code DaoAuthenticationProvider}, and
 * {@link OwnUsersFirst} in that of the starter's provider. It also gives managers {@link
 * CheckedTokens} and filters {@link CheckedCookies}.
 *
 * <p>A DAO provider compares a hash and nothing else. Spring makes one from a {@code
 * UserDetailsService}, and may then ask it before the starter's provider, after it, or alone.
 * Spring Security shows the managers and filters that it builds to post-processors, like beans.
 */
final class CheckedProviders implements BeanPostProcessor {
  /** An application without a web server may lack the class. */
  private static final Class<?> FILTER =
      ClassUtils.isPresent("jakarta.servlet.Filter", null)
          ? ClassUtils.resolveClassName("jakarta.servlet.Filter", null)
          : Void.class;

  private final Supplier<PasswordLogins> logins;
  private final Supplier<SessionOwners> owners;
  private final Supplier<HoldfastSessionRepository> sessions;
  private final Set<InMemoryUserDetailsManager> inMemory = new CopyOnWriteArraySet<>();
  private final Set<Object> placedInMemory = new CopyOnWriteArraySet<>();
  private final List<Set<Object>> chains = new CopyOnWriteArrayList<>();
  private final OwnChecks checks;
  private final SharedUsers shared = new SharedUsers();

  CheckedProviders(
      OwnChecks checks,
      Supplier<PasswordLogins> logins,
      Supplier<SessionOwners> owners,
      Supplier<HoldfastSessionRepository> sessions) {
    this.checks = checks;
    this.owners = owners;
    this.logins = logins;
    this.sessions = sessions;
  }

  private boolean isInMemory(String name) {
    return inMemory.stream().anyMatch(users -> users.userExists(name));
  }

  /** A session does not show what has admitted its principal, so nothing else may give the name. */
  boolean isOnlyInMemory(String name) {
    return isInMemory(name) && !checks.hasOtherUsers();
  }

  /** The filters and managers of each filter chain. */
  List<Set<Object>> chains() {
    return chains;
  }

  SharedUsers shared() {
    return shared;
  }

  /** Whether a request that reaches the global manager may be meant for users in memory. */
  boolean mayBeForOperators(Authentication request, boolean hasUsersBean) {
    return hasUsersBean || OperatorsOnly.hasSeen(request) || !placedInMemory.containsAll(inMemory);
  }

  Bans bans() {
    return new Bans(logins, owners, this::isInMemory);
  }

  OwnChecks checks() {
    return checks;
  }

  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    if (leadsToProviders(bean)) {
      Set<Object> parts = Collections.newSetFromMap(new IdentityHashMap<>());
      replaceIn(bean, parts);
      if (bean instanceof SecurityFilterChain) {
        chains.add(parts);
      }
    } else if (OwnChecks.isOnlyInMemory(bean)) {
      inMemory.add((InMemoryUserDetailsManager) bean);
    }
    // A wrapper can stand in for a lambda, because no code asks for it by its class.
    if (bean.getClass().isHidden()
        && List.of(bean.getClass().getInterfaces()).equals(List.of(AuthenticationManager.class))) {
      return bans().around((AuthenticationManager) bean);
    }
    return bean instanceof AuthenticationProvider provider ? checked(provider) : bean;
  }

  private static boolean leadsToProviders(Object part) {
    return part instanceof SecurityFilterChain
        || part instanceof AbstractFilterRegistrationBean
        || FILTER.isInstance(part)
        || part instanceof RequestMatcherEntry
        || part instanceof AuthenticationManagerResolver
        || part instanceof AuthenticationManager;
  }

  /** Follows the fields of Spring's classes, because few of its wrappers have getters. */
  private void replaceIn(Object given, Set<Object> seen) {
    Object part = OwnChecks.targetOf(given);
    if (part instanceof List<?> parts) {
      parts.stream()
          .filter(CheckedProviders::leadsToProviders)
          .forEach(one -> replaceIn(one, seen));
    }
    if (!leadsToProviders(part) || OwnChecks.isLazy(part) || !seen.add(part)) {
      return;
    }
    if (part instanceof AuthenticationManager && part.getClass() != ProviderManager.class) {
      checks.add(part);
    }
    if (OwnChecks.isDynamic(part)) {
      return;
    }
    if (part instanceof ProviderManager manager) {
      List<AuthenticationProvider> providers = new ArrayList<>(manager.getProviders());
      providers.replaceAll(this::forManager);
      // HttpSecurity gives its managers a parent. A manager bean alone may belong to no chain.
      boolean inherits = field(manager, "parent") != null;
      if (inherits) {
        shared.noteChain(providers);
      }
      notePlacedUsers(
          providers, inherits || seen.stream().anyMatch(SecurityFilterChain.class::isInstance));
      providers.replaceAll(
          one ->
              one instanceof AccountsProvider accounts
                  ? behind(withInherited(providers, field(manager, "parent")), accounts)
                  : one);
      providers.forEach(checks::add);
      if (!providers.equals(manager.getProviders())) {
        new DirectFieldAccessor(manager).setPropertyValue("providers", providers);
      }
    }
    ReflectionUtils.doWithFields(
        part.getClass(),
        field -> {
          ReflectionUtils.makeAccessible(field);
          Object value = field.get(part);
          Object checked = withChecks(field, value);
          if (checked != value && isWritable(field)) {
            field.set(part, checked);
          } else if (checked != value && FILTER.isInstance(part)) {
            throw new IllegalStateException(
                "logins through %s would miss bans:".formatted(part.getClass().getName())
                    + " keep its AuthenticationManager in an instance field of an ordinary class");
          }
          replaceIn(value, seen);
        },
        // An application's login filter often keeps its manager in a field of its own.
        field ->
            field.getDeclaringClass().getName().startsWith("org.springframework.")
                || FILTER.isInstance(part)
                    && AuthenticationManager.class.isAssignableFrom(field.getType()));
  }

  private Object withChecks(Field field, Object value) {
    if (field.getType() == RememberMeServices.class) {
      return CheckedCookies.ifNeeded(value, sessions, owners);
    }
    if (field.getType() == AuthenticationManager.class) {
      return bans().around((AuthenticationManager) value);
    }
    // This filter keeps its manager in a lambda.
    return value instanceof AuthenticationManagerResolver<?> resolver
            && !(value instanceof Bans.CheckedResolver)
            && field.getDeclaringClass().getName().endsWith(".AuthenticationFilter")
        ? new Bans.CheckedResolver<>(resolver, bans())
        : value;
  }

  private static boolean isWritable(Field field) {
    Class<?> owner = field.getDeclaringClass();
    return !owner.isHidden() && !owner.isRecord() && !Modifier.isStatic(field.getModifiers());
  }

  private void notePlacedUsers(List<AuthenticationProvider> providers, boolean isInChain) {
    // The global manager has that provider from the start. Others have it only at a second visit.
    if (providers.stream().anyMatch(OwnUsersFirst.class::isInstance)) {
      return;
    }
    List<Object> users =
        providers.stream()
            .filter(one -> one.getClass() == DaoAuthenticationProvider.class)
            .map(OwnChecks::usersOf)
            .toList();
    if (isInChain) {
      placedInMemory.addAll(users);
    }
    if (!users.isEmpty() && !providers.contains(new OperatorsOnly())) {
      providers.add(new OperatorsOnly());
    }
  }

  /** Lets the application's tables and providers decide first, whatever their order. */
  private OwnUsersFirst behind(List<AuthenticationProvider> all, AccountsProvider accounts) {
    List<CheckedDaoProvider> tables = tablesOf(all);
    boolean isAsked = accounts.logins().admitsOtherAccounts();
    List<AuthenticationProvider> later =
        all.stream()
            .distinct()
            .dropWhile(one -> !one.equals(accounts))
            .skip(1)
            .filter(one -> !(one instanceof OwnUsersFirst || one instanceof CheckedDaoProvider))
            .toList();
    return isAsked
        ? new OwnUsersFirst(accounts.logins(), checks, tables, any -> Admits.ALL_ACCOUNTS, later)
        : new OwnUsersFirst(accounts.logins(), checks, tables);
  }

  private List<AuthenticationProvider> withInherited(
      List<AuthenticationProvider> own, Object parent) {
    Set<Object> parents = new LinkedHashSet<>();
    replaceIn(parent, parents);
    Stream<AuthenticationProvider> inherited =
        parents.stream()
            .filter(ProviderManager.class::isInstance)
            .flatMap(one -> ((ProviderManager) one).getProviders().stream());
    return Stream.concat(own.stream(), inherited).toList();
  }

  private static List<CheckedDaoProvider> tablesOf(List<AuthenticationProvider> providers) {
    List<CheckedDaoProvider> tables = new ArrayList<>();
    for (AuthenticationProvider provider : providers) {
      if (provider instanceof CheckedDaoProvider table) {
        tables.add(table);
      } else if (provider instanceof OwnUsersFirst first) {
        tables.addAll(first.tables());
      }
    }
    return tables;
  }

  AuthenticationProvider forManager(AuthenticationProvider provider) {
    return CheckedTokens.ifNeeded(checked(provider), bans());
  }

  /** A subclass is the application's own check, which may ask for a second factor. */
  AuthenticationProvider checked(AuthenticationProvider provider) {
    Object target = OwnChecks.targetOf(provider);
    if (target != provider && target.getClass() == DaoAuthenticationProvider.class) {
      throw new IllegalStateException(
          "a DaoAuthenticationProvider behind an AOP proxy would skip second factors:"
              + " advise the AuthenticationManager instead");
    }
    if (provider.getClass() != DaoAuthenticationProvider.class) {
      return provider;
    }
    var users = (UserDetailsService) OwnChecks.usersOf(provider);
    // These users are no accounts, and must be able to log in while the cluster is away.
    if (OwnChecks.isOnlyInMemory(users)) {
      inMemory.add((InMemoryUserDetailsManager) users);
      return provider;
    }
    return new CheckedDaoProvider((DaoAuthenticationProvider) provider, users, logins, owners);
  }

  /** If a release of Spring lacks the field, the start fails. */
  private static Object field(Object owner, String name) {
    return new DirectFieldAccessor(owner).getPropertyValue(name);
  }
}
