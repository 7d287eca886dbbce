package dev.holdfast.testing;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.google.protobuf.ByteString;
import dev.holdfast.Messages;
import dev.holdfast.v1.AccountState;
import dev.holdfast.v1.GetLoginRecordResponse;
import org.junit.jupiter.api.Test;

class MessagesTest {
  @Test
  void aRedactedMessageHasItsFieldsButNoSecret() {
    var record = GetLoginRecordResponse.newBuilder().setState(AccountState.ACCOUNT_STATE_ACTIVE);
    record.addCredentialsBuilder().getPasswordHashBuilder().setHash("hush");
    record.addCredentialsBuilder().getTotpBuilder().setSecret(ByteString.copyFromUtf8("hush"));
    record.getAccountBuilder().putLabels("hush", "hush");
    assertEquals(
        "GetLoginRecordResponse{state=ACCOUNT_STATE_ACTIVE, credentials=["
            + "Credential{password_hash=PasswordHash{hash=<hidden>}}, "
            + "Credential{totp=Totp{secret=<hidden>}}], "
            + "account=Account{labels=[LabelsEntry{key=<hidden>, value=<hidden>}]}}",
        Messages.redact(record.build()));
  }
}
