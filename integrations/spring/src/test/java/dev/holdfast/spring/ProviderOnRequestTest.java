package dev.holdfast.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.holdfast.HoldfastException;
import jakarta.servlet.Filter;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.aop.target.HotSwappableTargetSource;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.annotation.Qualifier;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Lazy;
import org.springframework.security.authentication.AuthenticationManager;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.BadCredentialsException;
import org.springframework.security.authentication.DisabledException;
import org.springframework.security.authentication.ProviderManager;
import org.springframework.security.authentication.ProviderNotFoundException;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.authentication.dao.DaoAuthenticationProvider;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.userdetails.User;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.provisioning.InMemoryUserDetailsManager;
import org.springframework.security.web.authentication.AuthenticationFilter;
import org.springframework.security.web.authentication.preauth.PreAuthenticatedAuthenticationProvider;
import org.springframework.security.web.authentication.preauth.PreAuthenticatedAuthenticationToken;

/** The starter's provider reaches an application's own managers only if it asks for that. */
class ProviderOnRequestTest extends WithNode {
  private static final String NAME = "holdfastAuthenticationProvider";
  private static final UserDetailsService DISABLED_ADA =
      new InMemoryUserDetailsManager(
              User.withUsername("ada@example.com").password(BCRYPT).disabled(true).build())
          ::loadUserByUsername;

  record Controller(
      List<AuthenticationProvider> list,
      ObjectProvider<AuthenticationProvider> lazy,
      @Qualifier(NAME) AuthenticationProvider holdfast) {}

  record Veto(AuthenticationProvider inner) implements AuthenticationProvider {
    @Override
    public boolean supports(Class<?> request) {
      return inner.supports(request);
    }

    @Override
    public Authentication authenticate(Authentication request) {
      if (request.getName().startsWith("bob")) {
        throw new BadCredentialsException("vetoed");
      }
      return inner.authenticate(request);
    }
  }

  static class OwnManager {
    @Bean
    ProviderManager manager(AuthenticationProvider provider) {
      return new ProviderManager(provider);
    }
  }

  @Test
  void aProviderOfAnotherTokenStaysAlone() {
    var own =
        new DaoAuthenticationProvider(DISABLED_ADA) {
          @Override
          public boolean supports(Class<?> request) {
            return super.supports(request) && request != UsernamePasswordAuthenticationToken.class;
          }
        };
    application()
        .withBean(AuthenticationProvider.class, () -> own)
        .run(context -> assertEquals(List.of(own), all(context)));
  }

  @Test
  void aWrapperWorksAndItsVetoStands() {
    person("bob", BCRYPT);
    application()
        .withBean(Veto.class)
        .run(
            context -> {
              var manager = new ProviderManager(all(context));
              assertEquals("ada", nameAfter(manager, "ada"));
              assertThrows(BadCredentialsException.class, () -> nameAfter(manager, "bob"));
            });
  }

  @Test
  void aWrapperIsNoWayAroundAService() {
    application()
        .withBean(Veto.class)
        .withBean(UserDetailsService.class, () -> DISABLED_ADA)
        .run(
            context ->
                assertThatThrownBy(() -> nameAfter(new ProviderManager(all(context)), "ada"))
                    .hasMessageContaining("bypass your UserDetailsService"));
  }

  @Test
  void aProxyAroundATableFailsTheStart() {
    Object proxy = new ProxyFactory(new DaoAuthenticationProvider(DISABLED_ADA)).getProxy();
    application()
        .withBean(AuthenticationProvider.class, () -> (AuthenticationProvider) proxy)
        .run(context -> assertThat(context).getFailure().hasMessageContaining("AOP proxy"));
  }

  @Test
  void aFilterWhoseManagerCannotBeCheckedFailsTheStart() {
    AuthenticationManager own = request -> request;
    Filter login = (request, response, chain) -> own.authenticate(null);
    application()
        .withBean(Filter.class, () -> login)
        .run(context -> assertThat(context).getFailure().hasMessageContaining("would miss bans"));
  }

