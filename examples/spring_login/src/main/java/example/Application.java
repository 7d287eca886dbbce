package example;

import dev.holdfast.Holdfast;
import dev.holdfast.spring.HoldfastLogins;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.security.authentication.BadCredentialsException;
import org.springframework.security.config.Customizer;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.security.web.authentication.AuthenticationFailureHandler;

/** An ordinary form login. The starter supplies the check of passwords and the sessions. */
@SpringBootApplication
public class Application {
  /** Starts the server. */
  public static void main(String[] arguments) {
    SpringApplication.run(Application.class, arguments);
  }

  @Bean
  HoldfastLogins logins(Holdfast client) {
    return new HoldfastLogins(client);
  }

  @Bean
  SecurityFilterChain security(HttpSecurity http, HoldfastLogins logins) throws Exception {
    String[] open = {
      "/login", "/sign-up", "/reset", "/password", "/error", "/style.css", "/actuator/health"
    };
    AuthenticationFailureHandler failed =
        (request, response, why) ->
            response.sendRedirect(
                why instanceof BadCredentialsException ? "login?error" : "login?unavailable");
    return http.with(logins.configurer(), Customizer.withDefaults())
        .authorizeHttpRequests(
            paths -> paths.requestMatchers(open).permitAll().anyRequest().hasRole("USER"))
        .formLogin(form -> form.loginPage("/login").failureHandler(failed))
        .build();
  }
}
