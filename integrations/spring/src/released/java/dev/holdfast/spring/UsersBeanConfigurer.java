package dev.holdfast.spring;

import dev.holdfast.spring.OwnChecks.Admits;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Function;
import java.util.function.Supplier;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.Order;
import org.springframework.security.authentication.AccountStatusUserDetailsChecker;
import org.springframework.security.authentication.AuthenticationManager;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.ProviderManager;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.authentication.dao.DaoAuthenticationProvider;
import org.springframework.security.authentication.password.CompromisedPasswordChecker;
import org.springframework.security.config.annotation.authentication.builders.AuthenticationManagerBuilder;
import org.springframework.security.config.annotation.authentication.configuration.GlobalAuthenticationConfigurerAdapter;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.userdetails.UserDetailsPasswordService;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.crypto.password.PasswordEncoder;
import org.springframework.security.provisioning.InMemoryUserDetailsManager;
import org.springframework.security.web.SecurityFilterChain;

/**
 * Uses the application's only provider bean, or its {@code UserDetailsService} bean, wherever
 * Spring would without the starter. It adds the accounts where no own users or checks stand against
 * that, so it runs just before Spring's configurers.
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
            if (manager.isConfigured()) {
              return;
            }
            Boolean shares = beans.getBean(HoldfastProperties.class).security().shareUsers();
            noteSharedBeans(shares);
            if (Boolean.FALSE.equals(shares)) {
              // This provider admits no login. Without any, Spring would add the beans.
              manager.authenticationProvider(new OperatorsOnly());
            } else {
              providers(manager).forEach(manager::authenticationProvider);
            }
          }
        });
  }

  private void noteSharedBeans(Boolean shares) {
    SharedUsers shared = beans.getBean(CheckedProviders.class).shared();
    List<String> own = ownProviders();
    List<String> users = namesOf(UserDetailsService.class);
    if (own.size() != 1 && users.size() == 1) {
      // ofUsers keeps users in memory out of the chains.
      boolean isKeptOut = own.isEmpty() && OwnChecks.isOnlyInMemory(beans.getBean(users.get(0)));
      shared.noteBeans(isKeptOut ? List.of() : users, shares, true);
      return;
    }
    List<String> all = new ArrayList<>(own.size() == 1 ? own : List.of());
    all.addAll(namesOf(AuthenticationManager.class));
    boolean hasChains = namesOf(SecurityFilterChain.class).size() > 1;
    boolean hasOthers = beans.getBean(HoldfastProperties.class).security().otherAccounts();
    shared.noteBeans(all, shares, hasChains || hasOthers);
  }

  private List<String> ownProviders() {
    List<String> own = new ArrayList<>(namesOf(AuthenticationProvider.class));
    own.remove(ProviderOnRequest.NAME);
    return own;
  }

  private List<AuthenticationProvider> providers(AuthenticationManagerBuilder global) {
    List<String> own = ownProviders();
    List<String> users = namesOf(UserDetailsService.class);
    Supplier<AuthenticationManager> manager = () -> managerBesides(global.getObject());
    PasswordLogins logins = beans.getBean(PasswordLogins.class);
    CheckedProviders all = beans.getBean(CheckedProviders.class);
    Function<Authentication, Admits> rule =
        request -> {
          Admits admits = all.checks().admits(request);
          if (admits != Admits.ALL_ACCOUNTS || !all.mayBeForOperators(request, !users.isEmpty())) {
            return admits;
          }
          all.checks()
              .logOnce(
                  "a chain that may be for users in memory admits accounts only if you add "
                      + ProviderOnRequest.NAME);
          return Admits.TYPED_NAMES;
        };
    var accounts = new OwnUsersFirst(logins, all.checks(), List.of(), rule, List.of());
    if (own.size() == 1) {
      var only = all.forManager(beans.getBean(own.get(0), AuthenticationProvider.class));
      // Without a service, a manager bean may combine this provider with the starter's.
      Supplier<AuthenticationManager> combining =
          () -> standsIn(manager.get(), only, all.shared().isWanted()) ? manager.get() : null;
      boolean isAlone = users.size() == 1 || namesOf(AuthenticationManager.class).isEmpty();
      return List.of(isAlone ? only : new ManagerBeanFirst(combining, only));
    }
    if (!own.isEmpty()) {
      return List.of();
    }
    if (users.size() == 1) {
      return ofUsers(logins, accounts);
    }
    if (!all.checks().hasServices()) {
      return List.of(new ManagerBeanFirst(manager, accounts));
    }
    // Spring chooses none of several services, and no account may get past them.
    var noUsers = new DaoAuthenticationProvider(new InMemoryUserDetailsManager());
    return List.of(new ManagerBeanFirst(manager, noUsers));
  }

  /** Spring ignores the manager beside a provider bean, whose checks must not be skipped. */
  private static boolean standsIn(
      AuthenticationManager manager, AuthenticationProvider bean, boolean isShared) {
    List<Object> parts =
        OwnChecks.targetOf(manager) instanceof ProviderManager plain
            ? plain.getProviders().stream().map(CheckedTokens::inside).toList()
            : List.of();
    boolean hasAccounts = parts.stream().anyMatch(OwnUsersFirst.class::isInstance);
    return bean.supports(UsernamePasswordAuthenticationToken.class)
        ? hasAccounts && parts.contains(CheckedTokens.inside(bean))
        : hasAccounts || isShared;
  }

  private AuthenticationManager managerBesides(AuthenticationManager global) {
    AuthenticationManager bean = beans.getBeanProvider(AuthenticationManager.class).getIfUnique();
    return bean == global ? null : beans.getBean(CheckedProviders.class).bans().around(bean);
  }

  private List<String> namesOf(Class<?> type) {
    return List.of(beans.getBeanNamesForType(type));
  }

  private List<AuthenticationProvider> ofUsers(PasswordLogins logins, OwnUsersFirst accounts) {
    var dao = new DaoAuthenticationProvider(beans.getBean(UserDetailsService.class));
    beans.getBeanProvider(PasswordEncoder.class).ifUnique(dao::setPasswordEncoder);
    beans
        .getBeanProvider(UserDetailsPasswordService.class)
        .ifUnique(dao::setUserDetailsPasswordService);
    beans
        .getBeanProvider(CompromisedPasswordChecker.class)
        .ifUnique(dao::setCompromisedPasswordChecker);
    if (beans.getBean(CheckedProviders.class).checked(dao) instanceof CheckedDaoProvider table) {
      accounts.checks().setGlobalTable(table);
      return List.of(new OwnUsersFirst(logins, accounts.checks(), List.of(table)));
    }
    // With a second service bean in the place of the accounts, Spring would give this to no chain.
    dao.setPostAuthenticationChecks(
        user -> {
          if (beans.getBean(CheckedProviders.class).shared().placesAccounts()) {
            accounts.checks().logOnce("users in memory log in only where you add their bean");
            throw logins.refusal();
          }
          new AccountStatusUserDetailsChecker().check(user);
        });
    return List.of(dao, accounts);
  }
}
