package dev.holdfast.spring;

import dev.holdfast.Settings;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.function.Consumer;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.ConstructorBinding;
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
 * @param security Logins with passwords.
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
  /** Spring binds the properties with this constructor. */
  @ConstructorBinding
  public HoldfastProperties {}

  /** Leaves {@code spreadReads} unset. */
  public HoldfastProperties(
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
      Security security,
      Sessions session) {
    this(
        endpoints,
        adminEndpoints,
        endpointsOnly,
        cluster,
        realm,
        caller,
        zone,
        region,
        timeout,
        closeTimeout,
        callsMax,
        tlsCa,
        tlsCert,
        tlsKey,
        tlsServerName,
        tokenFile,
        null,
        security,
        session);
  }

  /** Leaves {@code tokenFile} and {@code spreadReads} unset. */
  public HoldfastProperties(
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
      Security security,
      Sessions session) {
    this(
        endpoints,
        adminEndpoints,
        endpointsOnly,
        cluster,
        realm,
        caller,
        zone,
        region,
        timeout,
        closeTimeout,
        callsMax,
        tlsCa,
        tlsCert,
        tlsKey,
        tlsServerName,
        null,
        security,
        session);
  }

  /**
   * Logins with passwords.
   *
   * @param enabled Whether Spring Security checks passwords against Holdfast.
   * @param failureTime How long a failed login takes at least, to hide who has an account.
   * @param ownPasswords whether the application's own hash logs in an account without credentials
   * @param otherAccounts Whether a manager that was given the starter's provider admits accounts
   *     that the application's own checks lack or refuse.
   * @param shareUsers Whether every filter chain gets the application's only service, provider or
   *     manager bean. If this is not set, the start fails where that is in doubt.
   * @param wiring The release whose wiring an application without a HoldfastLogins bean gets: 0.4.0
   *     or 0.5.0. If this is not set, it is 0.5.0, with a warning where that may be wrong.
   */
  public record Security(
      @DefaultValue("true") boolean enabled,
      @DefaultValue("300ms") Duration failureTime,
      @DefaultValue("false") boolean ownPasswords,
      @DefaultValue("false") boolean otherAccounts,
      Boolean shareUsers,
      String wiring) {
    /** Spring binds the properties with this constructor. */
    @ConstructorBinding
    public Security {
      if (wiring != null && !List.of("0.4.0", "0.5.0").contains(wiring)) {
        throw new IllegalArgumentException("holdfast.security.wiring must be 0.4.0 or 0.5.0");
      }
    }

    /** Leaves {@code wiring} unset. */
    public Security(
        boolean enabled,
        Duration failureTime,
        boolean ownPasswords,
        boolean otherAccounts,
        Boolean shareUsers) {
      this(enabled, failureTime, ownPasswords, otherAccounts, shareUsers, null);
    }

    /** Leaves {@code ownPasswords} and {@code otherAccounts} off. */
    public Security(boolean enabled, Duration failureTime) {
      this(enabled, failureTime, false, false, null);
    }
  }

  /**
   * HTTP sessions.
   *
   * @param enabled Whether sessions are kept in Holdfast.
   * @param collection The collection for accounts. Sessions without an account are in the realm's
   *     collection whose name is this one and "_guests".
   * @param guestAccount The account that stands in until the realm's collection is declared.
   * @param surviveLockout Whether sessions go on while wrong passwords have locked the account.
   * @param allowedClasses Further classes that sessions may contain, such as com.shop.Cart or
   *     com.shop.cart.*.
   */
  public record Sessions(
      @DefaultValue("true") boolean enabled,
      @DefaultValue("sessions") String collection,
      @DefaultValue("spring-guests") String guestAccount,
      boolean surviveLockout,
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
