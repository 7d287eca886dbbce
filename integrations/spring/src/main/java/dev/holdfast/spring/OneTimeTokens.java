package dev.holdfast.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Item;
import dev.holdfast.Items;
import dev.holdfast.LoginRecord;
import dev.holdfast.OwnedItem;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.Instant;
import java.util.Base64;
import java.util.Objects;
import java.util.Optional;
import java.util.function.BiConsumer;
import java.util.function.BooleanSupplier;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.ott.DefaultOneTimeToken;
import org.springframework.security.authentication.ott.GenerateOneTimeTokenRequest;
import org.springframework.security.authentication.ott.OneTimeToken;
import org.springframework.security.authentication.ott.OneTimeTokenAuthenticationProvider;
import org.springframework.security.authentication.ott.OneTimeTokenAuthenticationToken;
import org.springframework.security.authentication.ott.OneTimeTokenService;
import org.springframework.security.core.Authentication;
import org.springframework.security.crypto.keygen.Base64StringKeyGenerator;
import org.springframework.security.crypto.keygen.StringKeyGenerator;

/**
 * Keeps an account's latest token as an item among its sessions, so it ends with them. There is
 * only one, because a stranger can ask for tokens, and must not fill the collection.
 *
 * <p>A token is a secret, a dot and the account's ID in Base64. The item has the token's hash, a
 * space, and the address to which it was sent.
 */
record OneTimeTokens(
    Admissions admissions, BiConsumer<String, String> sender, BooleanSupplier hasSecondFactorPage)
    implements OneTimeTokenService, AuthenticationProvider {
  private static final System.Logger LOG = System.getLogger(OneTimeTokens.class.getName());
  private static final String PREFIX = "token/";
  private static final String METHOD = "one_time_token";
  private static final Base64.Encoder BASE64 = Base64.getUrlEncoder().withoutPadding();
  private static final StringKeyGenerator SECRETS = new Base64StringKeyGenerator(BASE64);

  /** Lets Spring's provider make the result, which differs between Spring Security 6 and 7. */
  private record Consumed(String accountId) implements OneTimeTokenService {
    @Override
    public OneTimeToken generate(GenerateOneTimeTokenRequest request) {
      throw new UnsupportedOperationException();
    }

    @Override
    public OneTimeToken consume(OneTimeTokenAuthenticationToken request) {
      return new DefaultOneTimeToken(request.getTokenValue(), accountId, Instant.now());
    }
  }

  /** The result admits nobody. Its name is as typed, and that may be a stranger's mailbox. */
  @Override
  public OneTimeToken generate(GenerateOneTimeTokenRequest request) {
    CurrentRequest.get()
        .call(() -> admissions.holdfast().logins().only().find(request.getUsername()))
        .filter(LoginRecord::isActive)
        .filter(
            login ->
                login.identifierVerified()
                    || LoginChecks.refuse(login, "a one-time token needs a verified address"))
        .ifPresent(login -> send(login, request.getExpiresIn()));
    return new DefaultOneTimeToken(
        "sent", request.getUsername(), Instant.now().plus(request.getExpiresIn()));
  }

  @Override
  public OneTimeToken consume(OneTimeTokenAuthenticationToken request) {
    throw new UnsupportedOperationException("only the filter chain takes a one-time token");
  }

  @Override
  public boolean supports(Class<?> request) {
    return OneTimeTokenAuthenticationToken.class.isAssignableFrom(request);
  }

  @Override
  public Authentication authenticate(Authentication request) {
    String token = Objects.toString(((OneTimeTokenAuthenticationToken) request).getTokenValue());
    HoldfastUser user = admissions.checks().decide(() -> logIn(token.strip()));
    return new OneTimeTokenAuthenticationProvider(new Consumed(user.getUsername()), id -> user)
        .authenticate(request);
  }

  private void send(LoginRecord login, Duration lifetime) {
    String id = login.accountId();
    String token = SECRETS.generateKey() + "." + BASE64.encodeToString(id.getBytes(UTF_8));
    byte[] value = (SessionKeys.hashOf(token) + " " + login.identifier()).getBytes(UTF_8);
    // The item is no login: its token is only a first factor.
    Items stamped =
        items()
            .withSessionStamp(login.sessionStamp())
            .waivingSecondFactor(METHOD)
            .expiringAfter(lifetime);
    try {
      CurrentRequest.get().run(() -> stamped.put(id, PREFIX + id, value));
    } catch (HoldfastException refused) {
      if (!HoldfastSessions.ENDED.contains(refused.reason())) {
        throw refused;
      }
      LOG.log(Level.INFO, "the account " + id + " gets no token: " + refused.reason());
      return;
    }
    sender.accept(login.identifier(), token);
  }

  private Optional<HoldfastUser> logIn(String token) {
    Item item =
        accountIn(token)
            .flatMap(id -> items().lookup(PREFIX + id))
            .map(OwnedItem::item)
            .orElse(null);
    String start = SessionKeys.hashOf(token) + " ";
    String value = item == null ? "" : new String(item.data(), UTF_8);
    if (!value.startsWith(start)) {
      return Optional.empty();
    }
    // The take succeeds only if the sessions have not ended, so the record has the token's stamp.
    Optional<LoginRecord> login = admissions.logins().find(value.substring(start.length()));
    Holdfast holdfast = admissions.holdfast();
    holdfast
        .transaction()
        .take(items().ifMatch(item.etag()), item.accountId(), item.key())
        .commit();
    return login
        .filter(now -> now.accountId().equals(item.accountId()) && now.identifierVerified())
        .flatMap(
            now ->
                admissions.afterFirstFactor(
                    now,
                    METHOD,
                    id -> holdfast.logins().succeeded(id, METHOD),
                    hasSecondFactorPage.getAsBoolean()));
  }

  private static Optional<String> accountIn(String token) {
    try {
      byte[] id = Base64.getUrlDecoder().decode(token.substring(token.indexOf('.') + 1));
      return Optional.of(new String(id, UTF_8));
    } catch (IllegalArgumentException malformed) {
      return Optional.empty();
    }
  }

  private Items items() {
    return admissions.holdfast().items(admissions.properties().session().collection());
  }
}
