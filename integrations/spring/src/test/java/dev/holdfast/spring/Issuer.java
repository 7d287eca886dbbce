package dev.holdfast.spring;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import com.nimbusds.jose.JOSEException;
import com.nimbusds.jose.jwk.JWKSet;
import com.nimbusds.jose.jwk.gen.RSAKeyGenerator;
import com.nimbusds.jose.jwk.source.ImmutableJWKSet;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Stream;
import org.springframework.security.oauth2.jwt.JwtClaimsSet;
import org.springframework.security.oauth2.jwt.JwtEncoderParameters;
import org.springframework.security.oauth2.jwt.NimbusJwtEncoder;
import org.springframework.web.util.UriComponentsBuilder;

/** An OpenID provider on the loopback address, at which one person is logged in already. */
final class Issuer implements AutoCloseable {
  volatile String subject;
  volatile String email = "person@example.com";

  private final HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
  final String address = "http://127.0.0.1:" + server.getAddress().getPort();
  private final JWKSet keys = new JWKSet(new RSAKeyGenerator(2048).keyID("one").generate());
  private volatile String nonce;

  Issuer() throws IOException, JOSEException {
    server.createContext("/keys", call -> answer(call, keys.toString()));
    server.createContext("/token", call -> answer(call, tokens(call)));
    server.createContext("/end", call -> answer(call, call.getRequestURI().getQuery()));
    server.createContext(
        "/user",
        call -> answer(call, "{\"id\": \"%s\", \"email\": \"%s\"}".formatted(subject, email)));
    server.createContext("/.well-known/openid-configuration", call -> answer(call, description()));
    server.createContext(
        "/auth",
        call -> {
          var query = UriComponentsBuilder.fromUri(call.getRequestURI()).build().getQueryParams();
          nonce = query.getFirst("nonce");
          String back = query.getFirst("redirect_uri") + "?code=c&state=" + query.getFirst("state");
          call.getResponseHeaders().add("Location", back);
          call.sendResponseHeaders(302, -1);
          call.close();
        });
    server.start();
  }

  /** Registers it as {@code town} with OIDC, and as {@code hub} without. */
  List<String> arguments() {
    return Stream.of(
            "provider.town.issuer-uri=" + address,
            "registration.town.client-id=library",
            "registration.town.client-secret=made-up",
            "registration.town.scope=openid",
            "provider.hub.authorization-uri=" + address + "/auth",
            "provider.hub.token-uri=" + address + "/token",
            "provider.hub.user-info-uri=" + address + "/user",
            "provider.hub.user-name-attribute=id",
            "registration.hub.client-id=library",
            "registration.hub.client-secret=made-up",
            "registration.hub.authorization-grant-type=authorization_code",
            "registration.hub.redirect-uri={baseUrl}/login/oauth2/code/hub")
        .map("--spring.security.oauth2.client."::concat)
        .toList();
  }

  Site.Device logIn(Site.Device device, String registration, String person) throws Exception {
    subject = person;
    assertThat(device.get("/oauth2/authorization/" + registration)).doesNotStartWith("status");
    return device;
  }

  @Override
  public void close() {
    server.stop(0);
  }

  private String description() {
    return """
        {"issuer": "%1$s", "authorization_endpoint": "%1$s/auth", "token_endpoint": "%1$s/token",
         "jwks_uri": "%1$s/keys", "end_session_endpoint": "%1$s/end",
         "subject_types_supported": ["public"]}
        """
        .formatted(address);
  }

  /** The access token has so little time left that each use refreshes it. */
  private String tokens(HttpExchange call) throws IOException {
    boolean isFirst = !new String(call.getRequestBody().readAllBytes(), UTF_8).contains("refresh");
    var claims =
        JwtClaimsSet.builder()
            .issuer(address)
            .subject(subject)
            .audience(List.of("library"))
            .issuedAt(Instant.now())
            .expiresAt(Instant.now().plusSeconds(600))
            .claim("nonce", Objects.toString(nonce))
            .claim("email", email)
            .claim("resource_access", Map.of("library", Map.of("roles", List.of("reader"))));
    var encoder = new NimbusJwtEncoder(new ImmutableJWKSet<>(keys));
    String signed = encoder.encode(JwtEncoderParameters.from(claims.build())).getTokenValue();
    return """
        {"access_token": "%s", "token_type": "Bearer", "expires_in": 1, "refresh_token": "r",
         "id_token": "%s"}
        """
        .formatted(isFirst ? "first" : "refreshed", signed);
  }

  private static void answer(HttpExchange call, String json) throws IOException {
    call.getResponseHeaders().add("Content-Type", "application/json");
    call.sendResponseHeaders(200, 0);
    call.getResponseBody().write(json.getBytes(UTF_8));
    call.close();
  }
}
