package dev.holdfast;

import io.grpc.Status.Code;
import java.time.Duration;

/**
 * How one attempt of a call has ended. The attempt of a stream ends with its first message. A
 * report has nothing from the request or the response.
 *
 * @param method such as {@code holdfast.v1.AccountService/GetAccount}, also within a batch
 * @param node the address that was called; empty if the client could not open a channel
 * @param number 1 for the first attempt of a call
 * @param duration how long the attempt took
 * @param code {@code OK} after a success
 * @param reason as {@link HoldfastException#reason}; empty after a success
 */
public record AttemptReport(
    String method, String node, int number, Duration duration, Code code, String reason) {}
