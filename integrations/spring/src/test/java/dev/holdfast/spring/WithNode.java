package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import dev.holdfast.junit.HoldfastExtension;
import dev.holdfast.junit.TestNode;
import dev.holdfast.passwords.Passwords;
import dev.holdfast.testing.Processes;
import dev.holdfast.v1.CodePurpose;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.security.authentication.ProviderManager;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.authentication.password.CompromisedPasswordChecker;
import org.springframework.security.core.Authentication;
import org.springframework.security.crypto.bcrypt.BCryptPasswordEncoder;
import org.springframework.security.web.context.HttpSessionSecurityContextRepository;

/** Gives each test a realm with the collections of sessions, and with Ada and her password. */
@ExtendWith(HoldfastExtension.class)
abstract class WithNode {
  static final String PASSWORD = "correct horse";

  /** What Spring Security stores by default. */
  static final String BCRYPT = "{bcrypt}" + new BCryptPasswordEncoder(4).encode(PASSWORD);

  static final String CONTEXT = HttpSessionSecurityContextRepository.SPRING_SECURITY_CONTEXT_KEY;
  static final Path PAGE = Path.of("../../docs/spring.md");

  private static final HoldfastProperties DEFAULTS =
      new Binder().bindOrCreate("holdfast", HoldfastProperties.class);

  @TempDir Path directory;
  Holdfast holdfast;
  TestNode node;

  @BeforeEach
  void prepare(Holdfast client, TestNode running) throws Exception {
    holdfast = client;
    node = running;
    for (String line : Processes.block(PAGE, "sh", "collection set").split("\n")) {
      command(line.replace("holdfast ", ""));
    }
    person("ada", BCRYPT);
  }

  void person(String id, String hash) {
    holdfast.accounts().create(id, draft -> draft.displayName(id).email(id + "@example.com"));
    holdfast.credentials().setPassword(id, hash);
  }

  /** Sets the usual password anew with a mailed code, which also verifies the address. */
  void resetPassword(String id) {
    var purpose = CodePurpose.CODE_PURPOSE_SET_PASSWORD;
    String code = holdfast.codes().create(id, purpose, id + "@example.com").value().text();
    holdfast.codes().redeem(id, purpose, code, Passwords.hash(PASSWORD));
  }

  /** The arguments of an application that uses this realm. */
  List<String> arguments(List<String> more) {
    List<String> all = new ArrayList<>(more);
    all.add("--holdfast.endpoints=" + node.endpoint());
    all.add("--holdfast.realm=" + realm());
    all.add("--holdfast.timeout=1m");
    all.add("--holdfast.security.failure-time=0s");
    return all;
  }

  String realm() {
    return holdfast.realmName().replace("realms/", "");
  }

  void command(String line) throws Exception {
    String whole =
        "%s --endpoints %s --admin-endpoints %s --realm %s --timeout 1m"
            .formatted(line, node.endpoint(), node.adminEndpoint(), realm());
    try (var processes = new Processes(directory)) {
      processes.run(
          Map.of(),
          Stream.concat(Stream.of(TestNode.program()), Stream.of(whole.split(" "))).toList());
    }
  }

  Authentication logIn(String id, String password) {
    return new ProviderManager(provider(PresentAuthorities.EVERYBODY, Duration.ZERO))
        .authenticate(request(id, password));
  }

  PasswordProvider provider(
      AccountAuthorities authorities, Duration failureTime, CompromisedPasswordChecker... leaks) {
    var checks = new LoginChecks(holdfast, failureTime, List.of(leaks));
    return new PasswordProvider(
        new Admissions(holdfast, DEFAULTS, checks, new PresentAuthorities(authorities), List.of()),
        false);
  }

  /** The repository of an application whose sessions have a timeout of an hour. */
  HoldfastSessions repository(Holdfast client) {
    return new HoldfastSessions(
        new SessionCollections(client, DEFAULTS.session()),
        () -> new PresentAuthorities(PresentAuthorities.EVERYBODY),
        Duration.ofHours(1),
        getClass().getClassLoader());
  }

  static Authentication request(String id, String password) {
    return UsernamePasswordAuthenticationToken.unauthenticated(id + "@example.com", password);
  }

  static <T> void atOnce(List<T> all, Consumer<T> work) {
    all.stream()
        .map(
            one ->
                CompletableFuture.runAsync(
                    () -> work.accept(one), task -> new Thread(task).start()))
        .toList()
        .forEach(CompletableFuture::join);
  }
}