  @Test
  void aProviderThatIsNoBeanKeepsItsOwnKindOfToken() {
    var token = new UsernamePasswordAuthenticationToken("ada@example.com", PASSWORD) {};
    var own =
        new DaoAuthenticationProvider(new InMemoryUserDetailsManager()) {
          @Override
          public boolean supports(Class<?> request) {
            return request == token.getClass();
          }
        };
    application()
        .run(
            context -> {
              var manager = new ProviderManager(own, named(context));
              context.getAutowireCapableBeanFactory().initializeBean(manager, "chain");
              assertThrows(BadCredentialsException.class, () -> manager.authenticate(token));
            });
  }

  record Needed(AuthenticationProvider provider) {}

  static class Needing extends DaoAuthenticationProvider {
    Needing(Needed needed) {
      super(DISABLED_ADA);
    }
  }

  @Test
  void aCycleOfBeansDoesNotGetTheStartersProviderInstead() {
    application()
        .withBean(Needing.class)
        .withBean(Needed.class)
        .run(context -> assertThat(context).getFailure().hasMessageContaining("in creation"));
  }

  @Test
  void aServiceBeanEmptiesTheList() {
    application()
        .withBean(UserDetailsService.class, () -> DISABLED_ADA)
        .run(context -> assertThat(all(context)).isEmpty());
  }

  @Test
  void aManagerBeanStillGetsTheOnlyProvider() {
    application()
        .withUserConfiguration(OwnManager.class)
        .run(
            context -> {
              assertThat(all(context)).isEmpty();
              assertEquals("ada", nameAfter(context.getBean(ProviderManager.class), "ada"));
            });
  }

  @Test
  void otherAccountsAreNotThoseThatATableRefuses() {
    person("bob", BCRYPT);
    holdfast.accounts().update("ada", draft -> draft.username("countess"));
    var alias = UsernamePasswordAuthenticationToken.unauthenticated("countess", PASSWORD);
    application()
        .withPropertyValues("holdfast.security.other-accounts=true")
        .withBean(AuthenticationProvider.class, () -> new DaoAuthenticationProvider(DISABLED_ADA))
        .run(
            context -> {
              assertThat(all(context)).hasSize(1);
              var manager = new ProviderManager(all(context).get(0), named(context));
              assertThrows(DisabledException.class, () -> manager.authenticate(alias));
              assertEquals("bob", nameAfter(manager, "bob"));
            });
  }

  @Test
  void otherAccountsAreNotThoseThatALaterProviderHasDisabled() {
    person("bob", BCRYPT);
    var parent = new ProviderManager(new DaoAuthenticationProvider(DISABLED_ADA) {});
    application()
        .withPropertyValues("holdfast.security.other-accounts=true")
        .run(
            context -> {
              var manager = new ProviderManager(List.of(named(context)), parent);
              // HttpSecurity does this with the manager of a chain.
              context.getAutowireCapableBeanFactory().initializeBean(manager, "chain");
              assertThrows(DisabledException.class, () -> nameAfter(manager, "ada"));
              assertEquals("bob", nameAfter(manager, "bob"));
            });
  }

  @ParameterizedTest
  @ValueSource(booleans = {true, false})
  void aHandMadeManagerRespectsProviderBeansInAnyOrder(boolean isSubclass) {
    UserDetailsService nobody = new InMemoryUserDetailsManager()::loadUserByUsername;
    var bean =
        isSubclass
            ? new DaoAuthenticationProvider(nobody) {}
            : new DaoAuthenticationProvider(nobody);
    application()
        .withBean(AuthenticationProvider.class, () -> bean)
        .run(
            context -> {
              var own = all(context).get(0);
              var starter = named(context);
              var advised = (AuthenticationProvider) new ProxyFactory(starter).getProxy();
              for (var order :
                  List.of(List.of(own, starter), List.of(starter, own), List.of(own, advised))) {
                var manager = new ProviderManager(order);
                assertThrows(BadCredentialsException.class, () -> nameAfter(manager, "ada"));
              }
              assertEquals("ada", starter.authenticate(request("ada", PASSWORD)).getName());
            });
  }

