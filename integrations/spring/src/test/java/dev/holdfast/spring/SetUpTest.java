package dev.holdfast.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.springframework.security.config.Customizer.withDefaults;

import apps.Everything;
import dev.holdfast.Factor;
import dev.holdfast.Holdfast;
import dev.holdfast.v1.CredentialServiceGrpc;
import dev.holdfast.v1.GetLoginRecordRequest;
import dev.holdfast.v1.GetLoginRecordResponse;
import io.grpc.Server;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import io.grpc.stub.StreamObserver;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.net.HttpCookie;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.springframework.context.annotation.Bean;
import org.springframework.core.annotation.Order;
import org.springframework.security.authentication.AuthenticationManager;
import org.springframework.security.authentication.dao.DaoAuthenticationProvider;
import org.springframework.security.config.annotation.authentication.configuration.AuthenticationConfiguration;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.context.DeferredSecurityContext;
import org.springframework.security.core.context.SecurityContext;
import org.springframework.security.core.context.SecurityContextImpl;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.provisioning.InMemoryUserDetailsManager;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.security.web.context.HttpSessionSecurityContextRepository;
import org.springframework.session.MapSessionRepository;
import org.springframework.util.SerializationUtils;

/** What {@link HoldfastLogins} does with a set-up that cannot work, and without its cluster. */
class SetUpTest extends WithNode {
  private interface Lines {
    void addTo(HttpSecurity http) throws Exception;
  }

  private static Lines lines;

  static class Forgetful {
    @Bean
    HoldfastLogins logins(Holdfast client) {
      return new HoldfastLogins(client);
    }
  }

  static class Shop extends Forgetful {
    @Bean
    SecurityFilterChain shop(HttpSecurity http, HoldfastLogins logins) throws Exception {
      lines.addTo(http.with(logins.configurer(), withDefaults()));
      return http.authorizeHttpRequests(r -> r.anyRequest().authenticated())
          .formLogin(withDefaults())
          .httpBasic(withDefaults())
          .build();
    }
  }

  static class NoBean {
    @Bean
    SecurityFilterChain shop(HttpSecurity http, Holdfast client) throws Exception {
      return http.with(new HoldfastLogins(client).configurer(), withDefaults()).build();
    }
  }

  static class OwnSessions extends Shop {
    @Bean
    MapSessionRepository own() {
      return new MapSessionRepository(new HashMap<>());
    }
  }

  static class OwnManager extends Shop {
    @Bean
    AuthenticationManager manager(AuthenticationConfiguration global) throws Exception {
      return global.getAuthenticationManager();
    }
  }

  static class StaffTable extends Shop {
    @Bean
    UserDetailsService rows() {
      return new InMemoryUserDetailsManager()::loadUserByUsername;
    }

    @Bean
    @Order(1)
    SecurityFilterChain hooks(HttpSecurity http) throws Exception {
      return http.securityMatcher("/hooks/**").build();
    }
  }

  @BeforeEach
  void addNoLines() {
    lines = http -> {};
  }

  @Test
  void aChainThatCannotWorkFailsTheStartWithItsLine() throws Exception {
    var users = new InMemoryUserDetailsManager();
    var dao = new DaoAuthenticationProvider(users);
    var wrong =
        Map.<String, Lines>of(
            "http.userDetailsService", http -> http.userDetailsService(users),
            "http.authenticationProvider", http -> http.authenticationProvider(dao),
            "http.authenticationManager", http -> http.authenticationManager(dao::authenticate),
            "h.rememberMe(timeout)", http -> http.rememberMe(withDefaults()),
            "h.oauth2Login()", http -> http.oauth2Login(withDefaults()),
            "h.oneTimeTokens(sender)", http -> http.oneTimeTokenLogin(withDefaults()),
            "o.loginPage",
                http -> configurerOf(http.formLogin(form -> form.loginPage("/in"))).oauth2Login(),
            "userAuthoritiesMapper",
                http ->
                    configurerOf(
                            http.oauth2Login(
                                o -> o.userInfoEndpoint(u -> u.userAuthoritiesMapper(all -> all))))
                        .oauth2Login(),
            "permitAll()", http -> configurerOf(http).secondFactor("/code"),
            "http.x509", http -> http.x509(withDefaults()));
    try (var issuer = new Issuer()) {
      List<String> arguments = arguments(issuer.arguments());
      wrong.forEach(
          (message, line) -> {
            lines = line;
            assertFails(message, Shop.class, arguments);
          });
    }
  }

  @Test
  void wrongBeansOrCollectionsFailTheStart() throws Exception {
    List<String> right = arguments(List.of());
    assertFails("no filter chain admits accounts", Forgetful.class, right);
    var off = List.of("--holdfast.security.enabled=false", "--holdfast.session.enabled=false");
    assertFails("exactly one such bean", NoBean.class, arguments(off));
    assertFails("does not ask the beans [manager]", OwnManager.class, right);
    assertFails("your own SessionRepository", OwnSessions.class, right);
    assertFails(
        "enabled=false", Shop.class, arguments(List.of("--holdfast.session.enabled=false")));
    command("collection set plain --unique-keys true");
    List<String> plain = arguments(List.of("--holdfast.session.collection=plain"));
    assertFails("plain is no collection of sessions", Shop.class, plain);
    List<String> other = arguments(List.of("--holdfast.session.collection=other"));
    assertFails("--sessions", Shop.class, other);
    command("collection set other --sessions --default-ttl 30m");
    assertFails("collection set other_guests --owner realm", Shop.class, other);
    command("collection set other_guests --owner realm --ttl-max 10m");
    assertFails("--ttl-max 30d", Shop.class, other);
  }

