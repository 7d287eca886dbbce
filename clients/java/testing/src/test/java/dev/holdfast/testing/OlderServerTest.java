package dev.holdfast.testing;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.Message;
import dev.holdfast.Credentials;
import dev.holdfast.Factor;
import dev.holdfast.HoldfastException;
import dev.holdfast.Sessions;
import dev.holdfast.v1.CredentialServiceGrpc;
import dev.holdfast.v1.GetLoginRecordResponse;
import dev.holdfast.v1.Item;
import dev.holdfast.v1.ItemServiceGrpc;
import dev.holdfast.v1.LifecycleServiceGrpc;
import dev.holdfast.v1.ListItemsResponse;
import dev.holdfast.v1.LookupItemRequest;
import dev.holdfast.v1.LookupItemResponse;
import dev.holdfast.v1.RotateSessionResponse;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

/** A server that is older than the library: it lacks methods, and fields of its answers. */
class OlderServerTest extends Scripted {
  private static final Item WITHOUT_ID =
      Item.newBuilder().setName("realms/default/accounts/ada/collections/web/items/key").build();

  static void assertSaysSo(Throwable failure) {
    var error = (HoldfastException) failure;
    String words = "the server is older than this library; upgrade the servers first";
    assertTrue(error.getMessage().contains(words), error.getMessage());
    assertEquals(Status.Code.UNIMPLEMENTED, error.code());
    assertFalse(error.isRetryable() || error instanceof HoldfastException.OutcomeUnknown);
  }

  @Test
  void aMissingMethodIsExplained() {
    assertRefused(() -> holdfast.items("web").rules());
    assertRefused(() -> holdfast.sessions("web").rotate("token"));
  }

  @Test
  void aLoginRecordNeedsItsStamp() {
    var record = GetLoginRecordResponse.newBuilder().setName("realms/default/accounts/ada").build();
    on(CredentialServiceGrpc.getGetLoginRecordMethod(), (request, out) -> answer(out, record));
    assertRefused(() -> holdfast.logins().find("ada@example.com"));
  }

  @Test
  void aLoginRecordMustSayWhetherItNeedsASecondFactor() {
    var record = GetLoginRecordResponse.newBuilder().setSessionStamp("0".repeat(32)).build();
    on(CredentialServiceGrpc.getGetLoginRecordMethod(), (request, out) -> answer(out, record));
    assertRefused(() -> holdfast.logins().find("ada@example.com"));
  }

  @Test
  void aRefreshNeedsItsSession() {
    var bare = RotateSessionResponse.getDefaultInstance();
    on(ItemServiceGrpc.getRotateSessionMethod(), (request, out) -> answer(out, bare));
    assertRefused(() -> holdfast.sessions("web").refresh("token"));
  }

  @Test
  void aListedSessionNeedsItsId() {
    var page = ListItemsResponse.newBuilder().addItems(WITHOUT_ID).build();
    on(ItemServiceGrpc.getListItemsMethod(), (request, out) -> answer(out, page));
    assertRefused(() -> holdfast.sessions("web").list("ada"));
  }

  /** It would change credentials without the session, and end the session that should stay. */
  @Test
  void itGetsNoChangeWhoseConditionItWouldIgnore() {
    var found = LookupItemResponse.newBuilder().setItem(WITHOUT_ID).setIsSession(true);
    found.setAccountId("ada");
    on(ItemServiceGrpc.getLookupItemMethod(), (request, out) -> answer(out, found.build()));
    offer(CredentialServiceGrpc.getAddCredentialMethod());
    offer(CredentialServiceGrpc.getReplaceCredentialMethod());
    offer(CredentialServiceGrpc.getRevokeCredentialMethod());
    offer(ItemServiceGrpc.getUpdateItemMethod());
    offer(LifecycleServiceGrpc.getEndSessionsMethod());
    Sessions web = holdfast.sessions("web");
    Credentials own = holdfast.credentials().requiring(web, "token");
    assertRefused(() -> web.check("token"));
    assertRefused(() -> web.sliding().check("token"));
    assertRefused(() -> web.endOthers("token"));
    assertRefused(() -> own.add("ada", new Factor.Totp(new byte[20])));
    assertRefused(() -> own.rename("ada", "1", "mine"));
    assertRefused(() -> own.revoke("ada", "1"));
    assertTrue(received.stream().allMatch(LookupItemRequest.class::isInstance));
  }

  /** Only the calls of an offered method are recorded. */
  private void offer(MethodDescriptor<? extends Message, ?> method) {
    on(method, (request, out) -> out.onError(Status.ABORTED.asException()));
  }

  private static void assertRefused(Executable call) {
    assertSaysSo(assertThrows(HoldfastException.class, call));
  }
}
