package dev.holdfast;

import io.grpc.Metadata;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicReference;

/**
 * The cluster that a client belongs to: the configured one, or else the first that answers. Each
 * request names it, so another cluster at a known address refuses the request.
 */
final class ClusterId {
  private static final Metadata.Key<String> KEY =
      Metadata.Key.of("holdfast-cluster", Metadata.ASCII_STRING_MARSHALLER);

  private final AtomicReference<String> id;

  ClusterId(String configured) {
    id = new AtomicReference<>(configured.isEmpty() ? null : configured);
  }

  Optional<String> known() {
    return Optional.ofNullable(id.get());
  }

  /** The headers with which a request begins. */
  Metadata headers() {
    Metadata headers = new Metadata();
    if (id.get() != null) {
      headers.put(KEY, id.get());
    }
    return headers;
  }

  /** Keeps the ID of the first answer that has one. */
  void hear(Metadata answer) {
    if (id.get() == null) {
      id.compareAndSet(null, answer.get(KEY));
    }
  }
}
