package dev.holdfast;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

/** When calls leave, in simulated time. */
class LaneTest {
  private record Timer(Runnable work, long atNs) {}

  private final List<Timer> timers = new ArrayList<>();
  private final List<Integer> sizes = new ArrayList<>();
  private final List<Runnable> answers = new ArrayList<>();
  private long nowNs;
  private final Lane<Integer> lane =
      new Lane<>(
          () -> nowNs,
          (work, delayNs) -> timers.add(new Timer(work, nowNs + delayNs)),
          (calls, onAnswer) -> {
            sizes.add(calls.size());
            answers.add(onAnswer);
          });

  private void add(int calls) {
    IntStream.range(0, calls).forEach(lane::add);
  }

  private void passMs(long ms) {
    nowNs += TimeUnit.MILLISECONDS.toNanos(ms);
    List<Timer> due = timers.stream().filter(timer -> timer.atNs() <= nowNs).toList();
    timers.removeAll(due);
    due.forEach(timer -> timer.work().run());
  }

  @Test
  void aLoneCallLeavesAtOnceEvenBesideOneWithoutAnAnswer() {
    add(1);
    for (int sent = 2; sent < 10; sent++) {
      add(1);
      assertEquals(sent, sizes.size());
      answers.get(sent - 1).run();
    }
    assertEquals(List.of(), timers);
  }

  @Test
  void twoRequestsAreInFlightAndOnlyTheFirstAnswerOfEachFreesASlot() {
    add(42);
    assertEquals(List.of(1, 1), sizes);
    answers.get(0).run();
    add(5);
    answers.get(0).run();
    assertEquals(List.of(1, 1, 40), sizes);
    answers.get(2).run();
    assertEquals(List.of(1, 1, 40, 5), sizes);
  }

  @Test
  void requestsWithoutAnAnswerLoseTheirSlots() {
    add(7);
    passMs(9);
    assertEquals(List.of(1, 1), sizes);
    passMs(1);
    add(4);
    assertEquals(List.of(1, 1, 5, 1), sizes);
    passMs(10);
    assertEquals(List.of(1, 1, 5, 1, 3), sizes);
  }

  @Test
  void aFullBatchNeedsNoSlot() {
    add(252);
    assertEquals(List.of(1, 1, 100, 100), sizes);
  }
}
