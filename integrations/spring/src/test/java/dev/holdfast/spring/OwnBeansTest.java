package dev.holdfast.spring;

import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.holdfast.Factor;
import dev.holdfast.LoginRecord;
import dev.holdfast.passwords.Passwords;
import io.micrometer.observation.ObservationRegistry;
import jakarta.servlet.Filter;
import jakarta.servlet.FilterChain;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.context.annotation.ImportCandidates;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.core.annotation.Order;
import org.springframework.security.authentication.AuthenticationManager;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.BadCredentialsException;
import org.springframework.security.authentication.ObservationAuthenticationManager;
import org.springframework.security.authentication.ProviderManager;
import org.springframework.security.authentication.TestingAuthenticationProvider;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.authentication.dao.DaoAuthenticationProvider;
import org.springframework.security.authentication.event.InteractiveAuthenticationSuccessEvent;
import org.springframework.security.authentication.password.CompromisedPasswordChecker;
import org.springframework.security.authentication.password.CompromisedPasswordDecision;
import org.springframework.security.config.annotation.authentication.configuration.AuthenticationConfiguration;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.authority.AuthorityUtils;
import org.springframework.security.core.userdetails.User;
import org.springframework.security.core.userdetails.UserDetails;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.core.userdetails.UsernameNotFoundException;
import org.springframework.security.crypto.bcrypt.BCryptPasswordEncoder;
import org.springframework.security.provisioning.InMemoryUserDetailsManager;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.security.web.WebAttributes;
import org.springframework.security.web.access.intercept.AuthorizationFilter;
import org.springframework.security.web.authentication.AuthenticationConverter;
import org.springframework.security.web.authentication.AuthenticationFilter;
import org.springframework.security.web.authentication.AuthenticationSuccessHandler;
import org.springframework.security.web.authentication.RequestMatcherDelegatingAuthenticationManagerResolver;
import org.springframework.security.web.authentication.UsernamePasswordAuthenticationFilter;
import org.springframework.security.web.authentication.rememberme.InMemoryTokenRepositoryImpl;

/** The starter's checks in running applications that have more than the starter's provider. */
class OwnBeansTest extends WithNode {
  private static final String IN = "in";
  private static final String WRONG = "BadCredentialsException";

  /** The ways in which Spring comes to check the hashes of a {@code UserDetailsService}. */
  enum Setup {
    BESIDE_PROVIDER_BEANS,
    IN_THE_CHAIN,
    PROVIDER_BEAN_IN_THE_CHAIN,
    MANAGER_BEAN,
    MANAGER_IN_THE_CHAIN,
    WRAPPED_MANAGER,
    ADVISED_MANAGER,
    ADVISED_MANAGER_CLASS,
    SUBCLASS_OF_USERS_IN_MEMORY,
    RESOLVED_MANAGER,
    OWN_FILTER,
    OWN_FIELD_OF_A_FILTER
  }

  interface Wiring {
    void apply(HttpSecurity http) throws Exception;
  }

  /** A form login that answers with the outcome, and keeps a failure in the session. */
  @EnableAutoConfiguration
  static class Shop {
    @Bean
    SecurityFilterChain chain(HttpSecurity http, Wiring wiring) throws Exception {
      wiring.apply(http);
      return http.csrf(csrf -> csrf.disable())
          .formLogin(
              form ->
                  form.successHandler((request, response, login) -> response.getWriter().print(IN))
                      .failureHandler(
                          (request, response, why) -> {
                            request
                                .getSession()
                                .setAttribute(WebAttributes.AUTHENTICATION_EXCEPTION, why);
                            response.getWriter().print(why.getClass().getSimpleName());
                          }))
          .build();
    }

    @Bean
    CompromisedPasswordChecker checker() {
      return password -> new CompromisedPasswordDecision(password.equals("leaked"));
    }
  }

  /** A second chain, with its login at {@code /ops}. */
  static class Office {
    private final Wiring wiring;

    Office(Wiring wiring) {
      this.wiring = wiring;
    }

    @Bean
    @Order(0)
    SecurityFilterChain office(HttpSecurity http) throws Exception {
      http.securityMatcher("/ops").formLogin(form -> form.loginProcessingUrl("/ops"));
      return new Shop().chain(http, wiring);
    }
  }

  private final HttpClient http = HttpClient.newHttpClient();
  private ConfigurableApplicationContext application;
  private String rememberMe;
  private String loginPath = "/login";
  private boolean ownPasswords;
  private boolean otherAccounts;
  private Boolean shareUsers;
  private volatile Authentication latest;

  @BeforeEach
  void signUp() {
    person("app", BCRYPT);
    holdfast.credentials().add("app", new Factor.Totp(new byte[20]));
    person("careless", "{bcrypt}" + new BCryptPasswordEncoder(4).encode("leaked"));
  }

