package dev.holdfast.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.springframework.security.config.Customizer.withDefaults;

import dev.holdfast.Holdfast;
import java.net.HttpCookie;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.springframework.context.annotation.Bean;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.userdetails.User;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.web.SecurityFilterChain;

/** "Remember me" with {@link HoldfastLogins}, and in plain Spring. */
class RememberMeTest extends WithNode {
  private static final String OUT = Site.OUT;
  private static final String IN = "account ada";
  private static final String REMEMBER = "&remember-me=on";
  private static final String FRESH = "SESSION_FRESH";

  static class Plain {
    @Bean
    UserDetailsService users() {
      return name -> User.withUsername(name).password(BCRYPT).roles("USER").build();
    }

    @Bean
    SecurityFilterChain shop(HttpSecurity http) throws Exception {
      return pages(http.rememberMe(withDefaults()));
    }
  }

  static class Shop {
    @Bean
    HoldfastLogins logins(Holdfast client) {
      return new HoldfastLogins(client);
    }

    @Bean
    SecurityFilterChain shop(HttpSecurity http, HoldfastLogins logins) throws Exception {
      return pages(http.with(logins.configurer(), h -> h.rememberMe(Duration.ofDays(30))));
    }
  }

  @Test
  void itIsAsStrongAsInPlainSpring() throws Exception {
    var expected =
        List.of(
            "not remembered: full",
            "not remembered, restarted: out",
            "logged in: full",
            "wrong password: full",
            "restarted: weak",
            "logged in again: full",
            "restarted again: weak",
            "wrong password: weak",
            "logged out: out");
    var plain = Site.start(Plain.class, ".*(actuate|health|holdfast|jdbc).*", List.of());
    try (Site site = new Site(Site.addressOf(plain), plain::close)) {
      assertEquals(expected, story(site));
    }
    try (Site site = Site.of(Shop.class, arguments(List.of()))) {
      assertEquals(expected, story(site));
    }
  }

  @Test
  void itIsWeakAfterTheUsualTimeoutWithoutARequest() throws Exception {
    List<String> arguments = arguments(List.of("--server.servlet.session.timeout=4s"));
    try (Site site = Site.of(Shop.class, arguments)) {
      // The first login of a process may take longer than the timeout.
      site.device().logIn("ada", "");
      Site.Device active = site.device().logIn("ada", REMEMBER);
      Site.Device idle = active.copy("SESSION");
      idle.cookies.putAll(active.cookies);
      for (int round = 0; round < 9; round++) {
        Thread.sleep(500);
        assertEquals(IN, active.get("/full"));
      }
      assertEquals("weak", strength(idle));
    }
  }

  @Test
  void onlyItsOwnUnchangedCookieMakesALoginStrong() throws Exception {
    try (Site site = Site.of(Shop.class, arguments(List.of()))) {
      Site.Device device = site.device().logIn("ada", REMEMBER);
      String own = device.cookies.get(FRESH).getValue();
      String other = site.device().logIn("ada", REMEMBER).cookies.get(FRESH).getValue();
      String text = new String(Base64.getDecoder().decode(own));
      List<String> wrong = new ArrayList<>(List.of(other, "", "%"));
      for (String made : List.of("9" + text, "x" + text, text + "0", ".", "9".repeat(30) + ".")) {
        wrong.add(Base64.getEncoder().encodeToString(made.getBytes()));
      }
      for (String value : wrong) {
        device.cookies.put(FRESH, new HttpCookie(FRESH, value));
        assertEquals("weak", strength(device), value);
      }
      device.cookies.put(FRESH, new HttpCookie(FRESH, own));
      assertEquals("full", strength(device));
      assertEquals("out", strength(device.copy(FRESH)));
    }
  }

  private static SecurityFilterChain pages(HttpSecurity http) throws Exception {
    return http.authorizeHttpRequests(
            r -> r.requestMatchers("/full").fullyAuthenticated().anyRequest().authenticated())
        .formLogin(withDefaults())
        .build();
  }

  private static List<String> story(Site site) throws Exception {
    List<String> seen = new ArrayList<>();
    Site.Device device = site.device().logIn("ada", "");
    seen.add("not remembered: " + strength(device));
    seen.add("not remembered, restarted: " + strength(device.restarted()));
    seen.add("logged in: " + strength(device.logIn("ada", REMEMBER)));
    seen.add("wrong password: " + strength(device.logIn("ada", "wrong")));
    device = site.device().logIn("ada", REMEMBER).restarted();
    seen.add("restarted: " + strength(device));
    seen.add("logged in again: " + strength(device.logIn("ada", "")));
    device = device.restarted();
    seen.add("restarted again: " + strength(device));
    seen.add("wrong password: " + strength(device.logIn("ada", "wrong")));
    device.post("/logout", "");
    seen.add("logged out: " + strength(device.restarted()));
    return seen;
  }

  private static String strength(Site.Device device) throws Exception {
    if (device.who().equals(OUT)) {
      return "out";
    }
    String answer = device.get("/full");
    return answer.equals(OUT) ? "weak" : answer.equals(device.who()) ? "full" : answer;
  }
}
