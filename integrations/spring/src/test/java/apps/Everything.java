package apps;

import static org.springframework.security.config.Customizer.withDefaults;

import dev.holdfast.Holdfast;
import dev.holdfast.LoginRecord;
import dev.holdfast.Proof;
import dev.holdfast.passwords.Passwords;
import dev.holdfast.spring.AccountAuthorities;
import dev.holdfast.spring.Device;
import dev.holdfast.spring.ExternalSignUp;
import dev.holdfast.spring.HoldfastLogins;
import dev.holdfast.spring.HoldfastUser;
import dev.holdfast.spring.SettingsCustomizer;
import jakarta.servlet.Filter;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Collectors;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.annotation.Bean;
import org.springframework.core.annotation.Order;
import org.springframework.security.authentication.DisabledException;
import org.springframework.security.authentication.TestingAuthenticationToken;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.authentication.password.CompromisedPasswordChecker;
import org.springframework.security.authentication.password.CompromisedPasswordDecision;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.AuthenticationException;
import org.springframework.security.core.GrantedAuthority;
import org.springframework.security.core.annotation.AuthenticationPrincipal;
import org.springframework.security.core.authority.AuthorityUtils;
import org.springframework.security.core.authority.SimpleGrantedAuthority;
import org.springframework.security.core.context.SecurityContextHolder;
import org.springframework.security.core.context.SecurityContextImpl;
import org.springframework.security.core.userdetails.UserDetailsChecker;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.oauth2.client.OAuth2AuthorizedClient;
import org.springframework.security.oauth2.client.annotation.RegisteredOAuth2AuthorizedClient;
import org.springframework.security.oauth2.client.oidc.web.logout.OidcClientInitiatedLogoutSuccessHandler;
import org.springframework.security.oauth2.client.registration.ClientRegistrationRepository;
import org.springframework.security.oauth2.core.oidc.user.OidcUser;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.security.web.access.intercept.AuthorizationFilter;
import org.springframework.security.web.authentication.switchuser.SwitchUserFilter;
import org.springframework.session.FindByIndexNameSessionRepository;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;

/** A shop with every way to log in. */
@RestController
public class Everything {
  private final AtomicInteger calls = new AtomicInteger();
  private final Map<String, String> mails = new ConcurrentHashMap<>();

  @Bean
  HoldfastLogins logins(Holdfast client) {
    return new HoldfastLogins(client);
  }

  @Bean
  UserDetailsService staff() {
    return Main.staff();
  }

  @Bean
  @Order(1)
  SecurityFilterChain office(HttpSecurity http, HoldfastLogins logins) throws Exception {
    SwitchUserFilter switching = logins.switchUserFilter("ROLE_ADMIN");
    switching.setSwitchUserUrl("/admin/switch");
    http.authorizeHttpRequests(r -> r.requestMatchers("/admin/full").fullyAuthenticated());
    return Main.office(http).addFilterAfter(switching, AuthorizationFilter.class).build();
  }

  @Bean
  SecurityFilterChain shop(
      HttpSecurity http,
      HoldfastLogins logins,
      Holdfast client,
      ClientRegistrationRepository issuers)
      throws Exception {
    ExternalSignUp signUp =
        (issuer, subject, claims) -> {
          if (subject.startsWith("new-")) {
            client
                .accounts()
                .create(
                    subject, one -> one.external(issuer, subject).email(claims.get("email") + ""));
          }
        };
    // It stands for a library's filter that trusts a header.
    Filter foreign =
        (request, response, rest) -> {
          if (request.getParameter("foreign") != null) {
            SecurityContextHolder.setContext(
                new SecurityContextImpl(new TestingAuthenticationToken("ada", "", "ROLE_USER")));
          }
          rest.doFilter(request, response);
        };
    http.authorizeHttpRequests(r -> r.requestMatchers("/full").fullyAuthenticated());
    return Main.customers(http)
        .logout(
            out -> out.logoutSuccessHandler(new OidcClientInitiatedLogoutSuccessHandler(issuers)))
        .oauth2Login(withDefaults())
        .addFilterAfter(logins.switchUserFilter("ROLE_ADMIN"), AuthorizationFilter.class)
        .addFilterBefore(foreign, AuthorizationFilter.class)
        .with(
            logins.configurer(),
            h ->
                h.rememberMe(Duration.ofDays(30))
                    .oauth2Login(signUp)
                    .oneTimeTokens(mails::put)
                    .secondFactor("/open/code"))
        .build();
  }

