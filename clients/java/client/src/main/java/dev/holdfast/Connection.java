package dev.holdfast;

import dev.holdfast.Nodes.Preference;
import dev.holdfast.v1.ListNodesRequest;
import dev.holdfast.v1.ListNodesResponse;
import dev.holdfast.v1.MethodRules.Effect;
import dev.holdfast.v1.MethodRules.Route;
import dev.holdfast.v1.NodeServiceGrpc;
import io.grpc.Status.Code;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;

/** What all views of a client share: the nodes, the batches, the timer and the limit of calls. */
final class Connection {
  private static final Options LISTING =
      Options.NONE.withTimeout(Duration.ofSeconds(5)).withTrace("");

  /** How long a new stream waits for near nodes that have not answered yet. */
  private static final long PROBES_WAIT_NS = TimeUnit.SECONDS.toNanos(1);

  final String caller;
  final ClusterId cluster;
  final boolean endpointsOnly;
  final Hooks hooks;
  final Tokens tokens;
  final Gatherer gatherer;

  private final Nodes clients;

  /** Streams have connections of their own, so that they do not slow down other calls. */
  private final Nodes streams;

  private final Nodes admins;
  private final Nodes chosen;

  /** Null if reads go to the leader. */
  private final Nearby nearby;

  /** Completes when the first request for the list of nodes has ended, in whichever way. */
  private final CompletableFuture<Void> listed = new CompletableFuture<>();

  private final int callsMax;
  private final Duration closeTimeout;
  private final Set<Call> calls = new HashSet<>();
  private final ScheduledThreadPoolExecutor timer;
  private boolean closed;

  Connection(Settings settings) {
    if (!settings.caller.matches("[ -~]*")) {
      throw new IllegalArgumentException("the caller's name must be printable ASCII");
    }
    tokens = new Tokens(settings);
    Certificates certificates = new Certificates(settings);
    clients = new Nodes(this, settings.endpoints, certificates, Preference.LEADER);
    streams = new Nodes(this, settings.endpoints, certificates, Preference.FOLLOWER);
    admins = new Nodes(this, settings.adminEndpoints, certificates, Preference.LEADER);
    chosen = new Nodes(this, settings.adminEndpoints, certificates, Preference.CONFIGURED);
    boolean chooses = settings.spreadReads || !(settings.zone + settings.region).isEmpty();
    nearby = chooses ? new Nearby(settings) : null;
    caller = settings.caller;
    cluster = new ClusterId(settings.cluster);
    endpointsOnly = settings.endpointsOnly;
    hooks = new Hooks(settings);
    closeTimeout = settings.closeTimeout;
    callsMax = settings.callsMax;
    gatherer = new Gatherer(this, settings.gather);
    timer =
        new ScheduledThreadPoolExecutor(
            1,
            work -> {
              Thread thread = new Thread(work, "holdfast-timer");
              thread.setDaemon(true);
              return thread;
            });
    timer.setRemoveOnCancelPolicy(true);
    if (certificates.hasTls()) {
      timer.scheduleWithFixedDelay(
          () -> {
            if (certificates.renew()) {
              all().forEach(Nodes::reconnect);
            }
          },
          1,
          1,
          TimeUnit.SECONDS);
    }
  }

  Nodes nodesFor(Rules rules) {
    if (rules.onAdminPort()) {
      return rules.route() == Route.ROUTE_CHOSEN_NODE ? chosen : admins;
    }
    return rules.isStream() ? streams : clients;
  }

  /** Whether such calls are spread over the voters. */
  boolean spreads(Rules rules) {
    return staysNear(rules) && nearby.spreads && !rules.isStream();
  }

  /** Begins a request on a near node. Null: its calls go where they would go without a zone. */
  Nearby.Visit visit(Rules rules, int calls) {
    if (!staysNear(rules)) {
      return null;
    }
    Nodes nodes = nodesFor(rules);
    // Streams leave the leader its time for writes.
    return nearby.pick(nodes.leader(), rules.isStream(), calls, nodes::hasAnswered);
  }

  /**
   * Asks for the list of nodes if that is due, and submits a call. Only a stream waits for the
   * first list and for probes, because it stays on its node.
   */
  void prepare(Rules rules, long waitNsMax, Runnable submit) {
    if (nearby != null && rules.effect() != Effect.EFFECT_READ && !rules.onAdminPort()) {
      nearby.noteChange();
    }
    if (staysNear(rules) && nearby.wantsList()) {
      after(0, this::listNodes);
    }
    if (staysNear(rules) && rules.isStream()) {
      listed
          .thenCompose(list -> probeForStreams())
          .completeOnTimeout(null, waitNsMax, TimeUnit.NANOSECONDS)
          .thenRun(submit);
    } else {
      submit.run();
    }
  }

