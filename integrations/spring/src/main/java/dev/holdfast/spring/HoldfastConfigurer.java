package dev.holdfast.spring;

import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.function.BiConsumer;
import org.springframework.context.ApplicationContext;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.ProviderManager;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.config.annotation.authentication.builders.AuthenticationManagerBuilder;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.config.annotation.web.configurers.AbstractAuthenticationFilterConfigurer;
import org.springframework.security.config.annotation.web.configurers.AbstractHttpConfigurer;
import org.springframework.security.config.annotation.web.configurers.FormLoginConfigurer;
import org.springframework.security.config.annotation.web.configurers.RememberMeConfigurer;
import org.springframework.security.config.annotation.web.configurers.WebAuthnConfigurer;
import org.springframework.security.config.annotation.web.configurers.X509Configurer;
import org.springframework.security.config.annotation.web.configurers.oauth2.client.OAuth2LoginConfigurer;
import org.springframework.security.config.annotation.web.configurers.oauth2.server.resource.OAuth2ResourceServerConfigurer;
import org.springframework.security.config.annotation.web.configurers.ott.OneTimeTokenLoginConfigurer;
import org.springframework.security.config.annotation.web.configurers.saml2.Saml2LoginConfigurer;
import org.springframework.security.core.authority.mapping.GrantedAuthoritiesMapper;
import org.springframework.security.core.context.SecurityContextHolderStrategy;
import org.springframework.security.web.access.intercept.AuthorizationFilter;
import org.springframework.security.web.authentication.AnonymousAuthenticationFilter;
import org.springframework.security.web.authentication.RememberMeServices;
import org.springframework.security.web.authentication.logout.LogoutFilter;
import org.springframework.security.web.authentication.ott.RedirectOneTimeTokenGenerationSuccessHandler;
import org.springframework.security.web.authentication.rememberme.AbstractRememberMeServices;
import org.springframework.util.ClassUtils;

/**
 * Makes a filter chain one for accounts. The chain checks passwords only against Holdfast, and
 * takes every other principal for a visitor.
 *
 * <p>The start refuses a chain that visibly cannot work. That is only help: safety rests on {@link
 * AccountsOnlyFilter}.
 */
