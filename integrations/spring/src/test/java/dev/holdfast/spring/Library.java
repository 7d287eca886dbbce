package dev.holdfast.spring;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpSession;
import java.io.File;
import java.net.URI;
import java.security.Principal;
import java.time.DayOfWeek;
import java.util.ArrayDeque;
import java.util.EnumSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TimeZone;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Collectors;
import javax.sql.DataSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Qualifier;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.security.authentication.AuthenticationManager;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.ProviderManager;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.authentication.dao.DaoAuthenticationProvider;
import org.springframework.security.config.Customizer;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.AuthenticationException;
import org.springframework.security.core.userdetails.User;
import org.springframework.security.provisioning.InMemoryUserDetailsManager;
import org.springframework.security.provisioning.JdbcUserDetailsManager;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.session.FindByIndexNameSessionRepository;
import org.springframework.session.security.SpringSessionBackedSessionRegistry;
import org.springframework.session.security.web.authentication.SpringSessionRememberMeServices;
import org.springframework.validation.MapBindingResult;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** A library's site, which runs on Spring's JDBC stores or on the starter. */
@EnableAutoConfiguration
@Import(Library.Pages.class)
class Library {
  private static final String READERS = "holdfastAuthenticationProvider";

  interface PasswordChange {
    void change(HttpServletRequest request, String old, String next);
  }

  static class OnJdbc {
    private final JdbcUserDetailsManager users;

    OnJdbc(DataSource database) {
      new JdbcTemplate(database)
          .execute(
              "CREATE TABLE users (username text, password text, enabled boolean);"
                  + "CREATE TABLE authorities (username text, authority text)");
      users = new JdbcUserDetailsManager(database);
      users.createUser(
          User.withUsername("ada@example.com").password(WithNode.BCRYPT).roles("USER").build());
    }

    @Bean(READERS)
    AuthenticationProvider readers() {
      return new DaoAuthenticationProvider(users);
    }

    @Bean
    PasswordChange change(AuthenticationManager manager) {
      users.setAuthenticationManager(manager);
      return (request, old, next) -> users.changePassword(old, "{noop}" + next);
    }
  }

  static class OnHoldfast {
    @Bean
    PasswordChange change(HoldfastPasswords passwords) {
      return passwords::change;
    }
  }

  @Bean
  AuthenticationProvider staff() {
    return new DaoAuthenticationProvider(
        new InMemoryUserDetailsManager(User.withUsername("desk").password("{noop}quiet").build()));
  }

  @Bean
  AuthenticationManager manager(
      @Qualifier("staff") AuthenticationProvider staff,
      @Qualifier(READERS) AuthenticationProvider readers) {
    return new ProviderManager(staff, readers);
  }

  @Bean
  SecurityFilterChain chain(HttpSecurity http, FindByIndexNameSessionRepository<?> sessions)
      throws Exception {
    var registry = new SpringSessionBackedSessionRegistry<>(sessions);
    return http.csrf(csrf -> csrf.disable())
        .formLogin(form -> form.loginPage("/login"))
        .oauth2Login(social -> social.loginPage("/login"))
        .httpBasic(Customizer.withDefaults())
        .rememberMe(me -> me.rememberMeServices(new SpringSessionRememberMeServices()))
        .sessionManagement(all -> all.maximumSessions(2).sessionRegistry(registry).expiredUrl("/"))
        .build();
  }

  @RestController
  static class Pages {
    @Autowired AuthenticationManager manager;
    @Autowired PasswordChange passwords;
    @Autowired FindByIndexNameSessionRepository<?> sessions;

    @GetMapping({"/", "/login"})
    String home(Principal principal) {
      return principal == null ? "out" : "in";
    }

    @GetMapping("/keep")
    void keep(HttpSession session) {
      var errors = new MapBindingResult(Map.of(), "loan");
      errors.rejectValue("book", "lent");
      session.setMaxInactiveInterval(Integer.MAX_VALUE);
      session.setAttribute(
          "kept",
          List.of(
              errors,
              new ConcurrentHashMap<>(Map.of("books", 2)),
              EnumSet.of(DayOfWeek.MONDAY),
              new ArrayDeque<>(List.of(URI.create("/shelf"))),
              TimeZone.getTimeZone("Europe/Paris")));
    }

    @GetMapping("/odd")
    void odd(HttpSession session, boolean large) {
      session.setAttribute("odd", large ? new byte[300_000] : new File("shelf"));
    }

    @GetMapping("/kept")
    String kept(HttpSession session) {
      return Objects.toString(session.getAttribute("kept"));
    }

    @GetMapping("/confirm")
    boolean confirm(Principal principal, String password) {
      var request = new UsernamePasswordAuthenticationToken(principal.getName(), password);
      try {
        return manager.authenticate(request).isAuthenticated();
      } catch (AuthenticationException wrong) {
        return false;
      }
    }

    @GetMapping("/password")
    boolean password(HttpServletRequest request, String old, String next) {
      try {
        passwords.change(request, old, next);
        return true;
      } catch (AuthenticationException wrong) {
        return false;
      }
    }

    @GetMapping("/others")
    String others(Principal principal, HttpSession own) {
      return sessions.findByPrincipalName(principal.getName()).keySet().stream()
          .filter(id -> !id.equals(own.getId()))
          .collect(Collectors.joining(","));
    }

    @GetMapping("/end")
    void end(String id) {
      sessions.deleteById(id);
    }
  }
}
