package dev.holdfast.spring;

import jakarta.servlet.Filter;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletResponse;
import java.io.IOException;
import java.util.function.Supplier;
import org.springframework.security.authentication.AnonymousAuthenticationToken;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.context.SecurityContext;
import org.springframework.security.core.context.SecurityContextHolderStrategy;
import org.springframework.util.function.SingletonSupplier;

/**
 * Hides every principal that Holdfast has not made. Filter chains share a session, so it may have a
 * login of another chain. That login stays in the session.
 *
 * <p>It also hides an account that was kept anywhere but in {@link HoldfastSessions}, because no
 * ban would reach it there.
 */
record AccountsOnlyFilter(SecurityContextHolderStrategy contexts) implements Filter {
  @Override
  public void doFilter(ServletRequest request, ServletResponse response, FilterChain chain)
      throws IOException, ServletException {
    Supplier<SecurityContext> given = contexts.getDeferredContext();
    // A public page must not cost a read of the session.
    contexts.setDeferredContext(SingletonSupplier.of(() -> checked(given.get())));
    chain.doFilter(request, response);
  }

  private SecurityContext checked(SecurityContext context) {
    Authentication login = context.getAuthentication();
    boolean stays =
        login == null
            || login instanceof AnonymousAuthenticationToken
            || login.getPrincipal() instanceof HoldfastUser user && user.isConfirmed;
    return stays ? context : contexts.createEmptyContext();
  }
}
