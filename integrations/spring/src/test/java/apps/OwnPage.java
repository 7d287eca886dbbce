package apps;

import dev.holdfast.Holdfast;
import dev.holdfast.spring.HoldfastLogins;
import org.springframework.context.annotation.Bean;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.security.web.csrf.CsrfToken;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** A shop with its own login page, which adds the lines for it in the usual order. */
@RestController
public class OwnPage {
  private volatile String token;

  @Bean
  HoldfastLogins logins(Holdfast client) {
    return new HoldfastLogins(client);
  }

  @Bean
  SecurityFilterChain shop(HttpSecurity http, HoldfastLogins logins) throws Exception {
    return Main.customers(http)
        .with(logins.configurer(), h -> h.oauth2Login().oneTimeTokens((to, sent) -> token = sent))
        .formLogin(form -> form.loginPage("/login").permitAll())
        .oauth2Login(social -> social.loginPage("/login"))
        .oneTimeTokenLogin(once -> once.loginPage("/login"))
        .build();
  }

  @GetMapping("/login")
  String page(CsrfToken csrf) {
    return "<input name=\"_csrf\" value=\"" + csrf.getToken() + "\">";
  }

  @GetMapping("/open/mail")
  String mail() {
    return token;
  }
}
