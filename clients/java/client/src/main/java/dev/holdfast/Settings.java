package dev.holdfast;

import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** How to reach a cluster. It holds the paths of keys, and never a key. */
public final class Settings {
  private static final Pattern DURATION = Pattern.compile("(\\d{1,9})(ms|s|m|h)");
  private static final Map<String, Long> UNITS_MS =
      Map.of("ms", 1L, "s", 1_000L, "m", 60_000L, "h", 3_600_000L);

  List<String> endpoints = List.of();
  List<String> adminEndpoints = List.of();
  String realm = "default";
  String cluster = "";
  String caller = "";
  String zone = "";
  String region = "";
  Duration timeout;
  Path tlsCa;
  Path tlsCert;
  Path tlsKey;
  String tlsServerName;
  Path tokenFile;
  Supplier<String> tokenSupplier;
  int callsMax = 10_000;
  boolean gather = true;
  boolean endpointsOnly;
  boolean spreadReads;
  Duration closeTimeout = Duration.ofSeconds(5);
  Executor executor;
  Supplier<String> traceparent;
  Consumer<AttemptReport> onAttempt;

  /** Settings without endpoints, for the realm {@code default}. */
  public Settings() {}

  /** Reads variables such as {@code HOLDFAST_ENDPOINTS}, as the command does. */
  public static Settings from(Map<String, String> variables) {
    Settings settings = new Settings();
    Map<String, Consumer<String>> setters =
        Map.ofEntries(
            Map.entry("HOLDFAST_ENDPOINTS", settings::endpoints),
            Map.entry("HOLDFAST_ADMIN_ENDPOINTS", settings::adminEndpoints),
            Map.entry(
                "HOLDFAST_ENDPOINTS_ONLY",
                text -> settings.endpointsOnly(flag("HOLDFAST_ENDPOINTS_ONLY", text))),
            Map.entry("HOLDFAST_CLUSTER", settings::cluster),
            Map.entry("HOLDFAST_REALM", settings::realm),
            Map.entry("HOLDFAST_CALLER", settings::caller),
            Map.entry("HOLDFAST_ZONE", settings::zone),
            Map.entry("HOLDFAST_REGION", settings::region),
            Map.entry(
                "HOLDFAST_SPREAD_READS",
                text -> settings.spreadReads(flag("HOLDFAST_SPREAD_READS", text))),
            Map.entry("HOLDFAST_TIMEOUT", text -> settings.timeout(duration(text))),
            Map.entry("HOLDFAST_TOKEN_FILE", text -> settings.tokenFile(Path.of(text))),
            Map.entry("HOLDFAST_TLS_CA", text -> settings.tlsCa(Path.of(text))),
            Map.entry("HOLDFAST_TLS_CERT", text -> settings.tlsCert(Path.of(text))),
            Map.entry("HOLDFAST_TLS_KEY", text -> settings.tlsKey(Path.of(text))),
            Map.entry("HOLDFAST_TLS_SERVER_NAME", settings::tlsServerName));
    setters.forEach(
        (name, setter) -> {
          String value = variables.get(name);
          if (value != null && !value.isBlank()) {
            setter.accept(value.strip());
          }
        });
    return settings;
  }

  /** The client ports of the nodes, as {@code HOST:PORT,HOST:PORT}. One that works is enough. */
  public Settings endpoints(String addresses) {
    endpoints = addresses(addresses);
    return this;
  }

  /** The admin ports. Only the services for realms, access and the cluster need them. */
  public Settings adminEndpoints(String addresses) {
    adminEndpoints = addresses(addresses);
    return this;
  }

  /** Whether the client ignores the addresses that nodes name. */
  public Settings endpointsOnly(boolean only) {
    endpointsOnly = only;
    return this;
  }

  /** The ID of the cluster. Other clusters refuse all calls. Default: the first that answers. */
  public Settings cluster(String id) {
    if (!id.matches("[ -~]*")) {
      throw new IllegalArgumentException(
          "the cluster's ID (HOLDFAST_CLUSTER) must be printable ASCII");
    }
    cluster = id;
    return this;
  }

  /** The realm of {@link Accounts} and {@link Items}, such as {@code default}. */
  public Settings realm(String id) {
    realm = segment("realm", id);
    return this;
  }

  /** The name of this caller, if it has no certificate. Request IDs belong to a caller. */
  public Settings caller(String name) {
    caller = name;
    return this;
  }

  /** The caller's zone, as {@code node.zone} names it. Reads go to its nodes while they work. */
  public Settings zone(String name) {
    zone = name;
    return this;
  }

  /** The region for reads if no node of the zone works. Default: that of the zone's nodes. */
  public Settings region(String name) {
    region = name;
    return this;
  }

