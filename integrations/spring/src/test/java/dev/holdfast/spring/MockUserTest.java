package dev.holdfast.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.springframework.security.config.Customizer.withDefaults;

import apps.Main;
import dev.holdfast.Holdfast;
import dev.holdfast.junit.TestNode;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.autoconfigure.web.servlet.AutoConfigureMockMvc;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.boot.testcontainers.service.connection.ServiceConnection;
import org.springframework.context.annotation.Bean;
import org.springframework.mock.web.MockHttpServletResponse;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.test.context.TestSecurityContextHolder;
import org.springframework.security.test.context.support.WithMockUser;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.test.context.DynamicPropertyRegistry;
import org.springframework.test.context.DynamicPropertySource;
import org.springframework.test.web.servlet.MockMvc;
import org.springframework.test.web.servlet.request.MockMvcRequestBuilders;

/** A test of an application, as the page describes it. */
@SpringBootTest(classes = {Main.class, MockUserTest.Shop.class})
@AutoConfigureMockMvc
class MockUserTest {
  static class Shop {
    @Bean
    @ServiceConnection
    TestNode node() {
      return new TestNode();
    }

    @Bean
    HoldfastLogins logins(Holdfast client) {
      return new HoldfastLogins(client);
    }

    @Bean
    SecurityFilterChain shop(HttpSecurity http, HoldfastLogins logins) throws Exception {
      return http.with(logins.configurer(), withDefaults())
          .authorizeHttpRequests(r -> r.anyRequest().hasRole("USER"))
          .formLogin(withDefaults())
          .build();
    }
  }

  @Autowired MockMvc pages;

  @DynamicPropertySource
  static void leaveOut(DynamicPropertyRegistry properties) {
    properties.add("spring.autoconfigure.exclude", () -> Site.autoConfigurations(Site.UNUSED));
    properties.add("logging.level.root", () -> "warn");
  }

  @Test
  @WithHoldfastUser("mia")
  void aMadeUpAccountIsLoggedIn() throws Exception {
    assertEquals("account mia", home().getContentAsString());
  }

  @Test
  @WithHoldfastUser(value = "zoe", displayName = "Zoe", createAccount = true)
  void onRequestItsAccountExists(@Autowired Holdfast client) throws Exception {
    assertEquals("account zoe", home().getContentAsString());
    assertEquals("Zoe", client.accounts().get("zoe").orElseThrow().getDisplayName());
    var login = TestSecurityContextHolder.getContext().getAuthentication();
    assertEquals(
        client.logins().findById("zoe").orElseThrow().sessionStamp(),
        ((HoldfastUser) login.getPrincipal()).stamp());
  }

  @Test
  @WithHoldfastUser(authorities = "ROLE_OTHER")
  void itHasItsAuthorities() throws Exception {
    assertEquals(403, home().getStatus());
  }

  @Test
  @WithMockUser
  void springsUserIsAVisitor() throws Exception {
    assertThat(home().getRedirectedUrl()).endsWith("/login");
  }

  private MockHttpServletResponse home() throws Exception {
    return pages.perform(MockMvcRequestBuilders.get("/")).andReturn().getResponse();
  }
}