  /** Counts a call as in progress. Returns why that is not possible, or null. */
  synchronized Failure admit(Call call) {
    Nodes nodes = nodesFor(call.rules);
    if (nodes.size() == 0 || nodes == chosen && nodes.size() > 1) {
      return Failure.local(
          Code.INVALID_ARGUMENT,
          call.rules.method().getBareMethodName()
              + (nodes == chosen ? " needs exactly one admin endpoint" : " needs admin endpoints"));
    }
    if (closed) {
      return Failure.CLOSED;
    }
    if (calls.size() >= callsMax) {
      return Failure.local(
          Code.RESOURCE_EXHAUSTED, "this client has " + callsMax + " calls in progress (callsMax)");
    }
    calls.add(call);
    return null;
  }

  synchronized void release(Call call) {
    calls.remove(call);
    if (closed) {
      notifyAll();
    }
  }

  /** Sends a request once. The future has the first event, and never fails. */
  CompletableFuture<Attempt.Event> attempt(Call call, Consumer<Attempt> begun) {
    try {
      Attempt attempt = new Attempt(this, call);
      begun.accept(attempt);
      return attempt.first;
    } catch (IllegalStateException | IllegalArgumentException noChannel) {
      return CompletableFuture.completedFuture(unsent(noChannel));
    }
  }

  /** The end of an attempt for which no channel could be opened. */
  Attempt.Event unsent(RuntimeException why) {
    return new Attempt.Event(
        null,
        isClosed() ? Failure.CLOSED : Failure.local(Code.FAILED_PRECONDITION, why.getMessage()));
  }

  /** Runs short work later. Closing the client drops the work, and ends the calls that need it. */
  Future<?> after(long delayNs, Runnable work) {
    try {
      return timer.schedule(work, delayNs, TimeUnit.NANOSECONDS);
    } catch (RejectedExecutionException afterClose) {
      return CompletableFuture.completedFuture(null);
    }
  }

  /** Refuses new calls, lets those in progress finish for a while, and ends the others. */
  void close() {
    List<Call> unfinished;
    synchronized (this) {
      closed = true;
      long endNs = System.nanoTime() + closeTimeout.toNanos();
      try {
        while (calls.stream().anyMatch(Connection::delaysClose) && endNs - System.nanoTime() > 0) {
          TimeUnit.NANOSECONDS.timedWait(this, endNs - System.nanoTime());
        }
      } catch (InterruptedException interrupted) {
        Thread.currentThread().interrupt();
      }
      unfinished = List.copyOf(calls);
    }
    unfinished.forEach(call -> call.fail(Failure.CLOSED));
    all().forEach(Nodes::close);
    timer.shutdownNow();
  }

  private synchronized boolean isClosed() {
    return closed;
  }

  /** A closed client has no use for a new stream, or for the list of nodes. */
  private static boolean delaysClose(Call call) {
    return !call.rules.isStream() && !(call.request instanceof ListNodesRequest);
  }

  private CompletableFuture<Void> probeForStreams() {
    return CompletableFuture.allOf(
            nearby.addresses().stream().map(streams::probe).toArray(CompletableFuture<?>[]::new))
        .completeOnTimeout(null, PROBES_WAIT_NS, TimeUnit.NANOSECONDS);
  }

  private boolean staysNear(Rules rules) {
    return nearby != null && rules.effect() == Effect.EFFECT_READ && !rules.onAdminPort();
  }

  /** After a failure, the earlier list stays. */
  private void listNodes() {
    Rules rules = Rules.of(NodeServiceGrpc.getListNodesMethod());
    new Call(this, rules, ListNodesRequest.getDefaultInstance(), LISTING, false)
        .start()
        .result
        .whenComplete(
            (response, error) -> {
              if (response instanceof ListNodesResponse list) {
                nearby.learn(
                    list.getNodesList().stream()
                        .filter(node -> clients.isAddress(node.getAddress()))
                        .toList());
              }
              listed.complete(null);
            });
  }

  private List<Nodes> all() {
    return List.of(clients, streams, admins, chosen);
  }
}