  @AfterEach
  void stop() {
    application.close();
  }

  @ParameterizedTest
  @EnumSource
  void noUserDetailsServiceIsAWayAroundTheChecks(Setup setup) throws Exception {
    ownPasswords = true;
    command("realm update --login-failures-max 2 --login-lockout 1h");
    UserDetailsService users = this::details;
    var dao = new DaoAuthenticationProvider(users);
    switch (setup) {
      case BESIDE_PROVIDER_BEANS ->
          start(
              chain -> {},
              users,
              new TestingAuthenticationProvider(),
              new TestingAuthenticationProvider() {});
      case IN_THE_CHAIN -> start(chain -> chain.userDetailsService(users));
      case PROVIDER_BEAN_IN_THE_CHAIN -> start(chain -> chain.authenticationProvider(dao), dao);
      case MANAGER_BEAN -> {
        shareUsers = true;
        start(chain -> {}, new ProviderManager(dao), new TestingAuthenticationProvider());
      }
      case WRAPPED_MANAGER -> {
        var wrapped =
            new ObservationAuthenticationManager(
                ObservationRegistry.NOOP, new ProviderManager(dao));
        start(chain -> chain.authenticationManager(wrapped));
      }
      case ADVISED_MANAGER, ADVISED_MANAGER_CLASS -> {
        var proxies = new ProxyFactory(new ProviderManager(dao));
        proxies.setProxyTargetClass(setup == Setup.ADVISED_MANAGER_CLASS);
        start(chain -> chain.authenticationManager((AuthenticationManager) proxies.getProxy()));
      }
      case SUBCLASS_OF_USERS_IN_MEMORY ->
          start(
              chain -> {},
              new InMemoryUserDetailsManager() {
                @Override
                public UserDetails loadUserByUsername(String name) {
                  return details(name);
                }

                @Override
                public UserDetails updatePassword(UserDetails user, String hash) {
                  return user;
                }
              });
      case RESOLVED_MANAGER -> {
        var resolver =
            RequestMatcherDelegatingAuthenticationManagerResolver.builder()
                .add(request -> true, new ProviderManager(dao))
                .build();
        AuthenticationConverter form =
            request ->
                UsernamePasswordAuthenticationToken.unauthenticated(
                    request.getParameter("username"), request.getParameter("password"));
        var filter = new AuthenticationFilter(resolver, form);
        filter.setSuccessHandler(
            new AuthenticationSuccessHandler() {
              @Override
              public void onAuthenticationSuccess(
                  HttpServletRequest request,
                  HttpServletResponse response,
                  FilterChain rest,
                  Authentication login)
                  throws IOException {
                onAuthenticationSuccess(request, response, login);
              }

              @Override
              public void onAuthenticationSuccess(
                  HttpServletRequest request, HttpServletResponse response, Authentication login)
                  throws IOException {
                response.getWriter().print(IN);
              }
            });
        filter.setFailureHandler(
            (request, response, why) -> response.getWriter().print(why.getClass().getSimpleName()));
        start(chain -> chain.addFilterBefore(filter, UsernamePasswordAuthenticationFilter.class));
      }
      case OWN_FILTER, OWN_FIELD_OF_A_FILTER -> {
        var filter =
            setup == Setup.OWN_FILTER
                ? new UsernamePasswordAuthenticationFilter(new ProviderManager(dao))
                : new UsernamePasswordAuthenticationFilter() {
                  private final AuthenticationManager own = new ProviderManager(dao);

                  @Override
                  protected AuthenticationManager getAuthenticationManager() {
                    return own;
                  }
                };
        filter.setAuthenticationSuccessHandler(
            (request, response, login) -> response.getWriter().print(IN));
        filter.setAuthenticationFailureHandler(
            (request, response, why) -> response.getWriter().print(why.getClass().getSimpleName()));
        start(chain -> chain.addFilterBefore(filter, UsernamePasswordAuthenticationFilter.class));
      }
      case MANAGER_IN_THE_CHAIN -> {
        AuthenticationManager parent = new ProviderManager(dao);
        var first = List.<AuthenticationProvider>of(new TestingAuthenticationProvider());
        start(chain -> chain.authenticationManager(new ProviderManager(first, parent)));
      }
    }
    assertEquals(WRONG, post("app@example.com", PASSWORD));
    assertEquals(WRONG, post("APP@example.com", PASSWORD));
    assertEquals("CompromisedPasswordException", post("careless@example.com", "leaked"));
    // Each wrong password counts once, however many providers see it.
    for (int round = 0; round < 2; round++) {
      assertEquals(IN, post("ada@example.com", PASSWORD));
      assertEquals(WRONG, post("ada@example.com", "wrong"));
    }
    assertEquals(WRONG, post("ada@example.com", "wrong"));
    assertEquals(WRONG, post("ada@example.com", PASSWORD));
    // A customer has taken the name of a user of another store. That user's own account counts.
    holdfast.accounts().create("staff", draft -> {});
    holdfast.accounts().create("namesake", draft -> draft.username("staff"));
    holdfast.credentials().setPassword("namesake", BCRYPT);
    assertEquals(IN, post("staff", "own"));
  }

