package apps;

import org.springframework.beans.factory.annotation.Qualifier;
import org.springframework.context.annotation.Bean;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.userdetails.User;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.web.SecurityFilterChain;

/** Applications that expect the starter to find their providers. None of them may start. */
public class WithoutLogins {
  /** On Spring's defaults, it would admit a generated user. */
  public static class Bare {}

  /** On Spring's defaults, it would admit banned accounts. */
  public static class OwnTable {
    @Bean
    UserDetailsService rows() {
      return name -> User.withUsername(name).password("{noop}correct horse").build();
    }

    @Bean
    SecurityFilterChain shop(HttpSecurity http) throws Exception {
      return Main.customers(http).build();
    }
  }

  /** It would fail anyway, but only with the name of a missing bean. */
  public static class NamedProvider {
    @Bean
    SecurityFilterChain shop(
        HttpSecurity http,
        @Qualifier("holdfastAuthenticationProvider") AuthenticationProvider accounts)
        throws Exception {
      return Main.customers(http).authenticationProvider(accounts).build();
    }
  }
}
