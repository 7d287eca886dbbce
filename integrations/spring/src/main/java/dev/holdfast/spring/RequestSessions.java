package dev.holdfast.spring;

import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.session.Session;
import org.springframework.session.SessionRepository;

/**
 * The repository as Spring's filter sees it. It finds no session by the handle from a list, because
 * that is made from the item's key, which is no secret. And it reads a session once for each
 * request, although the filter asks again after each save.
 */
record RequestSessions<S extends Session>(SessionRepository<S> all, RememberedLogins remembered)
    implements SessionRepository<S> {
  private static final class Read {
    final Map<String, Optional<Session>> byId = new ConcurrentHashMap<>();
  }

  @Override
  @SuppressWarnings("unchecked")
  public S findById(String id) {
    if (id.startsWith(SessionKeys.HANDLE)) {
      return null;
    }
    return (S) read().computeIfAbsent(id, this::find).orElse(null);
  }

  @Override
  public S createSession() {
    return all.createSession();
  }

  @Override
  public void save(S session) {
    remembered.beforeSave(session);
    all.save(session);
  }

  @Override
  public void deleteById(String id) {
    read().clear();
    all.deleteById(id);
  }

  private Optional<Session> find(String id) {
    Session session = all.findById(id);
    if (session != null) {
      remembered.afterRead((HoldfastSession) session);
    }
    return Optional.ofNullable(session);
  }

  private static Map<String, Optional<Session>> read() {
    return CurrentRequest.get().part(Read.class, Read::new).byId;
  }
}
