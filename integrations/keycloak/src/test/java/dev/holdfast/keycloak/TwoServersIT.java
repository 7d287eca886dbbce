package dev.holdfast.keycloak;

import static dev.holdfast.keycloak.People.user;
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

  /** Release 0.6.0 stored sessions without a stamp, and a cursor's note without the mark. */
  @Test
  void usersAreVisitedAgainAfterAnEarlierReleaseHasRun() throws Exception {
    Realm mixed = create("mixed", "keycloak");
    awaitVisit(mixed, 0);
    mixed.load(user("idle"));
    mixed.path("idle");
    keycloak.execute("delete from fed_user_attribute where name = 'holdfast:cursor'");
    awaitVisit(mixed, 1);
  }

  @Test
  @Override
  void onlyASmallPoolGetsAWarning() throws Exception {
    assertTrue(keycloak.log().contains("raise db-pool-max-size from 30 to at least 52"));
  }
}
