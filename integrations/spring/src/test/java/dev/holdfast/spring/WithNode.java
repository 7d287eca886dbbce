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
import org.springframework.beans.factory.support.DefaultListableBeanFactory;
import org.springframework.security.authentication.ProviderManager;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.authority.AuthorityUtils;
import org.springframework.security.crypto.bcrypt.BCryptPasswordEncoder;
import org.springframework.security.web.context.HttpSessionSecurityContextRepository;

/** Gives each test a realm with the collections of sessions, and with Ada and her password. */
@ExtendWith(HoldfastExtension.class)
abstract class WithNode {
  static final String PASSWORD = "correct horse";

  /** What Spring Security stores by default. */
  static final String BCRYPT = "{bcrypt}" + new BCryptPasswordEncoder(4).encode(PASSWORD);

  static final String GUESTS = "collection set sessions_guests --owner realm --ttl-max 30d";

  static final String CONTEXT = HttpSessionSecurityContextRepository.SPRING_SECURITY_CONTEXT_KEY;
  static final Path PAGE = Path.of("../../docs/spring.md");

  @TempDir Path directory;
  Holdfast holdfast;
  TestNode node;

  @BeforeEach
  void prepare(Holdfast client, TestNode running) throws Exception {
    holdfast = client;
    node = running;
    command("collection set sessions --unique-keys true");
    command(GUESTS);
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

  /** As {@link #arguments}, with the collections of the page under the name {@code logins}. */
  List<String> withLogins(List<String> more) throws Exception {
    for (String line : Processes.block(PAGE, "sh", "collection set").split("\n")) {
      command(line.replace("holdfast collection set sessions", "collection set logins"));
    }
    List<String> all = arguments(more);
    all.add("--holdfast.session.collection=logins");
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
    return new ProviderManager(
            provider(account -> AuthorityUtils.createAuthorityList("ROLE_USER"), Duration.ZERO))
        .authenticate(request(id, password));
  }

  AccountsProvider provider(AccountAuthorities authorities, Duration failureTime) {
    var settings = new HoldfastProperties.Security(true, failureTime);
    var none = new OwnChecks(new DefaultListableBeanFactory());
    return new AccountsProvider(new PasswordLogins(holdfast, authorities, settings), none);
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
