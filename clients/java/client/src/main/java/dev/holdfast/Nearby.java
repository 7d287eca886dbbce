package dev.holdfast;

import dev.holdfast.v1.Location;
import dev.holdfast.v1.NodeEndpoint;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.Deque;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.function.Predicate;

/**
 * Chooses a near node for a read: one of the caller's zone, or else of its region.
 *
 * <p>A batch or a lone read goes to the node that has been given the least work. One that has
 * failed is left out for a while. So is one that is much slower than another near node, or has
 * stopped answering. Without a near node that is well, reads go where they would go without a zone.
 *
 * <p>A client that spreads its reads prefers no zone. Without a region, all voters are near to it.
 * It also counts the changes that it gives the leader, so that all nodes are equally busy.
 */
final class Nearby {
  private static final long LIST_AGE_NS_MAX = TimeUnit.SECONDS.toNanos(30);

  /** If no near node is well, one may have been added or replaced. */
  private static final long LIST_AGE_IN_NEED_NS = TimeUnit.SECONDS.toNanos(2);

  private static final long REST_NS = TimeUnit.SECONDS.toNanos(5);

  /** A node is slow if it takes this many times as long as the fastest, and the margin more. */
  private static final int SLOW_FACTOR = 3;

  private static final long SLOW_MARGIN_NS = TimeUnit.MILLISECONDS.toNanos(10);

  /**
   * If reads are spread, a slow node may take this much longer still. A busy follower waits for
   * commits, and excluding it would send its reads to the leader, which is busier.
   */
  private static final long SPREAD_MARGIN_NS = TimeUnit.MILLISECONDS.toNanos(50);

  private static final long SILENCE_NS_MAX = TimeUnit.MILLISECONDS.toNanos(500);
  private static final int ANSWERS_KEPT = 4;

  /** A change costs the leader as much as this many reads, beyond what it costs a follower. */
  private static final int READS_PER_CHANGE = 5;

  /** How much work a node can be ahead of the others, in reads. So a burst is soon forgotten. */
  private static final int LEAD_MAX = 1_000;

  /** A node is chosen after it was passed over this often, so that its latency stays known. */
  private static final int PASSES_MAX = 32;

  private final String zone;
  private final String region;
  final boolean spreads;
  private Map<String, Node> nodes = Map.of();
  private final int turn = ThreadLocalRandom.current().nextInt();
  private long changes;
  private long askedNs = System.nanoTime() - LIST_AGE_NS_MAX;

  Nearby(Settings settings) {
    zone = settings.zone;
    region = settings.region;
    spreads = settings.spreadReads;
  }

  /** Whether the list should be asked for now. If so, notes that it is. */
  synchronized boolean wantsList() {
    long nowNs = System.nanoTime();
    boolean inNeed = nodes.values().stream().allMatch(node -> node.rests(nowNs));
    if (nowNs - askedNs < (inNeed ? LIST_AGE_IN_NEED_NS : LIST_AGE_NS_MAX)) {
      return false;
    }
    askedNs = nowNs;
    return true;
  }

  /** Keeps the near nodes of this list. A node that is no member yet has an empty list. */
  synchronized void learn(List<NodeEndpoint> listed) {
    if (listed.isEmpty()) {
      return;
    }
    String around =
        listed.stream()
            .map(NodeEndpoint::getLocation)
            .filter(this::isInZone)
            .map(Location::getRegion)
            .findFirst()
            .orElse(region);
    Map<String, Node> near = new LinkedHashMap<>();
    for (NodeEndpoint one : listed) {
      Location at = one.getLocation();
      boolean isAround =
          around.isEmpty() ? spreads && !at.getReadReplica() : at.getRegion().equals(around);
      if (isInZone(at) || isAround) {
        Node node = nodes.getOrDefault(one.getAddress(), new Node(one.getAddress()));
        node.inZone = isInZone(at) && !spreads;
        near.put(node.address, node);
      }
    }
    nodes = near;
  }

  synchronized List<String> addresses() {
    return List.copyOf(nodes.keySet());
  }

  /** Notes that the leader gets a change. */
  synchronized void noteChange() {
    changes += spreads ? 1 : 0;
  }

