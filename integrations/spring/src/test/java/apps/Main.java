package apps;

import static org.springframework.security.config.Customizer.withDefaults;

import dev.holdfast.spring.HoldfastUser;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.userdetails.User;
import org.springframework.security.provisioning.InMemoryUserDetailsManager;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** Runs the configuration that the first argument names. These classes see only public items. */
@EnableAutoConfiguration
@RestController
public class Main {
  /** The other arguments go to Spring Boot. */
  public static void main(String[] arguments) throws ClassNotFoundException {
    SpringApplication.run(new Class<?>[] {Main.class, Class.forName(arguments[0])}, arguments);
  }

  static HttpSecurity customers(HttpSecurity http) throws Exception {
    return http.authorizeHttpRequests(
            r -> r.requestMatchers("/open/**", "/error").permitAll().anyRequest().authenticated())
        .formLogin(withDefaults());
  }

  static HttpSecurity office(HttpSecurity http) throws Exception {
    return http.securityMatcher("/admin/**")
        .authorizeHttpRequests(r -> r.anyRequest().hasRole("ADMIN"))
        .formLogin(form -> form.loginProcessingUrl("/admin/login"))
        .httpBasic(withDefaults());
  }

  static InMemoryUserDetailsManager staff() {
    return new InMemoryUserDetailsManager(
        User.withUsername("boss").password("{noop}quiet").roles("ADMIN").build());
  }

  @GetMapping({"/", "/admin/", "/full", "/admin/full"})
  String who(Authentication login) {
    return (login.getPrincipal() instanceof HoldfastUser ? "account " : "other ") + login.getName();
  }
}
