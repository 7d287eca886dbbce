package dev.holdfast;

import dev.holdfast.v1.Location;
import dev.holdfast.v1.NodeEndpoint;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collections;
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
 * <p>The nodes of a zone take turns. One that has failed is left out for a while. So is one that is
 * much slower than another near node, or has stopped answering. Without a near node that is well,
 * reads go where they would go without a zone.
 *
 * <p>A client that spreads its reads prefers no zone. Without a region, all voters are near to it.
 */
final class Nearby {
  private static final long LIST_AGE_NS_MAX = TimeUnit.SECONDS.toNanos(30);

  /** If no near node is well, one may have been added or replaced. */
  private static final long LIST_AGE_IN_NEED_NS = TimeUnit.SECONDS.toNanos(2);

  private static final long REST_NS = TimeUnit.SECONDS.toNanos(5);

  /** A node is slow if it takes this many times as long as the fastest, and the margin more. */
  private static final int SLOW_FACTOR = 3;

  private static final long SLOW_MARGIN_NS = TimeUnit.MILLISECONDS.toNanos(10);
  private static final long SILENCE_NS_MAX = TimeUnit.MILLISECONDS.toNanos(500);
  private static final int ANSWERS_KEPT = 4;

  /** The leader also makes the changes. So it is spared this many spread reads for each. */
  private static final int SPARED_PER_CHANGE = 16;

  private static final int SPARED_MAX = 256;

  private final String zone;
  private final String region;
  final boolean spreads;
  private Map<String, Node> nodes = Map.of();
  private int turn = ThreadLocalRandom.current().nextInt();
  private int spared;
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
    spared = spreads ? Math.min(SPARED_MAX, spared + SPARED_PER_CHANGE) : 0;
  }

  /** Whether the next read should avoid the leader. */
  synchronized boolean sparesLeader() {
    boolean spares = spared > 0;
    spared -= spares ? 1 : 0;
    return spares;
  }

  /** Begins an attempt, or returns null. {@code shunned} is used only if no other node is well. */
  synchronized Visit pick(String shunned, Predicate<String> hasAnswered) {
    long nowNs = System.nanoTime();
    restSlowNodes(nowNs);
    List<Node> best = new ArrayList<>();
    int bestRank = 0;
    for (Node node : nodes.values()) {
      int rank = (node.address.equals(shunned) ? 0 : 2) + (node.inZone ? 1 : 0);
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
    Node node = best.get(Math.floorMod(turn++, best.size()));
    if (node.waiting++ == 0) {
      node.silentSinceNs = nowNs;
    }
    return new Visit(node, nowNs);
  }

  private boolean isInZone(Location at) {
    return !zone.isEmpty()
        && at.getZone().equals(zone)
        && (region.isEmpty() || at.getRegion().equals(region));
  }

  private void restSlowNodes(long nowNs) {
    long fastestNs =
        nodes.values().stream().mapToLong(Node::latencyNs).filter(ns -> ns > 0).min().orElse(0);
    long slowNs = fastestNs * SLOW_FACTOR + SLOW_MARGIN_NS;
    for (Node node : nodes.values()) {
      boolean silent = node.waiting > 0 && nowNs - node.silentSinceNs > slowNs + SILENCE_NS_MAX;
      if (!node.rests(nowNs) && (silent || node.latencyNs() > slowNs)) {
        node.rest();
      }
    }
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

    Node(String address) {
      this.address = address;
    }

    /** The fastest of the last answers, because some reads are slow on any node. 0: unknown. */
    long latencyNs() {
      return tookNs.size() < ANSWERS_KEPT ? 0 : Collections.min(tookNs);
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
