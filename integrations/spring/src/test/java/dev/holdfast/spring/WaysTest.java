package dev.holdfast.spring;

import apps.Everything;
import java.util.Optional;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.TestFactory;

/** Crosses each way to log in with each way to lose access. {@link PageIT} repeats it on Boot 4. */
class WaysTest extends WithNode {
  private Issuer issuer;
  private Site site;

  @TestFactory
  Stream<DynamicTest> noCellAdmits() throws Exception {
    issuer = new Issuer();
    site = Site.of(Everything.class, arguments(issuer.arguments()));
    return new Ways(this, site, issuer).all(false);
  }

  @AfterEach
  void stop() {
    issuer.close();
    Optional.ofNullable(site).ifPresent(Site::close);
  }
}
