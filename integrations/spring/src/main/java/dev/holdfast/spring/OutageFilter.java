package dev.holdfast.spring;

import jakarta.servlet.DispatcherType;
import jakarta.servlet.Filter;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.lang.System.Logger.Level;
import java.util.Objects;
import java.util.stream.Stream;

/** Sets the {@link CurrentRequest}, and answers with 503 while the cluster is away. */
final class OutageFilter implements Filter {
  private static final System.Logger LOG = System.getLogger(OutageFilter.class.getName());
  private static final String ATTRIBUTE = CurrentRequest.class.getName();

  @Override
  public void doFilter(ServletRequest request, ServletResponse response, FilterChain chain)
      throws IOException, ServletException {
    CurrentRequest current =
        request.getAttribute(ATTRIBUTE) instanceof CurrentRequest earlier
            ? earlier
            : new CurrentRequest();
    request.setAttribute(ATTRIBUTE, current);
    current.request = (HttpServletRequest) request;
    current.response = (HttpServletResponse) response;
    // Spring turns a login that it could not check into 401.
    if (request.getDispatcherType() == DispatcherType.ERROR && current.hasMetOutage()) {
      refuse((HttpServletResponse) response);
      return;
    }
    CurrentRequest outer = CurrentRequest.OF_THREAD.get();
    CurrentRequest.OF_THREAD.set(current);
    try {
      chain.doFilter(request, response);
      // An application's handler of failed logins does that without an error page.
      if (current.hasMetOutage()
          && !response.isCommitted()
          && ((HttpServletResponse) response).getStatus() == HttpServletResponse.SC_UNAUTHORIZED) {
        refuse((HttpServletResponse) response);
      }
    } catch (ServletException | RuntimeException failure) {
      if (response.isCommitted()
          || Stream.<Throwable>iterate(failure, Objects::nonNull, Throwable::getCause)
              .noneMatch(CurrentRequest::isOutage)) {
        throw failure;
      }
      LOG.log(Level.WARNING, "a request ends with 503: " + failure.getMessage());
      refuse((HttpServletResponse) response);
    } finally {
      CurrentRequest.OF_THREAD.set(outer);
    }
  }

  /** The application's error page would need the session. */
  private static void refuse(HttpServletResponse response) throws IOException {
    response.reset();
    response.setStatus(HttpServletResponse.SC_SERVICE_UNAVAILABLE);
    response.setHeader("Cache-Control", "no-store");
    response.setContentType("text/plain");
    response.getWriter().println("The service is not available. Try again in a moment.");
  }
}
