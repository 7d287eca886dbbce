package dev.holdfast;

import java.time.Duration;

/**
 * What a view of a client adds to each of its calls.
 *
 * @param timeout null for the timeout of the method
 * @param trace null for the trace of the thread that makes the call, and empty for none
 */
record Options(Duration timeout, String trace) {}