  /** This server returns login records, but not the rules of a collection. */
  @Test
  void anOlderServerFailsTheStart() throws Exception {
    var records =
        new CredentialServiceGrpc.CredentialServiceImplBase() {
          @Override
          public void getLoginRecord(
              GetLoginRecordRequest request, StreamObserver<GetLoginRecordResponse> out) {
            var record = GetLoginRecordResponse.newBuilder().setName(request.getName());
            out.onNext(record.setSessionStamp("any").build());
            out.onCompleted();
          }
        };
    var address = new InetSocketAddress("127.0.0.1", 0);
    Server old = NettyServerBuilder.forAddress(address).addService(records).build().start();
    try {
      var arguments = List.of("--holdfast.endpoints=127.0.0.1:" + old.getPort());
      assertFails("upgrade the servers first", Shop.class, arguments);
    } finally {
      old.shutdownNow();
    }
  }

  @Test
  void noBeanThatCouldRefuseAccountsIsIgnoredUnasked() throws Exception {
    List<String> arguments = arguments(List.of());
    assertFails("does not ask the beans [rows]", StaffTable.class, arguments);
    lines = http -> configurerOf(http).ignoring("rows");
    try (Site site = Site.of(StaffTable.class, arguments)) {
      assertEquals("account ada", site.device().logIn("ada", "").who());
    }
  }

  @Test
  void aBanReachesALoginUnderAnotherAttribute() throws Exception {
    var contexts = new HttpSessionSecurityContextRepository();
    contexts.setSpringSecurityContextKey("CUSTOMER");
    lines = http -> http.securityContext(all -> all.securityContextRepository(contexts));
    try (Site site = Site.of(Shop.class, arguments(List.of()))) {
      Site.Device ada = site.device().logIn("ada", "");
      assertEquals("account ada", ada.who());
      holdfast.accounts().restrict("ada", "fraud");
      assertEquals(Site.OUT, ada.who());
    }
  }

  @Test
  void aLoginThatIsKeptElsewhereAdmitsNobody() throws Exception {
    var kept = new AtomicReference<SecurityContext>(new SecurityContextImpl());
    var contexts =
        new HttpSessionSecurityContextRepository() {
          @Override
          public DeferredSecurityContext loadDeferredContext(HttpServletRequest request) {
            request.getSession().setAttribute(CONTEXT, kept.get());
            return super.loadDeferredContext(request);
          }

          @Override
          public void saveContext(
              SecurityContext context, HttpServletRequest request, HttpServletResponse response) {
            kept.set(SerializationUtils.clone((SecurityContextImpl) context));
          }
        };
    lines = http -> http.securityContext(all -> all.securityContextRepository(contexts));
    try (Site site = Site.of(Shop.class, arguments(List.of()))) {
      site.device().logIn("ada", "");
      assertEquals("ada", kept.get().getAuthentication().getName());
      assertEquals(Site.OUT, site.device().who());
    }
  }

  @Test
  void withoutAPageASecondFactorIsAWrongPassword() throws Exception {
    try (Site site = Site.of(Shop.class, arguments(List.of()))) {
      assertEquals("account ada", site.device().logIn("ada", "").who());
      holdfast.credentials().add("ada", new Factor.Totp(new byte[20]));
      assertEquals(Site.OUT, site.device().logIn("ada", "").who());
      person("bob", BCRYPT);
      holdfast.accounts().update("bob", draft -> draft.set("required_actions", List.of("NEW")));
      assertEquals(Site.OUT, site.device().logIn("bob", "").who());
    }
  }

  @Test
  void aRequestMakesOneCallDuringAnOutageAndEndsWith503() throws Exception {
    try (var silent = new ServerSocket(0, 8, InetAddress.getByName("127.0.0.1"));
        var issuer = new Issuer()) {
      List<String> arguments = new ArrayList<>(issuer.arguments());
      arguments.add("--holdfast.endpoints=127.0.0.1:" + silent.getLocalPort());
      arguments.add("--holdfast.timeout=200ms");
      try (Site site = Site.of(Everything.class, arguments)) {
        Site.Device known = site.device();
        known.cookies.put("SESSION", new HttpCookie("SESSION", "YW55"));
        site.device().get("/open/calls");
        List<String> answers =
            List.of(
                known.who(),
                site.device().get("/login"),
                site.device().get("/open/cart"),
                site.device().get("/open/guess"));
        assertThat(answers).containsOnly("status 503");
        assertEquals("4", site.device().get("/open/calls"));
      }
    }
  }

  private static HoldfastConfigurer configurerOf(HttpSecurity http) {
    return http.getConfigurer(HoldfastConfigurer.class);
  }

  private static void assertFails(String message, Class<?> application, List<String> arguments) {
    List<String> quiet = new ArrayList<>(arguments);
    quiet.add("--logging.level.root=off");
    assertThatThrownBy(() -> Site.of(application, quiet).close()).hasStackTraceContaining(message);
  }
}