  /** Whether reads are spread over all voters, or over all nodes of the caller's region. */
  public Settings spreadReads(boolean spread) {
    spreadReads = spread;
    return this;
  }

  /** How long a call may take with all its attempts. Default: the method's, and at least 10 s. */
  public Settings timeout(Duration limit) {
    timeout = positive(limit);
    return this;
  }

  /** Turns TLS on. The PEM file has the authorities that sign the nodes' certificates. */
  public Settings tlsCa(Path file) {
    tlsCa = file;
    return this;
  }

  /** This client's certificate. The client notices a renewed file within five seconds. */
  public Settings tlsCert(Path file) {
    tlsCert = file;
    return this;
  }

  /** The key of this client's certificate, as PKCS #8 without a password. */
  public Settings tlsKey(Path file) {
    tlsKey = file;
    return this;
  }

  /** The name in the nodes' certificates, if it differs from the host of the endpoint. */
  public Settings tlsServerName(String name) {
    tlsServerName = name;
    return this;
  }

  /**
   * The file with this client's bearer token, in the place of a supplier. It needs TLS. The client
   * notices a renewed file within a second, or as soon as the old token has expired.
   */
  public Settings tokenFile(Path file) {
    tokenFile = file;
    tokenSupplier = null;
    return this;
  }

  /**
   * Returns this client's bearer token, in the place of a file. It needs TLS. It is asked for each
   * attempt, so it should cache its token. It runs on several threads of the client, and may block.
   */
  public Settings tokenSupplier(Supplier<String> current) {
    tokenSupplier = current;
    tokenFile = null;
    return this;
  }

  /** The most calls in progress. Further ones fail at once, and have no effect. Default: 10,000. */
  public Settings callsMax(int calls) {
    if (calls < 1) {
      throw new IllegalArgumentException("callsMax must be at least 1");
    }
    callsMax = calls;
    return this;
  }

  /** Whether concurrent calls are combined into batches. Default: true. */
  public Settings gather(boolean combine) {
    gather = combine;
    return this;
  }

  /** How long {@link Holdfast#close} waits for calls in progress. Default: 5 seconds. */
  public Settings closeTimeout(Duration limit) {
    closeTimeout = limit.isZero() ? limit : positive(limit);
    return this;
  }

  /**
   * Completes futures, and runs the edits of asynchronous updates. It must use threads of its own,
   * because network threads submit the work. By default, threads are added while all are busy.
   */
  public Settings executor(Executor callbacks) {
    executor = callbacks;
    return this;
  }

  /**
   * Returns the W3C {@code traceparent} of the current span, or null. It runs on the thread that
   * makes a call.
   */
  public Settings traceparent(Supplier<String> current) {
    traceparent = current;
    return this;
  }

  /** Gets a report of each attempt. It runs on a network thread, and must not block. */
  public Settings onAttempt(Consumer<AttemptReport> listener) {
    onAttempt = listener;
    return this;
  }

  /**
   * Makes a client, which connects at its first call.
   *
   * @throws IllegalArgumentException if there are no endpoints, a TLS file cannot be used, or there
   *     is a token without TLS
   */
  public Holdfast connect() {
    if (endpoints.isEmpty()) {
      throw new IllegalArgumentException(
          "there are no endpoints: set HOLDFAST_ENDPOINTS, or call Settings.endpoints");
    }
    return new Holdfast(new Connection(this), realm, Options.NONE.withTimeout(timeout));
  }

  static Duration positive(Duration limit) {
    if (limit.isNegative() || limit.isZero() || limit.toDays() > 365) {
      throw new IllegalArgumentException("a timeout must be positive, and at most a year");
    }
    return limit;
  }

  /** Refuses a part of a name that would make it the name of something else. */
  static String segment(String what, String id) {
    if (id.isEmpty() || id.indexOf('/') >= 0) {
      throw new IllegalArgumentException(what + " must not be empty or contain a slash");
    }
    return id;
  }

  private static List<String> addresses(String text) {
    return Arrays.stream(text.split(",")).map(String::strip).filter(one -> !one.isEmpty()).toList();
  }

  private static boolean flag(String name, String text) {
    if (!text.equals("true") && !text.equals("false")) {
      throw new IllegalArgumentException(name + " must be true or false");
    }
    return text.equals("true");
  }

  private static Duration duration(String text) {
    Matcher parts = DURATION.matcher(text);
    if (!parts.matches()) {
      throw new IllegalArgumentException("HOLDFAST_TIMEOUT must look like 500ms, 10s or 2m");
    }
    return Duration.ofMillis(Long.parseLong(parts.group(1)) * UNITS_MS.get(parts.group(2)));
  }
}
