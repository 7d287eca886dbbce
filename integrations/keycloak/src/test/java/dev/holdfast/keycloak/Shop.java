package dev.holdfast.keycloak;

import static org.springframework.security.config.Customizer.withDefaults;

import dev.holdfast.Holdfast;
import dev.holdfast.spring.HoldfastLogins;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** A Spring application with one page. The first argument names the class of its wiring. */
final class Shop {
  static final String PAGE = "Welcome back";

  private Shop() {}

  @EnableAutoConfiguration
  @RestController
  static class Home {
    @GetMapping("/")
    String page() {
      return PAGE;
    }
  }

  static class Current {
    @Bean
    HoldfastLogins logins(Holdfast client) {
      return new HoldfastLogins(client);
    }

    @Bean
    SecurityFilterChain chain(HttpSecurity http, HoldfastLogins logins) throws Exception {
      return guarded(http.with(logins.configurer(), withDefaults()));
    }
  }

  static class Released {
    @Bean
    SecurityFilterChain chain(HttpSecurity http) throws Exception {
      return guarded(http);
    }
  }

  public static void main(String[] arguments) throws ClassNotFoundException {
    SpringApplication.run(new Class<?>[] {Home.class, Class.forName(arguments[0])}, arguments);
  }

  private static SecurityFilterChain guarded(HttpSecurity http) throws Exception {
    return http.authorizeHttpRequests(all -> all.anyRequest().authenticated())
        .formLogin(withDefaults())
        .build();
  }
}
