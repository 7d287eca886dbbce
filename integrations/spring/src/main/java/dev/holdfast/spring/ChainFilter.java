package dev.holdfast.spring;

import jakarta.servlet.Filter;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.time.Duration;
import java.util.Objects;
import java.util.function.Supplier;
import org.springframework.context.ApplicationContext;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.security.authentication.AuthenticationManager;
import org.springframework.security.authentication.InternalAuthenticationServiceException;
import org.springframework.security.authentication.event.InteractiveAuthenticationSuccessEvent;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.context.SecurityContext;
import org.springframework.security.core.context.SecurityContextHolderStrategy;
import org.springframework.security.web.DefaultRedirectStrategy;
import org.springframework.security.web.authentication.session.ChangeSessionIdAuthenticationStrategy;
import org.springframework.security.web.authentication.session.SessionAuthenticationStrategy;
import org.springframework.security.web.context.HttpSessionSecurityContextRepository;
import org.springframework.security.web.context.SecurityContextRepository;
import org.springframework.session.security.web.authentication.SpringSessionRememberMeServices;

/**
 * Lets a controller end a login as the chain's own filters do, and leads a login that lacks its
 * second factor to the page for that.
 */
final class ChainFilter implements Filter {
  private static final String ATTRIBUTE = ChainFilter.class.getName();

  private final SecurityContextHolderStrategy contexts;
  private final AuthenticationManager manager;
  private final SecurityContextRepository repository;
  private final SessionAuthenticationStrategy strategy;
  private final ApplicationContext beans;

  /** Null without "remember me". */
  private final Duration remembered;

  /** Null without a second factor. */
  private final String secondFactorPage;

  ChainFilter(
      HttpSecurity http,
      SecurityContextHolderStrategy contexts,
      Duration remembered,
      String secondFactorPage) {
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
    try {
      chain.doFilter(request, response);
    } catch (ServletException | RuntimeException failure) {
      if (!(NestedExceptionUtils.getMostSpecificCause(failure)
          instanceof PendingLogin.Needed needed)) {
        throw failure;
      }
      var asked = (HttpServletRequest) request;
      needed.store(asked, asksToBeRemembered(asked));
      new DefaultRedirectStrategy()
          .sendRedirect(asked, (HttpServletResponse) response, secondFactorPage);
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
      needed.store(request, asksToBeRemembered(request));
      return false;
    } catch (InternalAuthenticationServiceException failed) {
      throw CurrentRequest.get().forController(failed);
    }
  }

  /** Gives the session a new ID and this login. */
  private void begin(
      Authentication login, HttpServletRequest request, HttpServletResponse response) {
    boolean wasAsked = PendingLogin.take(request).filter(PendingLogin::isRemembered).isPresent();
    strategy.onAuthentication(login, request, response);
    SecurityContext context = contexts.createEmptyContext();
    context.setAuthentication(login);
    contexts.setContext(context);
    repository.saveContext(context, request, response);
    if (remembered != null && (wasAsked || asksToBeRemembered(request))) {
      request.getSession().setMaxInactiveInterval((int) remembered.toSeconds());
      request.setAttribute(SpringSessionRememberMeServices.REMEMBER_ME_LOGIN_ATTR, true);
    }
    beans.publishEvent(new InteractiveAuthenticationSuccessEvent(login, HoldfastLogins.class));
  }

  /** The new cookie of a remembered session must outlast the browser, too. */
  void renewCookie(HttpServletRequest request) {
    request.changeSessionId();
    if (remembered != null
        && request.getSession().getMaxInactiveInterval() == remembered.toSeconds()) {
      request.setAttribute(SpringSessionRememberMeServices.REMEMBER_ME_LOGIN_ATTR, true);
    }
  }

  private static boolean asksToBeRemembered(HttpServletRequest request) {
    return Objects.toString(request.getParameter("remember-me"), "").matches("(?i)true|on|yes|1");
  }
}
