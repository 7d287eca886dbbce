package dev.holdfast.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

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
import org.springframework.security.oauth2.client.registration.ClientRegistration;
import org.springframework.security.oauth2.core.AuthorizationGrantType;
import org.springframework.security.oauth2.jwt.JwtClaimsSet;
import org.springframework.security.oauth2.jwt.JwtEncoderParameters;
import org.springframework.security.oauth2.jwt.NimbusJwtEncoder;
import org.springframework.web.util.UriComponentsBuilder;

/** An OpenID provider on the loopback address, at which one person is logged in already. */
final class Issuer implements AutoCloseable {
  volatile String subject;
  volatile String audience;

  private final HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
  private final String address = "http://127.0.0.1:" + server.getAddress().getPort();
  private final JWKSet keys = new JWKSet(new RSAKeyGenerator(2048).keyID("one").generate());
  private volatile String nonce;

  Issuer() throws IOException, JOSEException {
    server.createContext("/keys", call -> answer(call, keys.toString()));
    server.createContext("/token", call -> answer(call, tokens()));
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

  ClientRegistration registration() {
    return ClientRegistration.withRegistrationId("town")
        .clientId("library")
        .clientSecret("made-up")
        .scope("openid")
        .authorizationGrantType(AuthorizationGrantType.AUTHORIZATION_CODE)
        .redirectUri("{baseUrl}/login/oauth2/code/town")
        .authorizationUri(address + "/auth")
        .tokenUri(address + "/token")
        .jwkSetUri(address + "/keys")
        .build();
  }

  @Override
  public void close() {
    server.stop(0);
  }

  private String tokens() {
    var claims =
        JwtClaimsSet.builder()
            .issuer(address)
            .subject(subject)
            .audience(List.of(audience))
            .issuedAt(Instant.now())
            .expiresAt(Instant.now().plusSeconds(600))
            .claim("nonce", nonce)
            .claim("resource_access", Map.of("library", Map.of("roles", List.of("reader"))));
    var encoder = new NimbusJwtEncoder(new ImmutableJWKSet<>(keys));
    return "{\"access_token\": \"a\", \"token_type\": \"Bearer\", \"id_token\": \"%s\"}"
        .formatted(encoder.encode(JwtEncoderParameters.from(claims.build())).getTokenValue());
  }

  private static void answer(HttpExchange call, String json) throws IOException {
    call.getResponseHeaders().add("Content-Type", "application/json");
    call.sendResponseHeaders(200, 0);
    call.getResponseBody().write(json.getBytes(UTF_8));
    call.close();
  }
}