  @Test
  void aLeakedPasswordIsRefusedOnlyOnceItIsKnownToBeRight() throws Exception {
    start(chain -> {});
    assertEquals("CompromisedPasswordException", post("careless@example.com", "leaked"));
    assertEquals(WRONG, post("ada@example.com", "leaked"));
    assertEquals(IN, post("ada@example.com", PASSWORD));
  }

  @ParameterizedTest
  @ValueSource(strings = {"bean", "manager", "chain", "before the starter"})
  void anOwnProviderMayCheckTheSecondFactor(String place) throws Exception {
    otherAccounts = place.endsWith("starter");
    var own =
        new DaoAuthenticationProvider((UserDetailsService) this::details) {
          @Override
          protected void additionalAuthenticationChecks(
              UserDetails user, UsernamePasswordAuthenticationToken request) {
            String typed = request.getCredentials().toString();
            String password = typed.endsWith("/code") ? typed.replace("/code", "") : "";
            super.additionalAuthenticationChecks(
                user, UsernamePasswordAuthenticationToken.unauthenticated("", password));
          }
        };
    switch (place) {
      case "bean" -> start(chain -> {}, own, (UserDetailsService) this::details);
      case "manager" -> start(chain -> {}, new ProviderManager(own));
      case "chain" -> start(chain -> chain.authenticationProvider(own));
      default -> start(chain -> addStarter(chain.authenticationProvider(own)));
    }
    assertEquals(WRONG, post("app@example.com", PASSWORD));
    assertEquals(IN, post("app@example.com", PASSWORD + "/code"));
    assertEquals(place.endsWith("starter") ? IN : WRONG, post("ada@example.com", PASSWORD));
    holdfast.accounts().restrict("app", "fraud");
    assertEquals("DisabledException", post("app@example.com", PASSWORD + "/code"));
  }

  @Test
  void aProviderMayRefuseWithNull() throws Exception {
    var own =
        new DaoAuthenticationProvider((UserDetailsService) this::details) {
          @Override
          public Authentication authenticate(Authentication request) {
            return null;
          }
        };
    start(chain -> chain.authenticationProvider(own));
    assertEquals("ProviderNotFoundException", post("ada@example.com", PASSWORD));
  }

  @Test
  void aChainForOperatorsAdmitsNoAccountIfCustomersHaveAnotherManager() throws Exception {
    var customers = new DaoAuthenticationProvider((UserDetailsService) this::details);
    var operators = new InMemoryUserDetailsManager(user("root", "{noop}own"));
    start(chain -> {}, operators, new ProviderManager(customers));
    assertEquals(IN, post("root", "own"));
    assertEquals(WRONG, post("ada@example.com", PASSWORD));
  }

  @ParameterizedTest
  @CsvSource({
    "operators, nothing, root, root",
    "operators, accounts, root, ada",
    "operators+accounts, accounts, root+ada, ada",
    "operators, operators, root, root",
    "nothing, nothing, root, root",
    "nothing, accounts, nobody, ada"
  })
  void chainsKeepOperatorsAndAccountsApart(
      String office, String shop, String inOffice, String inShop) throws Exception {
    var operators = new InMemoryUserDetailsManager(user("root", "{noop}own"));
    start(giving(shop, operators), operators, new Office(giving(office, operators)));
    for (var chain : Map.of("/ops", inOffice, "/login", inShop).entrySet()) {
      loginPath = chain.getKey();
      String admitted = chain.getValue();
      assertEquals(admitted.contains("root") ? IN : WRONG, post("root", "own"));
      assertEquals(admitted.contains("ada") ? IN : WRONG, post("ada@example.com", PASSWORD));
    }
  }

  @ParameterizedTest
  @ValueSource(booleans = {true, false})
  void accountsInAPrivateManagerStayOutOfTheOperatorsChain(boolean isBean) throws Exception {
    var operators = new InMemoryUserDetailsManager(user("root", "{noop}own"));
    start(giving("operators", operators), isBean ? new Object[] {operators} : new Object[0]);
    assertEquals(IN, post("root", "own"));
    assertEquals(WRONG, post("ada@example.com", PASSWORD));
    var starter = application.getBean(ProviderOnRequest.NAME, AuthenticationProvider.class);
    var customers = new ProviderManager(starter);
    assertEquals("ada", customers.authenticate(request("ada", PASSWORD)).getName());
  }