  static class WrappingManager {
    @Bean
    AuthenticationManager manager(@Lazy @Qualifier(NAME) AuthenticationProvider provider) {
      return request -> new ProviderManager(provider).authenticate(request);
    }
  }

  @Test
  void anOwnManagerMayAskForAccountsButNoOtherGetsPastIt() {
    application()
        .withUserConfiguration(WrappingManager.class)
        .run(
            context -> {
              var own = context.getBean(AuthenticationManager.class);
              assertEquals("ada", own.authenticate(request("ada", PASSWORD)).getName());
              var other = new ProviderManager(named(context));
              assertThrows(ProviderNotFoundException.class, () -> nameAfter(other, "ada"));
            });
  }

  record Blocking(String id, ApplicationContext beans) implements AuthenticationManager {
    @Override
    public Authentication authenticate(Authentication request) {
      Authentication login = new ProviderManager(named(beans)).authenticate(request);
      if (login.getName().equals(id)) {
        throw new DisabledException("blocked");
      }
      return login;
    }
  }

  @Test
  void aWrapperBlocksByAccountAndItsTwinIsNoWayAround() {
    holdfast.accounts().update("ada", draft -> draft.username("countess"));
    var alias = UsernamePasswordAuthenticationToken.unauthenticated("countess", PASSWORD);
    application()
        .run(
            context -> {
              var strict = new Blocking("ada", context);
              context.getAutowireCapableBeanFactory().initializeBean(strict, "strict");
              assertThrows(DisabledException.class, () -> strict.authenticate(alias));
              var twin = new Blocking("bob", context);
              context.getAutowireCapableBeanFactory().initializeBean(twin, "twin");
              assertThrows(ProviderNotFoundException.class, () -> twin.authenticate(alias));
            });
  }

  @Test
  void aWrapperIsNoWayAroundASubclassOfUsersInMemory() {
    application()
        .withBean(Veto.class)
        .withBean(UserDetailsService.class, () -> new InMemoryUserDetailsManager() {})
        .run(
            context ->
                assertThatThrownBy(() -> nameAfter(new ProviderManager(all(context)), "ada"))
                    .hasMessageContaining("bypass your UserDetailsService"));
  }

  @Test
  void twoWrappersOfEachOtherDoNotGetTheStartersProviderInstead() {
    application()
        .withBean("first", Veto.class)
        .withBean("second", Veto.class)
        .run(context -> assertThat(context).getFailure().hasMessageContaining("in creation"));
  }

  @Test
  void aUserInThePropertiesFailsTheStart() {
    application()
        .withPropertyValues("spring.security.user.name=ops")
        .run(context -> assertThat(context).getFailure().hasMessageContaining("security.user"));
  }

  @Test
  void aBanReachesALambdaThatIsCalledDirectly() {
    application()
        .withBean(AuthenticationManager.class, () -> request -> request)
        .run(
            context -> {
              var manager = context.getBean(AuthenticationManager.class);
              assertEquals("ada@example.com", manager.authenticate(request("ada", "")).getName());
              holdfast.accounts().restrict("ada", "fraud");
              assertThrows(DisabledException.class, () -> manager.authenticate(request("ada", "")));
            });
  }

  @Test
  void aBanReachesAnOwnManagerInSpringsGeneralFilter() {
    var filter = new AuthenticationFilter((AuthenticationManager) login -> login, call -> null);
    holdfast.accounts().restrict("ada", "fraud");
    application()
        .withBean(AuthenticationFilter.class, () -> filter)
        .run(
            context -> {
              var manager = filter.getAuthenticationManagerResolver().resolve(null);
              assertThrows(DisabledException.class, () -> manager.authenticate(request("ada", "")));
            });
  }

  @Test
  void aBanReachesAnyProvider() {
    var dao = new DaoAuthenticationProvider(name -> new User(name, BCRYPT, List.of()));
    application()
        .withBean(ProviderManager.class, () -> new ProviderManager(new Veto(dao)))
        .run(
            context -> {
              var manager = context.getBean(ProviderManager.class);
              assertEquals("ada@example.com", nameAfter(manager, "ada"));
              holdfast.accounts().restrict("ada", "fraud");
              assertThrows(DisabledException.class, () -> nameAfter(manager, "ada"));
              assertEquals("staff@example.com", nameAfter(manager, "staff"));
            });
  }

