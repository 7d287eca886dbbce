package apps;

import static org.springframework.security.config.Customizer.withDefaults;

import dev.holdfast.Holdfast;
import dev.holdfast.spring.HoldfastPasswords;
import dev.holdfast.spring.HoldfastSessionRepository;
import dev.holdfast.spring.PrincipalAccounts;
import dev.holdfast.v1.Account;
import jakarta.servlet.http.HttpServletRequest;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Qualifier;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.core.annotation.Order;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.userdetails.User;
import org.springframework.security.core.userdetails.UserDetailsPasswordService;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.core.userdetails.UsernameNotFoundException;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.security.web.authentication.rememberme.InMemoryTokenRepositoryImpl;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;

/** Applications that follow the manual of release 0.5.0. Do not adapt them. */
public final class Of050 {
  private Of050() {}

  /** The starter only keeps the sessions. Staff call an API with a password. */
  static class StaffApi {
    @Bean
    UserDetailsService staff() {
      return Main.staff();
    }

    @Bean
    SecurityFilterChain api(HttpSecurity http) throws Exception {
      return http.httpBasic(withDefaults()).build();
    }
  }

  /** Customers come from an issuer, and staff use the form. */
  static class StaffFormBesideOAuth2 extends Of040.LeftoverUser {
    @Bean
    @Override
    SecurityFilterChain shop(HttpSecurity http) throws Exception {
      return Main.customers(http).oauth2Login(withDefaults()).build();
    }
  }

  /** Staff, OAuth2, and a separate cookie whose service knows only IDs. */
  @RestController
  static class Shop {
    @Autowired HoldfastPasswords passwords;
    @Autowired HoldfastSessionRepository sessions;

    @Bean
    static UserDetailsService staff() {
      return Main.staff();
    }

    @Bean
    static UserDetailsService byId() {
      return id -> User.withUsername(id).password("").roles("USER").build();
    }

    @Bean
    @Order(1)
    SecurityFilterChain office(HttpSecurity http, @Qualifier("staff") UserDetailsService staff)
        throws Exception {
      return Main.office(http).userDetailsService(staff).build();
    }

    @Bean
    SecurityFilterChain shop(
        HttpSecurity http,
        Holdfast client,
        @Qualifier("holdfastAuthenticationProvider") AuthenticationProvider accounts,
        @Qualifier("byId") UserDetailsService any)
        throws Exception {
      UserDetailsService known =
          id -> {
            if (id.contains("@") || client.accounts().get(id).isEmpty()) {
              throw new UsernameNotFoundException(id);
            }
            return any.loadUserByUsername(id);
          };
      var tokens = new InMemoryTokenRepositoryImpl();
      return Main.customers(http)
          .userDetailsService(known)
          .authenticationProvider(accounts)
          .rememberMe(me -> me.key("made-up").userDetailsService(known).tokenRepository(tokens))
          .oauth2Login(withDefaults())
          .build();
    }

    @PostMapping("/password")
    void password(HttpServletRequest in) {
      passwords.change(in, in.getParameter("old"), in.getParameter("next"));
    }

    @PostMapping("/open/everywhere")
    void everywhere(@RequestParam("id") String id) {
      sessions.logOutEverywhere(id);
    }

    @GetMapping("/open/sessions")
    int count(@RequestParam("of") String name) {
      return sessions.findByPrincipalName(name).size();
    }
  }

  /** Its bean knows the subjects of one issuer, but no ID. */
  @Import(Shop.class)
  static class Subjects {
    @Bean
    PrincipalAccounts bySubject(Holdfast client) {
      return name -> client.accounts().lookupExternal("hub", name).map(Account::getAccountId);
    }
  }

  /** Spring replaces an old hash through this application's service. */
  static class Upgrading extends Of040.RememberMeBean {
    @Bean
    UserDetailsPasswordService upgrades(Holdfast client) {
      return (user, hash) -> {
        client.credentials().setPassword(user.getUsername(), hash);
        return User.withUserDetails(user).password(hash).build();
      };
    }
  }
}
