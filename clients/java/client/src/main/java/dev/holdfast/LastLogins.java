package dev.holdfast;

import dev.holdfast.v1.LoginActivity;
import java.time.Instant;

/** The last logins to an account. A time and its method are null if there was no such login. */
public record LastLogins(
    Instant lastSuccess,
    String lastSuccessMethod,
    Instant lastFailure,
    String lastFailureMethod,
    long failuresSinceSuccess) {

  static LastLogins of(LoginActivity activity) {
    return new LastLogins(
        Values.instantOrNull(activity.getLastSuccess().getTime()),
        activity.hasLastSuccess() ? activity.getLastSuccess().getMethod() : null,
        Values.instantOrNull(activity.getLastFailure().getTime()),
        activity.hasLastFailure() ? activity.getLastFailure().getMethod() : null,
        activity.getFailuresSinceSuccess());
  }
}
