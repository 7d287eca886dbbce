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

/** A Spring application with one page. */
@EnableAutoConfiguration
@RestController
class Shop {
  static final String PAGE = "Welcome back";

  public static void main(String[] arguments) {
    SpringApplication.run(Shop.class, arguments);
  }

  @GetMapping("/")
  String page() {
    return PAGE;
  }

  @Bean
  HoldfastLogins logins(Holdfast client) {
    return new HoldfastLogins(client);
  }

  @Bean
  SecurityFilterChain chain(HttpSecurity http, HoldfastLogins logins) throws Exception {
    return http.with(logins.configurer(), withDefaults())
        .authorizeHttpRequests(all -> all.anyRequest().authenticated())
        .formLogin(withDefaults())
        .build();
  }
}
