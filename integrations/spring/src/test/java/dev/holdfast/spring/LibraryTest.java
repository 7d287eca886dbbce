package dev.holdfast.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.springframework.security.config.Customizer.withDefaults;

import dev.holdfast.Holdfast;
import jakarta.servlet.http.HttpSession;
import java.io.File;
import java.net.URI;
import java.time.DayOfWeek;
import java.util.ArrayDeque;
import java.util.EnumSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TimeZone;
import java.util.concurrent.ConcurrentHashMap;
import org.junit.jupiter.api.Test;
import org.springframework.context.annotation.Bean;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.session.FindByIndexNameSessionRepository;
import org.springframework.session.security.SpringSessionBackedSessionRegistry;
import org.springframework.validation.MapBindingResult;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** A library's site, which limits the sessions of each reader and keeps values in them. */
class LibraryTest extends WithNode {
  @RestController
  static class Library {
    @Bean
    HoldfastLogins logins(Holdfast client) {
      return new HoldfastLogins(client);
    }

    @Bean
    SecurityFilterChain chain(
        HttpSecurity http, HoldfastLogins logins, FindByIndexNameSessionRepository<?> sessions)
        throws Exception {
      var registry = new SpringSessionBackedSessionRegistry<>(sessions);
      return http.with(logins.configurer(), withDefaults())
          .authorizeHttpRequests(
              r -> r.requestMatchers("/").authenticated().anyRequest().permitAll())
          .formLogin(withDefaults())
          .sessionManagement(s -> s.maximumSessions(2).sessionRegistry(registry).expiredUrl("/"))
          .build();
    }

    @GetMapping("/keep")
    String keep(HttpSession session) {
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
      return kept(session);
    }

    @GetMapping("/kept")
    String kept(HttpSession session) {
      return Objects.toString(session.getAttribute("kept"));
    }

    @GetMapping("/odd")
    void odd(HttpSession session, boolean large) {
      session.setAttribute("odd", large ? new byte[300_000] : new File("shelf"));
    }
  }

  @Test
  void aThirdLoginEndsTheOldestAndEachKeepsItsValues() throws Exception {
    try (Site site = Site.of(Library.class, arguments(List.of()))) {
      List<Site.Device> devices = List.of(site.device(), site.device(), site.device());
      for (Site.Device device : devices) {
        String values = device.get("/keep");
        assertThat(values).contains("lent", "books=2", "MONDAY", "/shelf", "Europe/Paris");
        assertEquals("account ada", device.logIn("ada", "").who());
        assertEquals(values, device.get("/kept"));
      }
      assertEquals(Site.OUT, devices.get(0).who());
      assertEquals("account ada", devices.get(1).who());
    }
  }

  @Test
  void aValueThatCannotBeStoredFailsItsRequest() throws Exception {
    try (Site site = Site.of(Library.class, arguments(List.of("--logging.level.root=off")))) {
      assertEquals("status 500", site.device().get("/odd?large=true"));
      assertEquals("status 500", site.device().get("/odd?large=false"));
    }
  }
}
