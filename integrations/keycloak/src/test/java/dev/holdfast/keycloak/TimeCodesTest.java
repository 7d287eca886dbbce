package dev.holdfast.keycloak;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.google.protobuf.ByteString;
import dev.holdfast.v1.Totp;
import java.time.Instant;
import java.util.OptionalLong;
import org.junit.jupiter.api.Test;

class TimeCodesTest {
  @Test
  void aCodeOfRfc6238IsValidForAboutAMinute() {
    Totp app =
        Totp.newBuilder()
            .setSecret(ByteString.copyFromUtf8("12345678901234567890"))
            .setDigits(8)
            .build();
    assertEquals(
        OptionalLong.of(1), TimeCodes.stepOf("94287082", app, Instant.ofEpochSecond(89), 1));
    assertEquals(
        OptionalLong.empty(), TimeCodes.stepOf("94287082", app, Instant.ofEpochSecond(90), 1));
    assertEquals(OptionalLong.empty(), TimeCodes.stepOf("", app, Instant.ofEpochSecond(59), 1));
  }
}
