package dev.holdfast.spring;

import jakarta.servlet.Filter;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.io.Serializable;
import java.time.Instant;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Supplier;
import org.springframework.context.ApplicationContext;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.security.authentication.AuthenticationManager;
import org.springframework.security.authentication.InternalAuthenticationServiceException;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.authentication.event.AuthenticationSuccessEvent;
import org.springframework.security.authentication.event.InteractiveAuthenticationSuccessEvent;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.context.SecurityContext;
import org.springframework.security.core.context.SecurityContextHolderStrategy;
import org.springframework.security.web.DefaultRedirectStrategy;
import org.springframework.security.web.authentication.WebAuthenticationDetails;
import org.springframework.security.web.authentication.session.ChangeSessionIdAuthenticationStrategy;
import org.springframework.security.web.authentication.session.SessionAuthenticationStrategy;
import org.springframework.security.web.context.HttpSessionSecurityContextRepository;
import org.springframework.security.web.context.SecurityContextRepository;

/**
 * Lets a controller end a login as the chain's own filters do, and leads a login that lacks its
 * second factor to the page for that. It reports each wrong {@link Guess} of that page.
 */
final class ChainFilter implements Filter {
  private static final String ATTRIBUTE = ChainFilter.class.getName();

  /** Saves the {@link PendingLogin#tokens} of a login that is complete. */
  interface Tokens {
    void save(
        List<Serializable> tokens,
        Authentication login,
        HttpServletRequest request,
        HttpServletResponse response);
  }

  private final SecurityContextHolderStrategy contexts;
  private final AuthenticationManager manager;
  private final SecurityContextRepository repository;
  private final SessionAuthenticationStrategy strategy;
  private final ApplicationContext beans;

  /** Null without "remember me". */
  private final RememberMeParameter remembered;

  /** Null without a second factor. */
  private final String secondFactorPage;

  /** Null without OAuth2. */
  private final Tokens tokens;

  ChainFilter(
      HttpSecurity http,
      SecurityContextHolderStrategy contexts,
      RememberMeParameter remembered,
      String secondFactorPage,
      Tokens tokens) {
    this.tokens = tokens;
    this.contexts = contexts;
    this.remembered = remembered;
    this.secondFactorPage = secondFactorPage;
    manager = http.getSharedObject(AuthenticationManager.class);
    beans = http.getSharedObject(ApplicationContext.class);
    repository =
        Objects.requireNonNullElseGet(
            http.getSharedObject(SecurityContextRepository.class),
            HttpSessionSecurityContextRepository::new);
    strategy =
        Objects.requireNonNullElseGet(
            http.getSharedObject(SessionAuthenticationStrategy.class),
            ChangeSessionIdAuthenticationStrategy::new);
  }

  static ChainFilter of(HttpServletRequest request) {
    if (request.getAttribute(ATTRIBUTE) instanceof ChainFilter chain) {
      return chain;
    }
    throw new IllegalStateException("this request's filter chain lacks logins.configurer()");
  }

  @Override
  public void doFilter(ServletRequest request, ServletResponse response, FilterChain chain)
      throws IOException, ServletException {
    request.setAttribute(ATTRIBUTE, this);
    var answer = (HttpServletResponse) response;
    try {
      chain.doFilter(
          request, hasSecondFactorPage() ? Guess.reportedBefore(answer, request) : answer);
    } catch (ServletException | RuntimeException failure) {
      if (!(NestedExceptionUtils.getMostSpecificCause(failure)
          instanceof PendingLogin.Needed needed)) {
        throw failure;
      }
      var asked = (HttpServletRequest) request;
      needed.store(asked);
      new DefaultRedirectStrategy().sendRedirect(asked, answer, secondFactorPage);
    } finally {
      // An asynchronous request passes this filter again when its controller is done.
      if (!request.isAsyncStarted()) {
        Guess.report(request);
      }
    }
  }

  AuthenticationManager manager() {
    return manager;
  }

  boolean hasSecondFactorPage() {
    return secondFactorPage != null;
  }

  /** Returns false if the login now waits for its second factor. */
  boolean logIn(
      Supplier<Authentication> check, HttpServletRequest request, HttpServletResponse response) {
    try {
      begin(check.get(), request, response);
      return true;
    } catch (PendingLogin.Needed needed) {
      needed.store(request);
      return false;
    } catch (InternalAuthenticationServiceException failed) {
      throw CurrentRequest.get().forController(failed);
    }
  }

  /**
   * Makes the login after a factor that the application has checked, and announces it as a manager
   * would. It has all that the account's earlier factors in this session have shown.
   */
  Authentication complete(
      Admissions.Admitted last, HttpServletRequest request, HttpServletResponse response) {
    HoldfastUser user = last.user();
    var factors = new LoginFactors().add(last.method(), Instant.now());
    Optional<PendingLogin> first =
        PendingLogin.of(request, user).filter(pending -> pending.method() != null);
    first.ifPresent(pending -> factors.add(pending.method(), pending.start()));
    var authorities = factors.keep(contexts.getContext().getAuthentication(), user).beside(user);
    Authentication external = first.map(PendingLogin::external).orElse(null);
    Authentication login;
    if (external == null) {
      var plain = UsernamePasswordAuthenticationToken.authenticated(user, null, authorities);
      plain.setDetails(new WebAuthenticationDetails(request));
      login = plain;
    } else {
      HoldfastUser principal = ((HoldfastUser) external.getPrincipal()).withClaimsFor(user);
      login = principal.loginLike(external, authorities).orElseThrow();
      if (tokens != null) {
        tokens.save(first.get().tokens(), login, request, response);
      }
    }
    beans.publishEvent(new AuthenticationSuccessEvent(login));
    return login;
  }

  /** Gives the session a new ID and this login. */
  private void begin(
      Authentication login, HttpServletRequest request, HttpServletResponse response) {
    boolean wasAsked =
        SessionLogins.userOf(login)
            .flatMap(user -> PendingLogin.of(request, user))
            .filter(PendingLogin::isRemembered)
            .isPresent();
    PendingLogin.remove(request);
    strategy.onAuthentication(login, request, response);
    SecurityContext context = contexts.createEmptyContext();
    context.setAuthentication(login);
    contexts.setContext(context);
    repository.saveContext(context, request, response);
    if (remembered != null && (wasAsked || RememberMeParameter.isIn(request))) {
      remembered.remember(request);
    }
    beans.publishEvent(new InteractiveAuthenticationSuccessEvent(login, HoldfastLogins.class));
  }
}
