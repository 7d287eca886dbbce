package dev.holdfast;

import dev.holdfast.v1.ItemServiceGrpc;
import dev.holdfast.v1.LookupItemResponse;
import dev.holdfast.v1.SlideSessionRequest;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.Instant;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/** Restarts the idle timeout of a session that a check has found, if that is due. */
final class Slides {
  private static final System.Logger LOG = System.getLogger(Slides.class.getName());

  /** How long a check waits for its slide. */
  private static final Duration TIMEOUT = Duration.ofSeconds(1);

  /** Another request has changed or ended the session since the check. */
  private static final Set<String> LATE = Set.of("ETAG_MISMATCH", "ITEM_NOT_FOUND");

  private Slides() {}

  /** The check's answer with the session as it is afterwards. This never fails. */
  static CompletableFuture<LookupItemResponse> after(Holdfast client, LookupItemResponse checked) {
    var item = checked.getItem();
    Instant due = Values.instant(item.getSession().getSlideTime());
    if (Values.instant(checked.getCheckTime()).isBefore(due)) {
      return CompletableFuture.completedFuture(checked);
    }
    var request = SlideSessionRequest.newBuilder().setName(item.getName()).setEtag(item.getEtag());
    request.setCheckTime(checked.getCheckTime());
    return client
        .withTimeout(TIMEOUT)
        .start(ItemServiceGrpc.getSlideSessionMethod(), request.build(), false)
        .map(slid -> item.toBuilder().setExpireTime(slid.getExpireTime()))
        .map(slid -> checked.toBuilder().setItem(slid).build())
        .result()
        .exceptionally(
            wrapped -> {
              Throwable why = Pending.unwrap(wrapped);
              if (!(why instanceof HoldfastException refused && LATE.contains(refused.reason()))) {
                LOG.log(
                    Level.WARNING, "a session could not slide; its next check tries again", why);
              }
              return checked;
            });
  }
}
