package dev.holdfast;

import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * The default executor, in which a callback that blocks delays no other.
 *
 * <p>Before a thread runs a callback, it makes sure that another thread will look at the rest of
 * the queue. Only one thread is woken at a time, so the many short callbacks of a batch share a few
 * threads.
 */
final class CallbackThreads implements Executor {
  private final Queue<Runnable> waiting = new ConcurrentLinkedQueue<>();

  /** Whether a thread has been woken, and has not looked at the queue yet. */
  private final AtomicBoolean waking = new AtomicBoolean();

  private final Executor threads =
      Executors.newCachedThreadPool(
          work -> {
            // The thread outlives the request that happens to cause it, so it inherits nothing.
            Thread thread = new Thread(null, work, "holdfast-callback", 0, false);
            thread.setContextClassLoader(CallbackThreads.class.getClassLoader());
            thread.setDaemon(true);
            return thread;
          });

  @Override
  public void execute(Runnable callback) {
    waiting.add(callback);
    wake();
  }

  private void wake() {
    if (!waiting.isEmpty() && waking.compareAndSet(false, true)) {
      try {
        threads.execute(this::drain);
      } catch (OutOfMemoryError noThread) {
        // A busy thread takes the queue when it is done, and the next callback tries again.
        waking.set(false);
      }
    }
  }

  private void drain() {
    waking.set(false);
    for (Runnable callback = waiting.poll(); callback != null; callback = waiting.poll()) {
      wake();
      callback.run();
      // An interrupt that one callback has left would cancel the reads of the next.
      Thread.interrupted();
    }
  }
}
