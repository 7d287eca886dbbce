package dev.holdfast.spring;

import com.google.protobuf.Timestamp;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Values;
import dev.holdfast.v1.Item;
import dev.holdfast.v1.ItemServiceGrpc;
import dev.holdfast.v1.SlideSessionRequest;
import java.lang.System.Logger.Level;
import java.time.Duration;

/**
 * The cheap way to extend a session that a request has read and not changed.
 *
 * @param idleTimeout by how much the store would extend it
 * @param isDue whether the store asks for a slide
 */
record Slide(SlideSessionRequest request, Duration idleTimeout, boolean isDue) {
  private static final System.Logger LOG = System.getLogger(Slide.class.getName());

  /** How long a request waits for its slide. */
  private static final Duration TIMEOUT = Duration.ofSeconds(1);

  /** Null for a guest, and for a session with a fixed end. */
  static Slide of(Item item, Timestamp checkTime) {
    if (!item.getSession().hasIdleTimeout()) {
      return null;
    }
    var request = SlideSessionRequest.newBuilder().setName(item.getName()).setEtag(item.getEtag());
    return new Slide(
        request.setCheckTime(checkTime).build(),
        duration(item.getSession().getIdleTimeout()),
        !Values.instant(checkTime).isBefore(Values.instant(item.getSession().getSlideTime())));
  }

  static Duration duration(com.google.protobuf.Duration length) {
    return Duration.ofSeconds(length.getSeconds(), length.getNanos());
  }

  /** A failure does not fail the request, because the next one slides the session again. */
  void send(Holdfast client) {
    try {
      client.withTimeout(TIMEOUT).call(ItemServiceGrpc.getSlideSessionMethod(), request);
    } catch (HoldfastException failed) {
      if (!HoldfastSession.OVERTAKEN.contains(failed.reason())) {
        LOG.log(Level.WARNING, "a session could not slide: " + failed.getMessage());
      }
    }
  }
}