  @Bean
  AccountAuthorities authorities() {
    return account ->
        AuthorityUtils.createAuthorityList(
            account.containsAttributes("admin") ? "ROLE_ADMIN" : "ROLE_USER");
  }

  /** It runs after the check of the credential, and before the session is stored. */
  @Bean
  UserDetailsChecker checker(HoldfastLogins logins) {
    return user -> {
      switch (((HoldfastUser) user).getDisplayName()) {
        case "unwanted" -> throw new DisabledException("not here");
        case "overtaken" -> logins.logOutEverywhere(user.getUsername());
        default -> {}
      }
    };
  }

  /** In a change of the password, it runs after the check of the session. */
  @Bean
  CompromisedPasswordChecker leaks(Holdfast client) {
    return password -> {
      String[] words = password.split(" ");
      switch (words[0]) {
        case "ended" -> client.sessions("sessions").endEverywhere(words[1]);
        case "reset" -> client.credentials().setPassword(words[1], Passwords.hash("correct horse"));
        default -> {}
      }
      return new CompromisedPasswordDecision(password.equals("leaked"));
    };
  }

  /** Each call asks for its trace once. */
  @Bean
  SettingsCustomizer counting() {
    return settings ->
        settings.traceparent(
            () -> {
              calls.incrementAndGet();
              return null;
            });
  }

  @GetMapping("/open/calls")
  int calls() {
    return calls.getAndSet(0);
  }

  @GetMapping("/open/mail")
  String mail(@RequestParam("to") String to) {
    return Objects.toString(mails.remove(to), "none");
  }

  @GetMapping("/open/code")
  String code() {
    return "code?";
  }

  /** Spring Security 7 reads the time of a factor only from its own class. */
  @GetMapping("/open/authorities")
  String authoritiesOf(Authentication login) {
    return login.getAuthorities().stream()
        .filter(
            one ->
                !one.getAuthority().startsWith("FACTOR_")
                    || one.getClass().getSimpleName().equals("FactorGrantedAuthority"))
        .map(GrantedAuthority::getAuthority)
        .sorted()
        .collect(Collectors.joining(" "));
  }

  @GetMapping("/open/principal")
  String principal(@AuthenticationPrincipal HoldfastUser user) {
    return user.getAuthorities().toString();
  }

  /** Adds an authority to the login, in one of Spring's usual tokens or in another. */
  @PostMapping("/sudo")
  void sudo(Authentication login, HttpServletRequest in) {
    List<GrantedAuthority> all = new ArrayList<>(login.getAuthorities());
    all.add(new SimpleGrantedAuthority("SUDO"));
    Authentication next =
        in.getParameter("other") == null
            ? UsernamePasswordAuthenticationToken.authenticated(login.getPrincipal(), null, all)
            : new TestingAuthenticationToken(login.getPrincipal(), null, all);
    in.getSession().setAttribute("SPRING_SECURITY_CONTEXT", new SecurityContextImpl(next));
  }

  @GetMapping("/refresh")
  String refresh(
      @RegisteredOAuth2AuthorizedClient("town") OAuth2AuthorizedClient client,
      @AuthenticationPrincipal OidcUser user) {
    return client.getAccessToken().getTokenValue() + " " + user.getSubject();
  }

  /** The pages that need the logins. */
  @RestController
  static class Forms {
    @Autowired HoldfastLogins logins;
    @Autowired Holdfast client;
    @Autowired FindByIndexNameSessionRepository<?> sessions;

