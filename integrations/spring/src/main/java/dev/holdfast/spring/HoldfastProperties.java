package dev.holdfast.spring;

import dev.holdfast.Settings;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.function.Consumer;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;

/**
 * How to reach the cluster. An unset property has the default of {@link Settings}.
 *
 * @param endpoints The client ports of the nodes, as HOST:PORT.
 * @param adminEndpoints The admin ports. The starter itself needs none.
 * @param endpointsOnly Whether to ignore the addresses that nodes advertise.
 * @param cluster The ID that the cluster must have.
 * @param realm The realm of the accounts.
 * @param caller The name of this application, if it has no certificate.
 * @param zone The zone whose nodes get the reads.
 * @param region The region for reads if no node of the zone works.
 * @param timeout How long a call may take with all its attempts.
 * @param closeTimeout How long a shutdown waits for calls in progress.
 * @param callsMax The most calls in progress.
 * @param tlsCa The PEM file of the authorities. It turns TLS on.
 * @param tlsCert The PEM file of this application's certificate.
 * @param tlsKey The PEM file of the certificate's key.
 * @param tlsServerName The name in the nodes' certificates.
 * @param tokenFile The file with a bearer token. It needs TLS.
 * @param spreadReads Whether all voters serve reads, or all nodes of the region if there is one.
 * @param security Logins.
 * @param session HTTP sessions.
 */
@ConfigurationProperties(prefix = "holdfast", ignoreUnknownFields = false)
public record HoldfastProperties(
    List<String> endpoints,
    List<String> adminEndpoints,
    Boolean endpointsOnly,
    String cluster,
    String realm,
    String caller,
    String zone,
    String region,
    Duration timeout,
    Duration closeTimeout,
    Integer callsMax,
    String tlsCa,
    String tlsCert,
    String tlsKey,
    String tlsServerName,
    String tokenFile,
    Boolean spreadReads,
    @DefaultValue Security security,
    @DefaultValue Sessions session) {
  /**
   * Logins.
   *
   * @param enabled Whether accounts log in. An application that uses only the client turns off this
   *     and holdfast.session.enabled.
   * @param failureTime How long a failed login takes at least, to hide who has an account.
   */
  public record Security(
      @DefaultValue("true") boolean enabled, @DefaultValue("300ms") Duration failureTime) {}

  /**
   * HTTP sessions.
   *
   * @param enabled Whether sessions are kept in Holdfast. HoldfastLogins needs that.
   * @param collection The collection for accounts. Sessions without an account are in the realm's
   *     collection whose name is this one and "_guests".
   * @param allowedClasses Further classes that sessions may contain, such as com.shop.Cart or
   *     com.shop.cart.*.
   */
  public record Sessions(
      @DefaultValue("true") boolean enabled,
      @DefaultValue("sessions") String collection,
      @DefaultValue List<String> allowedClasses) {
    /** Applications with separate collections must not share the sessions of guests either. */
    String guestCollection() {
      return collection + "_guests";
    }
  }

  Settings settings() {
    Settings settings = new Settings();
    set("endpoints", endpoints, list -> settings.endpoints(String.join(",", list)));
    set("admin-endpoints", adminEndpoints, list -> settings.adminEndpoints(String.join(",", list)));
    set("endpoints-only", endpointsOnly, settings::endpointsOnly);
    set("cluster", cluster, settings::cluster);
    set("realm", realm, settings::realm);
    set("caller", caller, settings::caller);
    set("zone", zone, settings::zone);
    set("region", region, settings::region);
    set("spread-reads", spreadReads, settings::spreadReads);
    set("timeout", timeout, settings::timeout);
    set("close-timeout", closeTimeout, settings::closeTimeout);
    set("calls-max", callsMax, settings::callsMax);
    set("tls-ca", tlsCa, file -> settings.tlsCa(Path.of(file)));
    set("tls-cert", tlsCert, file -> settings.tlsCert(Path.of(file)));
    set("tls-key", tlsKey, file -> settings.tlsKey(Path.of(file)));
    set("tls-server-name", tlsServerName, settings::tlsServerName);
    set("token-file", tokenFile, file -> settings.tokenFile(Path.of(file)));
    return settings;
  }

  private static <T> void set(String name, T value, Consumer<T> setter) {
    try {
      Optional.ofNullable(value).ifPresent(setter);
    } catch (IllegalArgumentException invalid) {
      throw new IllegalArgumentException("holdfast." + name + ": " + invalid.getMessage());
    }
  }
}
