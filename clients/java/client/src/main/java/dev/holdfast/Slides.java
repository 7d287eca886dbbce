package dev.holdfast;

import dev.holdfast.v1.ItemServiceGrpc;
import dev.holdfast.v1.LookupItemResponse;
import dev.holdfast.v1.SlideSessionRequest;
import dev.holdfast.v1.UpdateItemRequest;
import io.grpc.Status.Code;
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

  /** With a node or a leader of 0.6.0, a session is extended this often in its lifetime. */
  private static final int EXTENSIONS = 10;

  /** Another request has changed or ended the session since the check. */
  private static final Set<String> LATE = Set.of("ETAG_MISMATCH", "ITEM_NOT_FOUND");

  private Slides() {}

  /** The check's answer with the session as it is afterwards. This never fails. */
  static CompletableFuture<LookupItemResponse> after(Holdfast client, LookupItemResponse checked) {
    Holdfast brief = client.withTimeout(TIMEOUT);
    var slid = checked.getItem().hasSession() ? slide(brief, checked) : extend(brief, checked);
    return slid.exceptionally(
        wrapped -> {
          Throwable error = Pending.unwrap(wrapped);
          if (!(error instanceof HoldfastException refused && LATE.contains(refused.reason()))) {
            LOG.log(Level.WARNING, "a session could not slide; its next check tries again", error);
          }
          return checked;
        });
  }

  private static CompletableFuture<LookupItemResponse> slide(
      Holdfast client, LookupItemResponse checked) {
    var item = checked.getItem();
    Instant due = Values.instant(item.getSession().getSlideTime());
    if (Values.instant(checked.getCheckTime()).isBefore(due)) {
      return CompletableFuture.completedFuture(checked);
    }
    var request = SlideSessionRequest.newBuilder().setName(item.getName()).setEtag(item.getEtag());
    request.setCheckTime(checked.getCheckTime());
    return client
        .start(ItemServiceGrpc.getSlideSessionMethod(), request.build(), false)
        .map(slid -> item.toBuilder().setExpireTime(slid.getExpireTime()))
        .map(slid -> checked.toBuilder().setItem(slid).build())
        .result()
        .exceptionallyCompose(
            error ->
                Pending.unwrap(error) instanceof HoldfastException refused
                        && refused.code() == Code.UNIMPLEMENTED
                    ? extend(client, checked)
                    : CompletableFuture.failedFuture(error));
  }

  private static CompletableFuture<LookupItemResponse> extend(
      Holdfast client, LookupItemResponse checked) {
    var item = checked.getItem();
    Instant written = Values.instant(item.getUpdateTime());
    Duration ttl = Duration.between(written, Values.instant(item.getExpireTime()));
    if (!checked.getIsSession()
        || Instant.now().isBefore(written.plus(ttl.dividedBy(EXTENSIONS)))) {
      return CompletableFuture.completedFuture(checked);
    }
    var request = UpdateItemRequest.newBuilder().setName(item.getName()).setEtag(item.getEtag());
    request.setTtl(Values.duration(ttl));
    return client
        .start(ItemServiceGrpc.getUpdateItemMethod(), request.build(), false)
        .map(done -> item.toBuilder().setEtag(done.getEtag()).setExpireTime(done.getExpireTime()))
        .map(extended -> checked.toBuilder().setItem(extended).build())
        .result();
  }
}
