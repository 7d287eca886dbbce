package dev.holdfast.keycloak;

import java.lang.System.Logger.Level;
import org.eclipse.microprofile.config.Config;
import org.eclipse.microprofile.config.ConfigProvider;

/**
 * Checks the size of Keycloak's pool of database connections. A request or a follower holds one
 * connection while {@link Rows#apart} waits for a second. If they can hold all, they wait for each
 * other until they time out.
 */
final class Pool {
  private static final System.Logger LOG = System.getLogger(Pool.class.getName());

  private Pool() {}

  /** It only warns, because installations with a small pool must keep starting. */
  static void check(int followers) {
    Config config = ConfigProvider.getConfig();
    var size = config.getOptionalValue("quarkus.datasource.jdbc.max-size", Integer.class);
    var threads = config.getOptionalValue("quarkus.thread-pool.max-threads", Integer.class);
    if (size.isEmpty() || threads.isEmpty()) {
      LOG.log(Level.WARNING, "cannot check that db-pool-max-size is above http-pool-max-threads");
    } else if (size.get() <= threads.get() + followers) {
      LOG.log(
          Level.WARNING,
          ("logins can stall under load, because some need two database connections: raise"
                  + " db-pool-max-size from %d to at least %d, or lower http-pool-max-threads from"
                  + " %d")
              .formatted(size.get(), threads.get() + followers + 1, threads.get()));
    }
  }
}