  @Test
  void aManagerBeanForOperatorsOpensNoChainToAccounts() throws Exception {
    var operators = new InMemoryUserDetailsManager(user("root", "{noop}own"));
    start(chain -> {}, operators, new ProviderManager(new DaoAuthenticationProvider(operators)));
    assertEquals(IN, post("root", "own"));
    assertEquals(WRONG, post("ada@example.com", PASSWORD));
  }

  @Test
  void aBanEndsTheSessionOfAUserWithAnOperatorsName() throws Exception {
    String ada = "ada@example.com";
    var office = new Office(giving("operators", new InMemoryUserDetailsManager(user(ada, "!"))));
    start(chain -> {}, table(user(ada, BCRYPT)), office);
    assertEquals(IN, post(ada, PASSWORD));
    assertEquals(1, sessions().findByPrincipalName(ada).size());
    holdfast.accounts().restrict("ada", "fraud");
    assertEquals(0, sessions().findByPrincipalName(ada).size());
  }

  @ParameterizedTest
  @ValueSource(booleans = {true, false})
  void theChainForAccountsInheritsNoBeanOfTheStaff(boolean isManager) throws Exception {
    otherAccounts = true;
    assertThatThrownBy(() -> start(OwnBeansTest::addStarter, staffBeans(isManager)))
        .hasStackTraceContaining("holdfast.security.share-users");
    shareUsers = false;
    start(OwnBeansTest::addStarter, staffBeans(isManager));
    assertEquals(WRONG, post("root", "own"));
    assertEquals(IN, post("ada@example.com", PASSWORD));
    loginPath = "/ops";
    assertEquals(IN, post("root", "own"));
    assertEquals(WRONG, post("ada@example.com", PASSWORD));
  }

  @Test
  void aManagerOfTheStaffDoesNotDisplaceTheProviderBean() throws Exception {
    shareUsers = true;
    var staff = new DaoAuthenticationProvider(table(user("root", "{noop}own")));
    var customers = new DaoAuthenticationProvider(table(user("ada@example.com", BCRYPT)));
    start(chain -> {}, customers, new ProviderManager(staff));
    assertEquals(WRONG, post("root", "own"));
    assertEquals(IN, post("ada@example.com", PASSWORD));
  }

  @Test
  void oneTimeTokensGetNoUsersThatTheirChainLacks() {
    shareUsers = true;
    var operators = table(user("root", "{noop}own"));
    Wiring tokens =
        chain ->
            addStarter(
                chain.oneTimeTokenLogin(
                    once -> once.tokenGenerationSuccessHandler((request, response, token) -> {})));
    assertThatThrownBy(() -> start(tokens, operators)).hasStackTraceContaining("one-time tokens");
    start(chain -> tokens.apply(chain.userDetailsService(operators)), operators);
  }

  @Test
  void noOwnUserIsRememberedAsItsNamesake() throws Exception {
    var staff = table(User.withUsername("sam").password("{noop}other").roles("ADMIN").build());
    var customers = new DaoAuthenticationProvider(table(user("sam", "{noop}own")));
    start(chain -> chain.rememberMe(me -> me.alwaysRemember(true)), customers, staff);
    assertEquals(IN, post("sam", "own"));
    assertEquals(null, rememberMe);
  }

  @Test
  void noAccountIsRememberedAsAnOperator() throws Exception {
    person("bob", BCRYPT);
    var ada = User.withUsername("ada").password("{noop}own").roles("ADMIN").build();
    start(
        chain -> addStarter(chain.rememberMe(me -> me.alwaysRemember(true))),
        new InMemoryUserDetailsManager(ada));
    assertEquals(IN, post("ada@example.com", PASSWORD));
    assertEquals(IN, post("bob@example.com", PASSWORD));
    assertEquals(null, rememberMe);
  }

  private static Object[] staffBeans(boolean isManager) {
    var staff = table(user("root", "{noop}own"));
    var manager = new ProviderManager(new DaoAuthenticationProvider(staff));
    Wiring wiring =
        isManager ? chain -> chain.authenticationManager(manager) : giving("operators", staff);
    return new Object[] {isManager ? manager : staff, new Office(wiring)};
  }

  private static Wiring giving(String kinds, UserDetailsService operators) {
    return chain -> {
      if (kinds.contains("operators")) {
        chain.userDetailsService(operators);
      }
      if (kinds.contains("accounts")) {
        addStarter(chain);
      }
    };
  }

  @Test
  void theFirstTableOfIdsGivesItsMappedAuthorities() throws Exception {
    var ada = User.withUsername("ada").password("");
    var first = new DaoAuthenticationProvider(table(ada.roles("ADMIN").build()));
    first.setAuthoritiesMapper(all -> AuthorityUtils.createAuthorityList("ROLE_PENDING"));
    start(chain -> chain.authenticationProvider(first), table(ada.roles("OTHER").build()));
    assertEquals(IN, post("ada@example.com", PASSWORD));
    assertEquals("[ROLE_PENDING]", latest.getAuthorities().toString());
    assertEquals("[ROLE_ADMIN]", ((User) latest.getPrincipal()).getAuthorities().toString());
  }

