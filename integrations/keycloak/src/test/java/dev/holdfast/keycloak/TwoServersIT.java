package dev.holdfast.keycloak;

import static org.junit.jupiter.api.Assertions.assertTrue;

import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.Test;

/** The same stories on a cluster of Keycloak. Sessions begin on one server, and go to the other. */
class TwoServersIT extends StampIT {
  @Override
  Keycloak open() throws Exception {
    return Keycloak.pair();
  }

  @AfterAll
  void stop() {
    if (keycloak != null) {
      keycloak.stop();
    }
  }

  @Test
  void theServersFormOneCluster() throws Exception {
    assertTrue(keycloak.log().lines().anyMatch(one -> one.matches(".*cluster view.* \\(2\\) .*")));
  }

  @Test
  @Override
  void onlyASmallPoolGetsAWarning() throws Exception {
    assertTrue(keycloak.log().contains("raise db-pool-max-size from 30 to at least 52"));
  }
}