    /** Any time step counts as a right code. */
    @PostMapping("/open/code")
    void code(@RequestParam("step") long step, HttpServletRequest in, HttpServletResponse out) {
      logins
          .pending(in)
          .ifPresent(login -> logins.admit(login, Proof.totp(login.totps().get(0), step), in, out));
    }

    /** Checks a wrong code. Only some applications record that. */
    @RequestMapping("/open/wrong-code")
    String wrongCode(HttpServletRequest in) {
      Optional<LoginRecord> login = logins.pending(in).flatMap(first -> logins.pending(in));
      if (in.getParameter("recorded") != null) {
        login.ifPresent(found -> client.logins().failed(found.accountId(), "totp"));
      }
      return login.isPresent() ? "wrong" : "over";
    }

    /** A login by passkey, whose signature counts as right. */
    @PostMapping("/open/passkey")
    void passkey(HttpServletRequest in, HttpServletResponse out) {
      LoginRecord login = client.logins().findById(in.getParameter("id")).orElseThrow();
      boolean isVerified = in.getParameter("verified") != null;
      logins.admit(login, Proof.passkey(login.passkeys().get(0), 0, isVerified, null), in, out);
    }

    /** Takes a code without asking for the pending login. */
    @PostMapping("/open/alone")
    void alone(HttpServletRequest in, HttpServletResponse out) {
      LoginRecord login = client.logins().findById(in.getParameter("id")).orElseThrow();
      long step = Long.parseLong(in.getParameter("step"));
      logins.admit(login, Proof.totp(login.totps().get(0), step), in, out);
    }

    @PostMapping("/open/json")
    void json(HttpServletRequest in, HttpServletResponse out) {
      logins.logIn(in.getParameter("username"), in.getParameter("password"), in, out);
    }

    /** A get needs no session for its CSRF token, so it reaches this method during an outage. */
    @GetMapping("/open/guess")
    String guess(HttpServletRequest in, HttpServletResponse out) {
      try {
        return String.valueOf(logins.logIn("ada@example.com", "guess", in, out));
      } catch (AuthenticationException refused) {
        return "wrong password";
      }
    }

    @PostMapping("/open/welcome")
    void welcome(@RequestParam("id") String id, HttpServletRequest in, HttpServletResponse out) {
      client.logins().findById(id).ifPresent(login -> logins.logIn(login, "sign_up", in, out));
    }

    @PostMapping("/password")
    String password(HttpServletRequest in) {
      try {
        logins.changePassword(in, in.getParameter("old"), in.getParameter("next"));
        return "changed";
      } catch (AuthenticationException refused) {
        return refused.getClass().getSimpleName();
      }
    }

    @GetMapping("/devices/others")
    String otherDevices(HttpServletRequest in) {
      return String.join(
          ",", logins.devices(in).stream().filter(d -> !d.isCurrent()).map(Device::id).toList());
    }

    @PostMapping("/devices/end")
    String endDevice(HttpServletRequest in, @RequestParam("id") String id) {
      return String.valueOf(logins.logOutDevice(in, id));
    }

    @PostMapping("/devices/others/end")
    String endOtherDevices(HttpServletRequest in) {
      return String.valueOf(logins.logOutOtherDevices(in));
    }

    @PostMapping("/open/everywhere")
    void everywhere(@RequestParam("id") String id) {
      logins.logOutEverywhere(id);
    }

    @GetMapping("/open/sessions")
    String list(@RequestParam("of") String name) {
      return String.join(",", sessions.findByPrincipalName(name).keySet());
    }

    @GetMapping("/open/cart")
    String cart(HttpServletRequest in) {
      if (in.getParameter("add") != null) {
        in.getSession().setAttribute("cart", in.getParameter("add"));
      }
      return Objects.toString(in.getSession().getAttribute("cart"));
    }
  }
}