  @Test
  void aTableBehindAWrapperGetsOnlyTheTypedName() throws Exception {
    holdfast.accounts().update("ada", draft -> draft.username("countess"));
    start(
        chain -> {
          var beans = chain.getSharedObject(ApplicationContext.class);
          var global = beans.getBean(AuthenticationConfiguration.class).getAuthenticationManager();
          chain.authenticationManager(global::authenticate);
        },
        table(user("ada@example.com", BCRYPT)));
    assertEquals(IN, post("ada@example.com", PASSWORD));
    assertEquals(WRONG, post("countess", PASSWORD));
  }

  @Test
  void aManagerThatIsNoBeanCountsAsAnOwnCheck() throws Exception {
    AuthenticationManager own =
        request -> {
          throw new BadCredentialsException("the code is missing");
        };
    var customers = new UsernamePasswordAuthenticationFilter(own);
    customers.setFilterProcessesUrl("/customers");
    var operators = new InMemoryUserDetailsManager(user("root", "{noop}own"));
    start(
        chain -> {
          chain.addFilterBefore(customers, UsernamePasswordAuthenticationFilter.class);
          giving("operators+accounts", operators).apply(chain);
        },
        operators);
    assertEquals(IN, post("root", "own"));
    assertEquals(WRONG, post("ada@example.com", PASSWORD));
  }

  @ParameterizedTest
  @ValueSource(booleans = {true, false})
  void aManagerOfAllProviderBeansAdmitsOnlyOwnUsers(boolean isSubclass) throws Exception {
    UserDetailsService staff =
        new InMemoryUserDetailsManager(user("staff", "{noop}own"))::loadUserByUsername;
    start(
        chain ->
            chain.authenticationManager(ofAll(chain.getSharedObject(ApplicationContext.class))),
        isSubclass
            ? new DaoAuthenticationProvider(staff) {}
            : new DaoAuthenticationProvider(staff));
    assertEquals(IN, post("staff", "own"));
    assertEquals(WRONG, post("ada@example.com", PASSWORD));
    // The starter never sees this manager.
    assertThrows(
        BadCredentialsException.class,
        () -> ofAll(application).authenticate(request("ada", PASSWORD)));
  }

  @Test
  void twoServicesLetNoAccountPass() throws Exception {
    start(chain -> {}, new InMemoryUserDetailsManager(), (UserDetailsService) this::details);
    assertEquals(WRONG, post("ada@example.com", PASSWORD));
  }

  @Test
  void aPrincipalWithAnotherNameIsCheckedToo() throws Exception {
    UserDetailsService users = typed -> user("customer-7", details(typed).getPassword());
    start(chain -> chain.userDetailsService(users));
    assertEquals(WRONG, post("app@example.com", PASSWORD));
  }

  @Test
  void usersInMemoryAreNoAccounts() throws Exception {
    var users = new InMemoryUserDetailsManager(user("ada", "{noop}own"), user("root", BCRYPT));
    start(giving("operators+accounts", users), users);
    assertEquals(IN, post("ada", "own"));
    assertEquals(IN, post("ada@example.com", PASSWORD));
    holdfast.accounts().create("namesake", draft -> draft.username("root"));
    holdfast.accounts().delete("namesake");
    assertEquals(IN, post("root", PASSWORD));
    assertEquals(1, sessions().findByPrincipalName("root").size());
  }

  @Test
  void aUserWithAnotherHashNeedsThatAndItsAccount() throws Exception {
    String copy = "{noop}" + PASSWORD;
    UserDetailsService users = name -> user(name, name.equals("boss") ? "{noop}own" : copy);
    var manager = new ProviderManager(new DaoAuthenticationProvider(users));
    start(chain -> chain.authenticationManager(manager));
    person("boss", BCRYPT);
    assertEquals(WRONG, post("boss", PASSWORD));
    assertEquals(WRONG, post("app@example.com", PASSWORD));
    assertEquals(IN, post("stranger", PASSWORD));
    assertEquals(IN, post("ada@example.com", PASSWORD));
    holdfast.credentials().setPassword("ada", Passwords.hash("newer"));
    assertEquals(WRONG, post("ada@example.com", PASSWORD));
    command("account purge ada --reason asked");
    assertEquals(WRONG, post("ada@example.com", PASSWORD));
    assertEquals(WRONG, post("ada", PASSWORD));
  }

