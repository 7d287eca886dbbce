package dev.holdfast;

import com.google.protobuf.ByteString;
import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Message;
import java.util.Base64;
import java.util.Objects;
import java.util.concurrent.Executor;
import java.util.concurrent.RejectedExecutionException;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.regex.Pattern;

/** Runs the application's code for a client. A fault of that code is logged, and fails no call. */
final class Hooks {
  private static final System.Logger LOG = System.getLogger(Hooks.class.getName());

  /** W3C Trace Context. A later version may have more parts. */
  private static final Pattern TRACEPARENT =
      Pattern.compile("[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}(-[!-~]*)?");

  private static final Executor THREADS = new CallbackThreads();

  private final Executor executor;
  private final Supplier<String> traceparent;
  private final Consumer<AttemptReport> onAttempt;

  Hooks(Settings settings) {
    executor = settings.executor == null ? THREADS : settings.executor;
    traceparent = settings.traceparent;
    onAttempt = settings.onAttempt;
  }

  /** Runs callbacks away from the network, with the class loader of the thread that asks now. */
  Executor callbacks() {
    ClassLoader loader = Thread.currentThread().getContextClassLoader();
    return work -> {
      try {
        executor.execute(() -> runWith(loader, work));
      } catch (RejectedExecutionException refused) {
        // The future would otherwise never complete.
        LOG.log(System.Logger.Level.WARNING, "the executor has refused a callback: " + refused);
        THREADS.execute(() -> runWith(loader, work));
      }
    };
  }

  /** The {@code traceparent} of the current thread. Empty: there is none. */
  String trace() {
    try {
      String trace = traceparent == null ? "" : Objects.toString(traceparent.get(), "");
      if (trace.isEmpty() || TRACEPARENT.matcher(trace).matches()) {
        return trace;
      }
      LOG.log(System.Logger.Level.WARNING, "the supplier has returned no W3C traceparent");
    } catch (RuntimeException failed) {
      LOG.log(System.Logger.Level.WARNING, "the supplier of traceparent has failed", failed);
    }
    return "";
  }

  void report(Supplier<AttemptReport> report) {
    try {
      if (onAttempt != null) {
        onAttempt.accept(report.get());
      }
    } catch (RuntimeException | LinkageError | AssertionError failed) {
      LOG.log(System.Logger.Level.WARNING, "onAttempt has failed", failed);
    }
  }

  /** Tells a listener the consistency token of a response, if it has one. */
  static void tell(Consumer<String> listener, Message response) {
    FieldDescriptor field = response.getDescriptorForType().findFieldByName("consistency_token");
    try {
      if (field != null
          && response.getField(field) instanceof ByteString token
          && !token.isEmpty()) {
        listener.accept(
            Base64.getUrlEncoder().withoutPadding().encodeToString(token.toByteArray()));
      }
    } catch (RuntimeException | LinkageError | AssertionError failed) {
      LOG.log(System.Logger.Level.WARNING, "onToken has failed", failed);
    }
  }

  private static void runWith(ClassLoader loader, Runnable work) {
    Thread thread = Thread.currentThread();
    ClassLoader own = thread.getContextClassLoader();
    thread.setContextClassLoader(loader);
    try {
      work.run();
    } finally {
      thread.setContextClassLoader(own);
    }
  }
}