  @ParameterizedTest
  @ValueSource(booleans = {true, false})
  void aBanReachesAPreAuthenticatedLoginAndAnOwnManager(boolean isOwn) {
    var trusting = new PreAuthenticatedAuthenticationProvider();
    trusting.setPreAuthenticatedUserDetailsService(one -> new User(one.getName(), "", List.of()));
    var manager =
        new ProviderManager(
            isOwn ? new ArrayList<>() : new ArrayList<>(List.of(trusting)), trusting::authenticate);
    var request = new PreAuthenticatedAuthenticationToken("ada@example.com", "");
    application()
        .withBean(ProviderManager.class, () -> manager)
        .run(
            context -> {
              assertEquals("ada@example.com", manager.authenticate(request).getName());
              holdfast.accounts().restrict("ada", "fraud");
              assertThrows(DisabledException.class, () -> manager.authenticate(request));
            });
  }

  @Test
  void onlyUsersInMemoryPassAWrapperWhileTheClusterIsAway() throws Exception {
    var users = new InMemoryUserDetailsManager(new User("root@example.com", BCRYPT, List.of()));
    var dao = new DaoAuthenticationProvider(name -> new User(name, BCRYPT, List.of()));
    users.createUser(new User("root", BCRYPT, List.of()));
    var root = UsernamePasswordAuthenticationToken.unauthenticated("root", PASSWORD);
    try (var silent = new ServerSocket(0, 50, InetAddress.getByName("127.0.0.1"))) {
      application()
          .withPropertyValues(
              "holdfast.endpoints=127.0.0.1:" + silent.getLocalPort(), "holdfast.timeout=200ms")
          .withBean(UserDetailsService.class, () -> users)
          .withBean(ProviderManager.class, () -> new ProviderManager(new Veto(dao)))
          .run(
              context -> {
                var manager = context.getBean(ProviderManager.class);
                assertEquals("root", manager.authenticate(root).getName());
                assertEquals("root@example.com", nameAfter(manager, "root"));
                assertThrows(HoldfastException.class, () -> nameAfter(manager, "ada"));
              });
    }
  }

  @Test
  void theRefusalBehindASwappableProxyStands() {
    var nobody = new Veto(new DaoAuthenticationProvider(new InMemoryUserDetailsManager()));
    var own =
        ProxyFactory.getProxy(AuthenticationProvider.class, new HotSwappableTargetSource(nobody));
    application()
        .run(
            context -> {
              var manager = new ProviderManager(own, named(context));
              context.getAutowireCapableBeanFactory().initializeBean(manager, "chain");
              assertThrows(BadCredentialsException.class, () -> nameAfter(manager, "ada"));
            });
  }

  private static String nameAfter(ProviderManager manager, String id) {
    return manager.authenticate(request(id, PASSWORD)).getName();
  }

  private static AuthenticationProvider named(ApplicationContext beans) {
    return beans.getBean(Controller.class).holdfast();
  }

  /** Every way to list the provider beans must give the same. */
  private static List<AuthenticationProvider> all(ApplicationContext beans) {
    var all = beans.getBean(Controller.class).list();
    assertEquals(all, beans.getBean(Controller.class).lazy().stream().toList());
    assertEquals(all, beans.getBeanProvider(AuthenticationProvider.class).stream().toList());
    assertEquals(all, List.copyOf(beans.getBeansOfType(AuthenticationProvider.class).values()));
    return all;
  }

  private ApplicationContextRunner application() {
    return new ApplicationContextRunner()
        .withConfiguration(
            AutoConfigurations.of(
                HoldfastAutoConfiguration.class, HoldfastSecurityAutoConfiguration.class))
        .withBean(Controller.class)
        .withPropertyValues(
            "holdfast.endpoints=" + node.endpoint(),
            "holdfast.realm=" + realm(),
            "holdfast.timeout=1m",
            "holdfast.security.failure-time=0s");
  }
}