  @ParameterizedTest
  @ValueSource(booleans = {true, false})
  void aRememberedCookieEndsLikeASession(boolean isPersistent) throws Throwable {
    UserDetailsService users = name -> user(name, BCRYPT);
    ownPasswords = true;
    var tokens = isPersistent ? new InMemoryTokenRepositoryImpl() : null;
    Filter page =
        (request, response, rest) -> {
          if (request.getParameter("overtaken") != null) {
            sessions().logOutEverywhere("ada");
          }
          response.getWriter().print(((HttpServletRequest) request).getRemoteUser());
        };
    start(
        chain ->
            chain
                .userDetailsService(users)
                .addFilterAfter(page, AuthorizationFilter.class)
                .rememberMe(
                    me ->
                        me.userDetailsService(users).tokenRepository(tokens).alwaysRemember(true)));
    String ada = "ada@example.com";
    holdfast.accounts().create("bob", draft -> {});
    command("account merge ada bob");
    List<Executable> ends =
        List.of(
            () -> command("account unmerge bob"),
            () -> sessions().logOutEverywhere("ada"),
            () -> assertEquals(ada, remembered("/?overtaken")),
            () -> holdfast.credentials().setPassword("ada", Passwords.hash("newer")));
    for (Executable end : ends) {
      assertEquals(IN, post(ada, PASSWORD));
      assertEquals(List.of(ada, ada), List.of(remembered("/"), remembered("/")));
      assertEquals(3, sessions().findByPrincipalName(ada).size());
      assertEquals(0, sessions().findByPrincipalName("ada").size());
      end.execute();
      String revoked = rememberMe;
      assertEquals("null", remembered("/"));
      rememberMe = revoked;
      assertEquals("null", remembered("/"));
    }
    if (isPersistent) {
      // Spring still detects a theft, and ends the thief's cookie.
      assertEquals(IN, post("guest", PASSWORD));
      var owner = to("/").header("Cookie", rememberMe).build();
      assertEquals("guest", remembered("/"));
      http.send(owner, HttpResponse.BodyHandlers.discarding());
      assertEquals("null", remembered("/"));
    }
    assertEquals(IN, post("bob", PASSWORD));
    assertEquals("bob", remembered("/"));
    holdfast.credentials().setPassword("bob", BCRYPT);
    assertEquals("null", remembered("/"));
    revokePassword("app");
    assertEquals(WRONG, post("app@example.com", PASSWORD));
  }

  @ParameterizedTest
  @ValueSource(strings = {"bean", "chain", "behind the starter"})
  void aTableDecidesOnItsUsersUnderEveryName(String place) throws Exception {
    shareUsers = true;
    otherAccounts = place.endsWith("starter");
    Map<String, User.UserBuilder> table = new ConcurrentHashMap<>();
    UserDetailsService users =
        name ->
            Optional.ofNullable(table.get(name))
                .orElseThrow(() -> new UsernameNotFoundException(name))
                .build();
    switch (place) {
      case "bean" -> start(chain -> chain.rememberMe(me -> me.alwaysRemember(true)), users);
      case "chain" -> start(chain -> chain.userDetailsService(users));
      default -> start(OwnBeansTest::addStarter, users);
    }
    String address = "ada@example.com";
    assertEquals(place.endsWith("starter") ? IN : WRONG, post(address, PASSWORD));
    var ada = User.withUsername(address).roles("ADMIN");
    table.put(address, ada);
    table.put("staff", User.withUsername("staff").password("{noop}own"));
    holdfast.accounts().update("ada", draft -> draft.username("countess"));
    assertEquals(IN, post("staff", "own"));
    for (String typed : List.of(address, "ADA@example.com", "countess")) {
      ada.password(BCRYPT);
      assertEquals(IN, post(typed, PASSWORD));
      assertEquals(address + "[ROLE_ADMIN]", latest.getName() + latest.getAuthorities());
      ada.disabled(true);
      assertEquals("DisabledException", post(typed, PASSWORD));
      ada.disabled(false).credentialsExpired(true);
      assertEquals("CredentialsExpiredException", post(typed, PASSWORD));
      ada.credentialsExpired(false).password("{noop}newer");
      assertEquals(WRONG, post(typed, PASSWORD));
    }
    // A new password works once both stores have it.
    ada.password(BCRYPT);
    application.getBean(PasswordLogins.class).change("ada", PASSWORD, "newer");
    assertEquals(WRONG, post(address, "newer"));
    ada.password("{noop}newer");
    assertEquals(IN, post(address, "newer"));
    assertEquals(address, latest.getName());
    revokePassword("ada");
    assertEquals(WRONG, post(address, "newer"));
  }

