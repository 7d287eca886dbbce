package dev.holdfast.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import apps.WithoutLogins;
import dev.holdfast.Holdfast;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.WebApplicationContextRunner;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.SystemEnvironmentPropertySource;
import org.springframework.session.SessionRepository;

/** An application never runs on Spring's defaults where it expects the starter's checks. */
class WiringTest extends WithNode {
  private static final String NO_BEAN = "needs a HoldfastLogins bean";
  private static final String[] STEPS = {
    "holdfast collection set logins --sessions",
    "@Bean HoldfastLogins",
    "logins.configurer()",
    "All users must log in again"
  };

  @AutoConfiguration(after = HoldfastLoginsAutoConfiguration.class)
  static class TooLate {
    @Bean
    HoldfastLogins logins(Holdfast client) {
      return new HoldfastLogins(client);
    }
  }

  @Test
  void withoutTheBeanTheStartFailsWithTheSteps() {
    for (Class<?> application : WithoutLogins.class.getClasses()) {
      assertThat(refusal(application)).contains(NO_BEAN).contains(STEPS);
    }
    for (String setting :
        List.of(
            "--holdfast.security.enabled=false",
            "--holdfast.session.enabled=false",
            "--spring.main.lazy-initialization=true",
            "--spring.main.web-application-type=none")) {
      assertThat(refusal(WithoutLogins.Bare.class, setting)).contains(NO_BEAN);
    }
  }

  @Test
  void aRemovedPropertyFailsTheStartEvenWithTheBean() {
    for (String setting :
        List.of(
            "security.wiring=any",
            "security.own-passwords=false",
            "security.other-accounts=true",
            "security.share-users=",
            "session.guest-account=guests",
            "session.survive-lockout=true")) {
      assertThat(refusal(RememberMeTest.Shop.class, "--holdfast." + setting))
          .contains("holdfast." + setting.split("=")[0] + " was removed")
          .contains(STEPS);
    }
  }

  /** Spring Boot ignores unknown properties in the environment. */
  @Test
  void soDoesItsVariable() {
    var variables =
        new SystemEnvironmentPropertySource(
            "test-systemEnvironment", Map.of("HOLDFAST_SESSION_SURVIVELOCKOUT", "true"));
    runner()
        .withUserConfiguration(RememberMeTest.Shop.class)
        .withInitializer(all -> all.getEnvironment().getPropertySources().addFirst(variables))
        .run(all -> assertThat(all).getFailure().hasMessageContaining("survive-lockout was"));
  }

  @Test
  void aBeanThatComesTooLateForTheSessionsDoesNotCount() {
    runner()
        .withConfiguration(AutoConfigurations.of(TooLate.class))
        .run(all -> assertThat(all).getFailure().hasMessageContaining(NO_BEAN));
  }

  @Test
  void theCommandsOfTheStepsDeclareWhatTheBeanNeeds() throws Exception {
    var arguments = arguments(List.of("--holdfast.session.collection=logins"));
    assertThatThrownBy(() -> Site.of(RememberMeTest.Shop.class, quiet(arguments)).close())
        .hasStackTraceContaining("logins is no collection of sessions");
    for (String line : refusal(WithoutLogins.Bare.class).replaceAll("\\\\\n +", "").split("\n")) {
      if (line.strip().startsWith("holdfast collection")) {
        command(line.strip().substring("holdfast ".length()));
      }
    }
    try (Site site = Site.of(RememberMeTest.Shop.class, arguments)) {
      assertEquals("account ada", site.device().logIn("ada", "").who());
    }
  }

  @Test
  void anApplicationThatSaysSoGetsOnlyTheClient() {
    runner()
        .withPropertyValues("holdfast.security.enabled=false", "holdfast.session.enabled=false")
        .run(
            all -> {
              assertThat(all.getBean(Holdfast.class).accounts().get("ada")).isPresent();
              assertThat(all).doesNotHaveBean(SessionRepository.class);
            });
  }

  private WebApplicationContextRunner runner() {
    return new WebApplicationContextRunner()
        .withConfiguration(
            AutoConfigurations.of(
                HoldfastAutoConfiguration.class,
                HoldfastLoginsAutoConfiguration.class,
                HoldfastWiringAutoConfiguration.class))
        .withPropertyValues("holdfast.endpoints=" + node.endpoint(), "holdfast.realm=" + realm());
  }

  /** The message of the outermost exception, which is the first thing that a person reads. */
  private String refusal(Class<?> application, String... settings) {
    List<String> arguments = quiet(arguments(List.of(settings)));
    return assertThrows(IllegalStateException.class, () -> Site.of(application, arguments).close())
        .getMessage();
  }

  private static List<String> quiet(List<String> arguments) {
    List<String> all = new ArrayList<>(arguments);
    all.add("--logging.level.root=off");
    return all;
  }
}
