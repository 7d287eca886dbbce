package dev.holdfast.spring;

import org.springframework.beans.DirectFieldAccessor;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.session.Session;
import org.springframework.session.SessionRepository;
import org.springframework.session.web.http.SessionRepositoryFilter;

/**
 * The repository as Spring's filter sees it. It finds no session by the handle from a list, because
 * that is made from the item's key, which is no secret. Nor does it find the grant of a cookie.
 */
record BrowserSessions<S extends Session>(SessionRepository<S> all)
    implements SessionRepository<S> {
  /** Gives it to each filter. If a release of Spring lacks the field, the start fails. */
  static final class Installer implements BeanPostProcessor {
    private static final String FIELD = "sessionRepository";

    @Override
    public Object postProcessBeforeInitialization(Object bean, String name) {
      if (bean instanceof SessionRepositoryFilter) {
        var fields = new DirectFieldAccessor(bean);
        var all = (SessionRepository<?>) fields.getPropertyValue(FIELD);
        fields.setPropertyValue(FIELD, new BrowserSessions<>(all));
      }
      return bean;
    }
  }

  @Override
  public S findById(String id) {
    return HoldfastSessionRepository.isInternal(id) ? null : all.findById(id);
  }

  @Override
  public S createSession() {
    return all.createSession();
  }

  @Override
  public void save(S session) {
    all.save(session);
  }

  @Override
  public void deleteById(String id) {
    all.deleteById(id);
  }
}