  @Test
  void aTableOfIdsCanRefuseButKeepsThePrincipal() throws Exception {
    var ada = User.withUsername("ada").password("").roles("PENDING");
    UserDetailsService users = id -> Optional.of(ada).filter(one -> id.equals("ada")).get().build();
    start(chain -> {}, users);
    assertEquals(IN, post("ada@example.com", PASSWORD));
    assertEquals(HoldfastUser.class, latest.getPrincipal().getClass());
    assertEquals("[ROLE_PENDING]", latest.getAuthorities().toString());
    for (String hash : List.of("{noop}other", "!", "{noop}" + PASSWORD)) {
      ada.password(hash);
      assertEquals(hash.endsWith(PASSWORD) ? IN : WRONG, post("ada@example.com", PASSWORD));
    }
    ada.disabled(true);
    assertEquals("DisabledException", post("ada@example.com", PASSWORD));
    String other = "{bcrypt}" + new BCryptPasswordEncoder(4).encode("other");
    ada.disabled(false).password(other);
    assertEquals(WRONG, post("ada@example.com", PASSWORD));

    // Now the table's user is a stranger, whose user name is Ada's ID.
    person("stranger", other);
    holdfast.accounts().update("stranger", draft -> draft.username("ada"));
    assertEquals(WRONG, post("ada", "other"));
    assertEquals(WRONG, post("ada@example.com", PASSWORD));
  }

  @Test
  void noOtherNameIsAWayAroundAnOwnProvider() throws Exception {
    person("bob", BCRYPT);
    holdfast.accounts().update("ada", draft -> draft.username("countess"));
    var ada = user("ada@example.com", BCRYPT);
    var own =
        new DaoAuthenticationProvider(table(User.withUserDetails(ada).disabled(true).build())) {};
    start(
        chain -> chain.authenticationProvider(own),
        table(ada, user("bob", ""), user("staff", "{noop}own")));
    assertEquals("DisabledException", post("ada@example.com", PASSWORD));
    assertEquals(WRONG, post("countess", PASSWORD));
    assertEquals(WRONG, post("bob@example.com", PASSWORD));
    assertEquals(IN, post("staff", "own"));
  }

  @Test
  void aManagerOfOnlyTheStartersProviderRespectsTheService() throws Exception {
    shareUsers = true;
    person("bob", BCRYPT);
    person("eve", BCRYPT);
    var bob = User.withUsername("bob@example.com").password(BCRYPT).disabled(true).build();
    start(
        chain -> chain.authenticationManager(new ProviderManager(starterOf(chain))),
        table(user("ada", ""), bob, user("staff", "{noop}own")));
    assertEquals(IN, post("ada@example.com", PASSWORD));
    assertEquals("DisabledException", post("bob@example.com", PASSWORD));
    assertEquals(WRONG, post("eve@example.com", PASSWORD));
    assertEquals(WRONG, post("staff", "own"));
  }

  @ParameterizedTest
  @ValueSource(booleans = {true, false})
  void aProviderBeanOfOperatorsGetsAccountsOnlyOnRequest(boolean isAsked) throws Exception {
    var operators = new InMemoryUserDetailsManager(user("root", "{noop}own"));
    Wiring wiring = isAsked ? OwnBeansTest::addStarter : chain -> {};
    if (isAsked) {
      Wiring wrapped =
          chain -> chain.authenticationProvider(new ProviderOnRequestTest.Veto(starterOf(chain)));
      for (Wiring one : List.of(wiring, wrapped)) {
        assertThatThrownBy(() -> start(one, new DaoAuthenticationProvider(operators)))
            .hasStackTraceContaining("holdfast.security.share-users");
      }
      shareUsers = true;
    }
    start(wiring, new DaoAuthenticationProvider(operators));
    assertEquals(IN, post("root", "own"));
    assertEquals(isAsked ? IN : WRONG, post("ada@example.com", PASSWORD));
  }

  @Test
  void aSubclassAmongUsersInMemoryLetsNoAccountPass() throws Exception {
    start(chain -> {}, new InMemoryUserDetailsManager(), new InMemoryUserDetailsManager() {});
    assertEquals(WRONG, post("ada@example.com", PASSWORD));
  }

  @Test
  void theRefusalOfAnOwnTokenStandsAndIsStored() throws Exception {
    var token = new UsernamePasswordAuthenticationToken("ada@example.com", PASSWORD) {};
    var own =
        new DaoAuthenticationProvider(table()) {
          @Override
          public boolean supports(Class<?> request) {
            return request == token.getClass();
          }
        };
    start(
        chain -> {
          Filter login =
              (request, response, rest) -> {
                var manager = chain.getSharedObject(AuthenticationManager.class);
                var why =
                    assertThrows(BadCredentialsException.class, () -> manager.authenticate(token));
                ((HttpServletRequest) request).getSession().setAttribute("failure", why);
                response.getWriter().print(WRONG);
              };
          chain.authenticationProvider(own).addFilterAfter(login, AuthorizationFilter.class);
        });
    assertEquals(WRONG, send(to("/with-code")));
  }

