package dev.holdfast.spring;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.time.Duration;
import java.util.Objects;
import org.springframework.security.core.Authentication;
import org.springframework.security.web.authentication.RememberMeServices;
import org.springframework.session.security.web.authentication.SpringSessionRememberMeServices;

/** Gives a login that asks for it a long session. {@link RememberedLogins} does the rest. */
record RememberMeParameter(Duration timeout) implements RememberMeServices {
  static boolean isIn(HttpServletRequest request) {
    return Objects.toString(request.getParameter("remember-me"), "").matches("(?i)true|on|yes|1");
  }

  void remember(HttpServletRequest request) {
    request.getSession().setMaxInactiveInterval((int) timeout.toSeconds());
    request.setAttribute(SpringSessionRememberMeServices.REMEMBER_ME_LOGIN_ATTR, true);
  }

  @Override
  public void loginSuccess(
      HttpServletRequest request, HttpServletResponse response, Authentication login) {
    if (isIn(request)) {
      remember(request);
    }
  }

  @Override
  public Authentication autoLogin(HttpServletRequest request, HttpServletResponse response) {
    // The session has the login.
    return null;
  }

  @Override
  public void loginFail(HttpServletRequest request, HttpServletResponse response) {
    // As in plain Spring, a wrong password leaves the session's login alone.
  }
}
