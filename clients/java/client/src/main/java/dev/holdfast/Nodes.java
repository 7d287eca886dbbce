package dev.holdfast;

import io.grpc.ManagedChannel;
import java.net.URI;
import java.net.URISyntaxException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;

/**
 * Chooses the node for the next attempt: the leader if it is known, otherwise the endpoints in
 * turn. Any node can handle any request, but calling the leader saves a hop. An address that has
 * just failed is not accepted as leader for a while, because followers keep naming a dead leader
 * until they have elected another one.
 *
 * <p>An address is not a node. A firewall may hide an address that a node names, so such an address
 * gets calls only after it has answered a probe. A balancer may have a better node behind an
 * address, so a failed attempt replaces the connection.
 */
final class Nodes {
  private static final long DISTRUST_NS = TimeUnit.MILLISECONDS.toNanos(1_500);

  /** Another thread may have picked a connection just before it was replaced. */
  private static final long RETIRE_NS = TimeUnit.MILLISECONDS.toNanos(250);

  /** Which node a set of nodes prefers. */
  enum Preference {
    LEADER,
    FOLLOWER,
    CONFIGURED
  }

  private final Connection connection;
  private final Certificates certificates;
  private final Preference preference;
  private final List<String> seeds;
  private final Map<String, Link> links = new HashMap<>();
  private final Map<String, Long> distrustedUntilNs = new HashMap<>();

  /** Channels that take no new attempts, but may still have streams. */
  private final List<ManagedChannel> retired = new ArrayList<>();

  private int cursor;
  private String leader;
  private boolean closed;

  Nodes(
      Connection connection,
      List<String> endpoints,
      Certificates certificates,
      Preference preference) {
    this.connection = connection;
    this.certificates = certificates;
    this.preference = preference;
    seeds = endpoints.stream().map(this::canonical).toList();
    cursor = seeds.isEmpty() ? 0 : ThreadLocalRandom.current().nextInt(seeds.size());
  }

  int size() {
    return seeds.size();
  }

  boolean areAllAmong(Set<String> addresses) {
    return addresses.containsAll(seeds);
  }

  synchronized Link pick() {
    String address = seeds.get(cursor);
    if (preference == Preference.LEADER) {
      if (leader != null && !leader.equals(address) && hasAnswered(leader)) {
        address = leader;
      }
    } else if (preference == Preference.FOLLOWER) {
      for (int offset = seeds.size() - 1; offset >= 0; offset--) {
        String seed = seeds.get((cursor + offset) % seeds.size());
        if (!seed.equals(leader) && !isDistrusted(seed)) {
          address = seed;
        }
      }
    }
    return to(address);
  }

  /** Whether an address that a node has named may get calls now. It never waits. */
  boolean hasAnswered(String address) {
    return probe(address).getNow(false);
  }

  /** Finds out in the background whether an address that a node has named may get calls. */
  synchronized CompletableFuture<Boolean> probe(String address) {
    if (closed || connection.endpointsOnly && !seeds.contains(address)) {
      return CompletableFuture.completedFuture(false);
    }
    if (to(address).isGivenUp()) {
      retire(links.remove(address));
    }
    return to(address).probe(work -> connection.after(0, work));
  }

  /** The leader, or null if it is not known. */
  synchronized String leader() {
    return leader;
  }

  /** Whether an address that a node has named can be called. */
  boolean isAddress(String address) {
    try {
      return canonical(address).equals(address);
    } catch (IllegalArgumentException invalid) {
      return false;
    }
  }

  synchronized Link to(String address) {
    if (closed) {
      throw new IllegalStateException("the client is closed");
    }
    return links.computeIfAbsent(
        address,
        missing -> {
          URI parts = URI.create("//" + missing);
          String host = parts.getHost().replace("[", "").replace("]", "");
          return new Link(missing, certificates.open(host, parts.getPort()), connection);
        });
  }

  /** Notes the leader that a node has named. */
  synchronized void leaderIs(String address) {
    if (address == null || address.equals(leader) || isDistrusted(address)) {
      return;
    }
    try {
      setLeader(canonical(address));
    } catch (IllegalArgumentException invalid) {
      // The endpoints still work, through forwarding.
      setLeader(null);
    }
  }

  /** Notes that an attempt has failed, and that another node or connection may work. */
  synchronized void failed(Link link, boolean sent) {
    if (links.get(link.address) != link) {
      // The connection was replaced already, and this says nothing about the new one.
      return;
    }
    if (link.isOldEnoughToReplace(sent)) {
      retire(links.remove(link.address));
    }
    long nowNs = System.nanoTime();
    distrustedUntilNs.values().removeIf(untilNs -> untilNs - nowNs < 0);
    distrustedUntilNs.put(link.address, nowNs + DISTRUST_NS);
    if (link.address.equals(leader)) {
      setLeader(null);
    }
    if (link.address.equals(seeds.get(cursor))) {
      cursor = (cursor + 1) % seeds.size();
    }
  }

  /** Makes later attempts use new connections. Attempts in progress finish on the old ones. */
  synchronized void reconnect() {
    links.values().forEach(this::retire);
    links.clear();
  }

  void close() {
    List<ManagedChannel> channels;
    synchronized (this) {
      closed = true;
      channels = new ArrayList<>(retired);
      links.values().forEach(link -> channels.add(link.channel));
    }
    // This runs the callbacks of attempts, which take other locks.
    channels.forEach(ManagedChannel::shutdownNow);
  }

  @Override
  public String toString() {
    return String.join(",", seeds);
  }

  private void retire(Link link) {
    retired.removeIf(ManagedChannel::isTerminated);
    retired.add(link.channel);
    connection.after(RETIRE_NS, link.channel::shutdown);
  }

  private void setLeader(String address) {
    if (leader != null && !seeds.contains(leader) && links.containsKey(leader)) {
      retire(links.remove(leader));
    }
    leader = address;
  }

  private boolean isDistrusted(String address) {
    Long untilNs = distrustedUntilNs.get(address);
    return untilNs != null && untilNs - System.nanoTime() > 0;
  }

  private String canonical(String endpoint) {
    // The endpoint is not quoted here, because a URL may contain a password.
    if (endpoint.contains("@")) {
      throw new IllegalArgumentException("an endpoint must not contain a user or a password");
    }
    if (endpoint.startsWith("https://") && !certificates.hasTls()) {
      throw new IllegalArgumentException(endpoint + " needs the CA certificates of the nodes");
    }
    String address = endpoint.replaceFirst("^https?://", "").replaceFirst("/$", "");
    String advice = "the endpoint " + endpoint + " must be HOST:PORT, as in 127.0.0.1:7101";
    try {
      URI parts = new URI("//" + address);
      if (parts.getHost() == null
          || parts.getPort() < 1
          || parts.getPort() > 65_535
          || !address.equals(parts.getRawAuthority())) {
        throw new IllegalArgumentException(advice);
      }
      return address;
    } catch (URISyntaxException malformed) {
      throw new IllegalArgumentException(advice, malformed);
    }
  }
}