  @Test
  void aReplacedAddressKeepsTheChecksOfItsAccount() throws Exception {
    start(chain -> {}, table(user("ada@example.com", BCRYPT), user("app@example.com", BCRYPT)));
    for (String id : List.of("ada", "app")) {
      holdfast.accounts().update(id, draft -> draft.email(id + "@example.org"));
      assertEquals(Optional.empty(), holdfast.logins().find(id + "@example.com"));
    }
    assertEquals(WRONG, post("app@example.com", PASSWORD));
    assertEquals(IN, post("ada@example.com", PASSWORD));
    holdfast.accounts().restrict("ada", "fraud");
    assertEquals(WRONG, post("ada@example.com", PASSWORD));
  }

  private static UserDetailsService table(UserDetails... users) {
    return new InMemoryUserDetailsManager(users)::loadUserByUsername;
  }

  private static ProviderManager ofAll(ApplicationContext beans) {
    return new ProviderManager(
        beans.getBeansOfType(AuthenticationProvider.class).values().stream().toList());
  }

  private static void addStarter(HttpSecurity chain) {
    chain.authenticationProvider(starterOf(chain));
  }

  private static AuthenticationProvider starterOf(HttpSecurity chain) {
    return chain
        .getSharedObject(ApplicationContext.class)
        .getBean("holdfastAuthenticationProvider", AuthenticationProvider.class);
  }

  private void revokePassword(String id) {
    holdfast
        .credentials()
        .revoke(
            id, holdfast.logins().findById(id).flatMap(LoginRecord::password).orElseThrow().id());
  }

  private HoldfastSessionRepository sessions() {
    return application.getBean(HoldfastSessionRepository.class);
  }

  /** Names a user by its account's ID, or by what was typed if that has capitals. */
  private UserDetails details(String typed) {
    if (typed.equals("staff")) {
      return user(typed, "{noop}own");
    }
    LoginRecord login =
        holdfast.logins().find(typed).orElseThrow(() -> new UsernameNotFoundException(typed));
    return user(
        Character.isUpperCase(typed.charAt(0)) ? typed : login.accountId(),
        login.password().orElseThrow().factor().hash().text());
  }

  private static UserDetails user(String name, String hash) {
    return User.withUsername(name).password(hash).roles("USER").build();
  }

  private void start(Wiring wiring, Object... beans) {
    var builder = new SpringApplication(Shop.class);
    if (shareUsers != null) {
      builder.setDefaultProperties(Map.of("holdfast.security.share-users", shareUsers));
    }
    builder.addListeners(
        event -> {
          if (event instanceof InteractiveAuthenticationSuccessEvent success) {
            latest = success.getAuthentication();
          }
        });
    builder.addInitializers(
        (GenericApplicationContext context) -> {
          context.registerBean(Wiring.class, () -> wiring);
          for (Object bean : beans) {
            register(context, bean.getClass(), bean);
          }
        });
    // The class path has Boot 3 and the health module of Boot 4.
    List<String> foreign =
        ImportCandidates.load(AutoConfiguration.class, null).getCandidates().stream()
            .filter(name -> name.startsWith("org.springframework.boot.health."))
            .toList();
    application =
        builder.run(
            "--spring.autoconfigure.exclude=" + String.join(",", foreign),
            "--server.address=127.0.0.1",
            "--server.port=0",
            "--spring.main.banner-mode=off",
            "--logging.level.root=error",
            "--holdfast.endpoints=" + node.endpoint(),
            "--holdfast.realm=" + realm(),
            "--holdfast.security.own-passwords=" + ownPasswords,
            "--holdfast.security.other-accounts=" + otherAccounts,
            "--holdfast.timeout=1m",
            "--holdfast.security.failure-time=0s");
  }

  private static <T> void register(GenericApplicationContext context, Class<T> type, Object bean) {
    context.registerBean(type.getName(), type, () -> type.cast(bean));
  }

  private String post(String name, String password) throws Exception {
    String form = "username=" + name + "&password=" + password;
    return send(
        to(loginPath)
            .header("Content-Type", "application/x-www-form-urlencoded")
            .POST(HttpRequest.BodyPublishers.ofString(form)));
  }

  /** A request that has only the latest cookie for "remember me". */
  private String remembered(String path) throws Exception {
    return send(to(path).header("Cookie", rememberMe));
  }

  private HttpRequest.Builder to(String path) {
    String port = application.getEnvironment().getProperty("local.server.port");
    return HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + port + path));
  }

  private String send(HttpRequest.Builder request) throws Exception {
    var response = http.send(request.build(), HttpResponse.BodyHandlers.ofString());
    response.headers().allValues("Set-Cookie").stream()
        .filter(cookie -> cookie.startsWith("remember-me="))
        .forEach(cookie -> rememberMe = cookie.split(";")[0]);
    assertEquals(200, response.statusCode(), response.body());
    return response.body();
  }
}