  /** Begins a request with so many reads, or returns null. An avoided leader is the last resort. */
  synchronized Visit pick(
      String leader, boolean avoidsLeader, int reads, Predicate<String> hasAnswered) {
    long nowNs = System.nanoTime();
    long slowNs = restSlowNodes(nowNs);
    Node leading = leader == null ? null : nodes.get(leader);
    if (leading != null) {
      leading.lead += changes * READS_PER_CHANGE;
    }
    changes = 0;
    List<Node> best = new ArrayList<>();
    int bestRank = 0;
    for (Node node : nodes.values()) {
      int rank = (avoidsLeader && node == leading ? 0 : 2) + (node.inZone ? 1 : 0);
      if (!node.rests(nowNs) && rank >= bestRank && hasAnswered.test(node.address)) {
        if (rank > bestRank) {
          best.clear();
        }
        bestRank = rank;
        best.add(node);
      }
    }
    if (best.isEmpty()) {
      return null;
    }
    Node node = leastBusy(best, nowNs, slowNs);
    node.lead += reads;
    node.passes = 0;
    node.unanswered++;
    if (node.waiting++ == 0) {
      node.silentSinceNs = nowNs;
    }
    return new Visit(node, nowNs);
  }

  private Node leastBusy(List<Node> candidates, long nowNs, long slowNs) {
    long least = candidates.stream().mapToLong(node -> node.lead).min().orElseThrow();
    for (Node node : candidates) {
      node.lead = Math.min(LEAD_MAX, node.lead - least);
      node.passes++;
    }
    Collections.rotate(candidates, turn);
    // A frozen node would soon hold the reads of all callers.
    return Collections.min(
        candidates,
        Comparator.comparing((Node node) -> node.isLate(nowNs, slowNs))
            .thenComparing(node -> node.passes <= PASSES_MAX)
            .thenComparingLong(node -> node.lead));
  }

  private boolean isInZone(Location at) {
    return !zone.isEmpty()
        && at.getZone().equals(zone)
        && (region.isEmpty() || at.getRegion().equals(region));
  }

  /** Returns the latency above which a node is slow. */
  private long restSlowNodes(long nowNs) {
    long fastestNs =
        nodes.values().stream().mapToLong(Node::latencyNs).filter(ns -> ns > 0).min().orElse(0);
    long slowNs = fastestNs * SLOW_FACTOR + SLOW_MARGIN_NS;
    long latencyNsMax = spreads ? slowNs + SPREAD_MARGIN_NS : slowNs;
    for (Node node : nodes.values()) {
      boolean silent = node.silenceNs(nowNs) > slowNs + SILENCE_NS_MAX;
      if (!node.rests(nowNs) && (silent || node.latencyNs() > latencyNsMax)) {
        node.rest();
      }
    }
    return slowNs;
  }

  /** One attempt on a near node. */
  final class Visit {
    private final Node node;
    private final long beganNs;
    private boolean ended;

    private Visit(Node node, long beganNs) {
      this.node = node;
      this.beganNs = beganNs;
    }

    String address() {
      return node.address;
    }

    /** Notes an answer or a failure. A stream may fail after it has answered. */
    void end(boolean failed) {
      synchronized (Nearby.this) {
        if (failed) {
          node.rest();
        } else if (!ended) {
          node.silentSinceNs = System.nanoTime();
          node.unanswered = 0;
          // Calls that were under way together count once, or one slow batch would decide.
          if (beganNs - node.timedNs >= 0) {
            node.timedNs = node.silentSinceNs;
            node.tookNs.addLast(node.timedNs - beganNs);
          }
          if (node.tookNs.size() > ANSWERS_KEPT) {
            node.tookNs.removeFirst();
          }
        }
        node.waiting -= ended ? 0 : 1;
        ended = true;
      }
    }
  }

  private static final class Node {
    final String address;
    final Deque<Long> tookNs = new ArrayDeque<>();
    boolean inZone;
    int waiting;
    long silentSinceNs;
    long timedNs = System.nanoTime();
    long restsUntilNs = System.nanoTime();

    /** How many requests it has been given since its last answer. */
    int unanswered;

    /** How much more work it has been given than the least busy node, in reads. */
    long lead;

    /** How often in a row another node was chosen. */
    int passes;

    Node(String address) {
      this.address = address;
    }

    /** The fastest of the last answers, because some reads are slow on any node. 0: unknown. */
    long latencyNs() {
      return tookNs.size() < ANSWERS_KEPT ? 0 : Collections.min(tookNs);
    }

    long silenceNs(long nowNs) {
      return waiting > 0 ? nowNs - silentSinceNs : 0;
    }

    /** Whether it may be frozen. A single request without an answer may just be a slow read. */
    boolean isLate(long nowNs, long slowNs) {
      return unanswered > 1 && silenceNs(nowNs) > slowNs;
    }

    boolean rests(long nowNs) {
      return restsUntilNs - nowNs > 0;
    }

    void rest() {
      tookNs.clear();
      restsUntilNs = System.nanoTime() + REST_NS;
    }
  }
}
