package dev.holdfast.spring;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import jakarta.annotation.PreDestroy;
import java.io.IOException;
import java.io.Serializable;
import java.math.BigDecimal;
import java.net.URI;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.time.ZonedDateTime;
import java.time.temporal.ChronoUnit;
import java.util.Arrays;
import java.util.Calendar;
import java.util.Collections;
import java.util.Currency;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.PriorityQueue;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.springframework.boot.test.context.FilteredClassLoader;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.support.SimpleThreadScope;
import org.springframework.http.HttpStatus;
import org.springframework.security.authentication.BadCredentialsException;
import org.springframework.security.authentication.LockedException;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.core.AuthenticationException;
import org.springframework.session.MapSession;
import org.springframework.session.Session;
import org.springframework.ui.ModelMap;
import org.springframework.web.context.request.DestructionCallbackBindingListener;

class SessionCodecTest {
  private static final AtomicInteger CARTS = new AtomicInteger();

  record Cart(String content) implements Serializable {
    Cart {
      CARTS.incrementAndGet();
    }
  }

  static class Basket implements Serializable {
    private static final long serialVersionUID = 1;
    private boolean isClosed;

    @PreDestroy
    void leave() {
      isClosed = true;
    }
  }

  @Test
  void aScopedBeanIsStoredWithItsDestruction() throws IOException {
    Session session = new MapSession();
    var scope =
        new SimpleThreadScope() {
          @Override
          public void registerDestructionCallback(String name, Runnable callback) {
            session.setAttribute("end", new DestructionCallbackBindingListener(callback));
          }
        };
    try (var context = new AnnotationConfigApplicationContext()) {
      context.getBeanFactory().registerScope("session", scope);
      context.registerBean(Basket.class, Basket::new, bean -> bean.setScope("session"));
      context.refresh();
      session.setAttribute("bean", context.getBean(Basket.class));
    }
    SessionCodec codec = codec(Basket.class.getName());
    Session read = codec.decode("id", codec.encode(session, 0)).values();
    read.<DestructionCallbackBindingListener>getAttribute("end").valueUnbound(null);
    assertTrue(read.<Basket>getAttribute("bean").isClosed);
  }

  @Test
  void theFirstFormatIsStillRead() throws IOException {
    // The header, the format, two times, and one attribute.
    String stored =
        "aced00057718"
            + "01"
            + "00000000000003e8"
            + "000000000000ea60"
            + "00000001"
            + "000161"
            + "74000162";
    SessionCodec.Decoded decoded = codec().decode("id", HexFormat.of().parseHex(stored));
    assertEquals(0, decoded.clusterMark());
    Session session = decoded.values();
    assertEquals(Instant.ofEpochSecond(1), session.getCreationTime());
    assertEquals(Duration.ofMinutes(1), session.getMaxInactiveInterval());
    assertEquals("b", session.getAttribute("a"));
    assertThrows(
        IOException.class,
        () -> codec().decode("id", HexFormat.of().parseHex(stored.replace("771801", "771802"))));
  }

  @Test
  void plainValuesComeBack() throws IOException {
    Object values =
        List.of(
            1,
            2L,
            BigDecimal.TEN,
            Instant.EPOCH,
            Locale.FRANCE,
            ZonedDateTime.now(ZoneId.of("Europe/Paris")),
            Calendar.getInstance(),
            Collections.synchronizedList(List.of(Currency.getInstance("EUR"))),
            Arrays.asList("a", 1),
            Arrays.asList(Map.of("a", 1), Map.of("b", 2)),
            ChronoUnit.DAYS,
            HttpStatus.OK,
            new ModelMap("a", 1),
            UUID.randomUUID(),
            Map.of("a", Set.of(1.5)),
            new HashMap<>(Map.of('c', true)));
    SessionCodec.Decoded decoded = codec().decode("id", codec().encode(with(values), 7));
    assertEquals(values, decoded.values().getAttribute("a"));
    assertEquals(7, decoded.clusterMark());
  }

  @Test
  void aClassThatIsNotListedIsNeverInstantiated() {
    Session session = with(Arrays.asList(new Cart("tea"), 1));
    byte[] stored = codec(Cart.class.getName()).encode(session, 0);
    int before = CARTS.get();
    assertThrows(IOException.class, () -> codec().decode("id", stored));
    String why =
        assertThrows(IllegalArgumentException.class, () -> codec().encode(session, 0)).getMessage();
    assertTrue(why.contains("$Cart is not in holdfast.session.allowed-classes"), why);
    assertEquals(before, CARTS.get());
  }

  @Test
  void classesThatSpringDoesNotNeedAreRefused() throws IOException {
    var plain =
        new SessionCodec(List.of(), new FilteredClassLoader("org.springframework.security.oauth2"));
    Object url = URI.create("http://127.0.0.1/").toURL();
    codec().encode(with(url), 0);
    for (Object value : List.of(url, new PriorityQueue<>(), new Semaphore(1), new Error())) {
      assertThrows(IllegalArgumentException.class, () -> plain.encode(with(value), 0));
    }
  }

  @Test
  void deepValuesAndHugeArraysAreRefused() {
    Object deep = Stream.<Object>iterate("x", List::of).skip(30).findFirst().orElseThrow();
    assertThrows(IllegalArgumentException.class, () -> codec().encode(with(deep), 0));
    byte[] stored = codec().encode(with(new long[0]), 0);
    // The array's length has four bytes, and the block with the cluster's mark ten.
    stored[stored.length - 14] = 0x7f;
    String why = assertThrows(IOException.class, () -> codec().decode("id", stored)).getMessage();
    assertTrue(why.contains("too large") && !why.contains("allowed-classes"), why);
  }

  /** Spring's default login page keeps the exception in the session. */
  @Test
  void aFailedLoginIsStoredWithoutItsPassword() {
    var failure = new BadCredentialsException("wrong");
    failure.setAuthenticationRequest(WithNode.request("ada", "almost right"));
    assertFalse(new String(codec().encode(with(failure), 0), UTF_8).contains("almost right"));
  }

  @Test
  void aFailedLoginIsStoredWithoutTheApplicationsClasses() throws IOException {
    var token = new UsernamePasswordAuthenticationToken("ada", "secret") {};
    token.setDetails(new Cart("code"));
    for (var failure : List.of(new LockedException("no"), new AuthenticationException("no") {})) {
      failure.setAuthenticationRequest(token);
      Session read = codec().decode("id", codec().encode(with(failure), 0)).values();
      AuthenticationException stored = read.getAttribute("a");
      assertEquals("no", stored.getMessage());
      assertEquals(failure instanceof LockedException, stored instanceof LockedException);
    }
  }

  @Test
  void aFailedLoginWithAHugeNameStaysSmall() {
    String name = "x".repeat(300_000);
    for (String text : List.of("wrong", name)) {
      var failure = new BadCredentialsException(text, new IllegalStateException(name));
      failure.setAuthenticationRequest(WithNode.request(name, "secret"));
      assertTrue(codec().encode(with(failure), 0).length < 50_000);
    }
  }

  private SessionCodec codec(String... allowed) {
    return new SessionCodec(List.of(allowed), getClass().getClassLoader());
  }

  private static Session with(Object value) {
    Session session = new MapSession();
    session.setAttribute("a", value);
    return session;
  }
}
