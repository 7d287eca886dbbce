package apps;

import dev.holdfast.Holdfast;
import dev.holdfast.LoginRecord;
import java.util.List;
import java.util.function.Function;
import org.springframework.context.annotation.Bean;
import org.springframework.core.annotation.Order;
import org.springframework.security.authentication.AuthenticationManager;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.ProviderManager;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.authentication.dao.DaoAuthenticationProvider;
import org.springframework.security.config.annotation.authentication.configuration.AuthenticationConfiguration;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.userdetails.User;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.core.userdetails.UsernameNotFoundException;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.security.web.authentication.rememberme.InMemoryTokenRepositoryImpl;

/** Applications that were written against release 0.4.0. Do not adapt them. */
public final class Of040 {
  private Of040() {}

  static class Plain {
    @Bean
    SecurityFilterChain shop(HttpSecurity http) throws Exception {
      return Main.customers(http).build();
    }
  }

  /** Each chain names its users. */
  static class ExplicitBoth {
    @Bean
    UserDetailsService staffRows() {
      return Main.staff()::loadUserByUsername;
    }

    @Bean
    @Order(1)
    SecurityFilterChain office(HttpSecurity http, UserDetailsService staff) throws Exception {
      return Main.office(http).userDetailsService(staff).build();
    }

    @Bean
    SecurityFilterChain shop(HttpSecurity http, AuthenticationProvider accounts) throws Exception {
      return Main.customers(http).authenticationProvider(accounts).build();
    }
  }

  /** Release 0.4.0 ignores this bean. */
  static class LeftoverUser extends Plain {
    @Bean
    UserDetailsService staffUsers() {
      return Main.staff();
    }
  }

  static class ManagerBean extends Plain {
    @Bean
    AuthenticationManager manager(AuthenticationConfiguration global) throws Exception {
      return global.getAuthenticationManager();
    }
  }

  static class ManagerOfAll extends Plain {
    @Bean
    AuthenticationManager manager(List<AuthenticationProvider> all) {
      return new ProviderManager(all);
    }
  }

  static class ManagerOfOne extends Plain {
    @Bean
    AuthenticationManager manager(AuthenticationProvider one) {
      return new ProviderManager(one);
    }
  }

  static class OneChainBoth {
    @Bean
    SecurityFilterChain shop(HttpSecurity http) throws Exception {
      return Main.customers(http).userDetailsService(Main.staff()).build();
    }
  }

  /** The provider is for accounts with an app, and leaves all others to the starter. */
  static class OwnSecondFactor {
    @Bean
    SecurityFilterChain shop(HttpSecurity http) throws Exception {
      return Main.customers(http).authenticationProvider(new Own(request -> null)).build();
    }
  }

  static class RememberMeBean {
    @Bean
    UserDetailsService accounts(Holdfast client) {
      return service(client, login -> login.password().orElseThrow().factor().hash().text());
    }

    @Bean
    SecurityFilterChain shop(HttpSecurity http) throws Exception {
      return Main.customers(http).rememberMe(me -> me.key("made-up")).build();
    }
  }

  /** Here Spring itself compares the hash, which skipped a second factor. */
  static class ServiceInTheChain {
    @Bean
    SecurityFilterChain shop(HttpSecurity http, Holdfast client) throws Exception {
      return Main.customers(http).userDetailsService(new RememberMeBean().accounts(client)).build();
    }
  }

  static class RememberMePlaceholder {
    @Bean
    UserDetailsService accounts(Holdfast client) {
      return service(client, login -> "N/A");
    }

    @Bean
    SecurityFilterChain shop(HttpSecurity http) throws Exception {
      return Main.customers(http)
          .rememberMe(me -> me.key("made-up").tokenRepository(new InMemoryTokenRepositoryImpl()))
          .build();
    }
  }

  static class StaffBean extends LeftoverUser {
    @Bean
    @Order(1)
    SecurityFilterChain office(HttpSecurity http, UserDetailsService staff) throws Exception {
      return Main.office(http).userDetailsService(staff).build();
    }
  }

  static class StaffDirectory extends Plain {
    @Bean
    @Order(1)
    SecurityFilterChain office(HttpSecurity http) throws Exception {
      AuthenticationManager directory = new DaoAuthenticationProvider(Main.staff())::authenticate;
      return Main.office(http).authenticationProvider(new Own(directory)).build();
    }
  }

  static class StaffInline extends Plain {
    @Bean
    @Order(1)
    SecurityFilterChain office(HttpSecurity http) throws Exception {
      return Main.office(http).userDetailsService(Main.staff()).build();
    }
  }

  /** The staff are not in memory, as with JDBC. */
  static class StaffTable extends StaffBean {
    @Bean
    @Override
    UserDetailsService staffUsers() {
      return Main.staff()::loadUserByUsername;
    }
  }

  private record Own(AuthenticationManager check) implements AuthenticationProvider {
    @Override
    public boolean supports(Class<?> request) {
      return UsernamePasswordAuthenticationToken.class.isAssignableFrom(request);
    }

    @Override
    public Authentication authenticate(Authentication request) {
      return check.authenticate(request);
    }
  }

  private static UserDetailsService service(Holdfast client, Function<LoginRecord, String> hash) {
    return name ->
        client
            .logins()
            .find(name)
            .or(() -> client.logins().findById(name))
            .map(
                login ->
                    User.withUsername(login.accountId())
                        .password(hash.apply(login))
                        .disabled(!login.isActive())
                        .roles("USER")
                        .build())
            .orElseThrow(() -> new UsernameNotFoundException(name));
  }
}