public final class HoldfastConfigurer
    extends AbstractHttpConfigurer<HoldfastConfigurer, HttpSecurity> {
  private static final String OAUTH2 =
      "org.springframework.security.oauth2.client.registration.ClientRegistration";

  /** Spring Security 6 declares exceptions that 7 does not. */
  private interface Setting {
    void apply(HttpSecurity http) throws Exception;
  }

  private final Admissions admissions;
  private final Set<String> ignored = new HashSet<>();
  private AuthenticationProvider passwords;
  private RememberMeParameter remembered;
  private String secondFactorPage;
  private boolean hasOauth2;
  private boolean hasTokens;

  HoldfastConfigurer(Admissions admissions) {
    this.admissions = admissions;
  }

  /**
   * A login with the parameter {@code remember-me} gets a session with this timeout. Once its
   * browser has closed, or been idle for the usual timeout, it is not {@code fullyAuthenticated}.
   */
  public HoldfastConfigurer rememberMe(Duration timeout) {
    if (timeout.toSeconds() < 1 || timeout.compareTo(HoldfastSession.TTL_MAX) > 0) {
      throw new IllegalArgumentException("rememberMe takes one second to ten years");
    }
    remembered = new RememberMeParameter(timeout);
    return set(http -> http.rememberMe(me -> me.rememberMeServices(remembered)));
  }

  /**
   * Sends an account with a second factor to this path after its first one. The page there calls
   * {@link HoldfastLogins#pending} and {@link HoldfastLogins#admit}. Without a page, such accounts
   * are refused.
   */
  public HoldfastConfigurer secondFactor(String path) {
    if (!path.startsWith("/")) {
      throw new IllegalArgumentException("secondFactor takes a path that begins with /");
    }
    secondFactorPage = path;
    return this;
  }

  /** Turns on OAuth2 and OIDC for the accounts that have the issuer's subject as an identifier. */
  public HoldfastConfigurer oauth2Login() {
    return oauth2Login(null);
  }

  /** As {@link #oauth2Login()}, and asks {@code signUp} about a subject without an account. */
  public HoldfastConfigurer oauth2Login(ExternalSignUp signUp) {
    if (!ClassUtils.isPresent(OAUTH2, getClass().getClassLoader())) {
      throw new IllegalStateException("oauth2Login needs spring-boot-starter-oauth2-client");
    }
    if (hasOauth2) {
      throw new IllegalStateException("call the configurer's oauth2Login only once");
    }
    hasOauth2 = true;
    return set(http -> ExternalLogins.addTo(http, admissions, signUp, this::hasSecondFactor));
  }

  /**
   * Turns on Spring's login with one-time tokens. {@code sender} gets a verified address or phone
   * number in its stored spelling, and the token for {@code /login/ott?token=}.
   */
  public HoldfastConfigurer oneTimeTokens(BiConsumer<String, String> sender) {
    hasTokens = true;
    var tokens = new OneTimeTokens(admissions, sender, this::hasSecondFactor);
    var next = new RedirectOneTimeTokenGenerationSuccessHandler("/login/ott");
    return set(
        http ->
            http.oneTimeTokenLogin(
                once ->
                    once.loginProcessingUrl("/login/ott")
                        .tokenService(tokens)
                        .authenticationProvider(tokens)
                        .tokenGenerationSuccessHandler(next)));
  }

  /**
   * Says that these beans of users, providers, managers or mappers are for other chains. This chain
   * never asks such a bean, and the start fails unless the application shows that it knows.
   */
  public HoldfastConfigurer ignoring(String... beanNames) {
    ignored.addAll(List.of(beanNames));
    return this;
  }

  @Override
  public void init(HttpSecurity http) {
    refuseIf(
        has(OAuth2LoginConfigurer.class) && !hasOauth2,
        "http.oauth2Login alone: add h.oauth2Login() to the configurer");
    refuseIf(
        has(OneTimeTokenLoginConfigurer.class) && !hasTokens,
        "http.oneTimeTokenLogin alone: add h.oneTimeTokens(sender) to the configurer");
    Map.<String, Class<?>>of(
            "oauth2ResourceServer", OAuth2ResourceServerConfigurer.class,
            "saml2Login", Saml2LoginConfigurer.class,
            "webAuthn", WebAuthnConfigurer.class,
            "x509", X509Configurer.class)
        .forEach(
            (line, type) ->
                refuseIf(has(type), "http." + line + ": move it to a chain of its own"));
    refuseIf(
        has(RememberMeConfigurer.class) && remembered == null,
        "http.rememberMe: replace it with the configurer's h.rememberMe(timeout)");
    passwords = new PasswordProvider(admissions, hasSecondFactor());
    http.getSharedObject(AuthenticationManagerBuilder.class)
        .parentAuthenticationManager(null)
        .authenticationProvider(passwords);
  }

  @Override
  public void configure(HttpSecurity http) {
    var builder = http.getSharedObject(AuthenticationManagerBuilder.class);
    refuseIf(!isBuilt(builder), "http.authenticationManager: remove that line");
    if (builder.getObject() instanceof ProviderManager manager) {
      for (AuthenticationProvider one : manager.getProviders()) {
        refuseIf(
            one != passwords && one.supports(UsernamePasswordAuthenticationToken.class),
            "http.userDetailsService or http.authenticationProvider ("
                + one.getClass().getName()
                + "): move those users to a chain of their own");
      }
    }
    refuseIf(
        http.getSharedObject(RememberMeServices.class) instanceof AbstractRememberMeServices,
        "a separate cookie for \"remember me\": remove rememberMeServices");
    Object mapper = http.getSharedObject(GrantedAuthoritiesMapper.class);
    ApplicationContext beans = http.getSharedObject(ApplicationContext.class);
    refuseIf(
        mapper != null && ignored.stream().noneMatch(name -> beans.getBean(name) == mapper),
        "a userAuthoritiesMapper: use an AccountAuthorities bean, or name its bean in h.ignoring");
    // Spring's generated page would take the place of the application's.
    refuseIf(
        hasOwnPage(FormLoginConfigurer.class)
            && hasOauth2
            && !hasOwnPage(OAuth2LoginConfigurer.class),
        "two login pages: add http.oauth2Login(o -> o.loginPage(...))");
    refuseIf(
        hasOwnPage(FormLoginConfigurer.class)
            && hasTokens
            && !hasOwnPage(OneTimeTokenLoginConfigurer.class),
        "two login pages: add http.oneTimeTokenLogin(o -> o.loginPage(...))");
    SecurityContextHolderStrategy contexts = getSecurityContextHolderStrategy();
    ChainFilter.Tokens tokens = hasOauth2 ? ExternalLogins.tokensOf(http) : null;
    http.addFilterAfter(
        new ChainFilter(http, contexts, remembered, secondFactorPage, tokens), LogoutFilter.class);
    // The first lets Spring treat a stranger as any visitor. The second comes after own filters.
    http.addFilterBefore(new AccountsOnlyFilter(contexts), AnonymousAuthenticationFilter.class);
    http.addFilterBefore(new AccountsOnlyFilter(contexts), AuthorizationFilter.class);
  }

  boolean ignores(String beanName) {
    return ignored.contains(beanName);
  }

  boolean remembersFor(Duration timeout) {
    return remembered != null && remembered.timeout().toSeconds() == timeout.toSeconds();
  }

  Optional<String> secondFactorPage() {
    return Optional.ofNullable(secondFactorPage);
  }

  private boolean hasSecondFactor() {
    return secondFactorPage != null;
  }

  private HoldfastConfigurer set(Setting setting) {
    try {
      setting.apply(getBuilder());
      return this;
    } catch (RuntimeException failed) {
      throw failed;
    } catch (Exception failed) {
      throw new IllegalStateException(failed);
    }
  }

  @SuppressWarnings({"rawtypes", "unchecked"})
  private boolean has(Class configurer) {
    return getBuilder().getConfigurer(configurer) != null;
  }

  @SuppressWarnings({"rawtypes", "unchecked"})
  private boolean hasOwnPage(Class configurer) {
    return getBuilder().getConfigurer(configurer)
            instanceof AbstractAuthenticationFilterConfigurer login
        && login.isCustomLoginPage();
  }

  /** Spring leaves the builder unused if the chain was given a manager. */
  private static boolean isBuilt(AuthenticationManagerBuilder builder) {
    try {
      return builder.getObject() != null;
    } catch (IllegalStateException unused) {
      return false;
    }
  }

  private static void refuseIf(boolean isWrong, String what) {
    if (isWrong) {
      throw new IllegalStateException("a filter chain for accounts cannot have " + what);
    }
  }
}
