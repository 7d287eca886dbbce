//! How a request spends its time, for the log of slow requests and for traces.
//!
//! A request is in one stage at a time. Code that begins another one calls [`enter`], and the time
//! until the next call counts for that stage. So the times add up to the whole, and a request that
//! is given up shows where it waited.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::trace::new_span_id;

/// Maximum number of steps of one request. Only batches and requests that are repeated for a long
/// time have more.
const STEPS_MAX: usize = 100;

/// What a request does or waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// It is checked and admitted.
    Prepare,
    /// It waits until there is a leader, or until the next attempt.
    Leader,
    /// Another node, the leader, carries it out.
    Forward,
    /// It waits for its turn to be evaluated, or to be proposed after the changes before it.
    Latch,
    /// It is evaluated on the current state.
    Evaluate,
    /// Its change is written by a majority, and applied here.
    Commit,
    /// It waits until a majority has confirmed the leader.
    Confirm,
    /// It waits until this node has applied the log as far as the caller's token requires.
    Token,
    /// Its answer is read and built.
    Read,
}

impl Stage {
    /// All stages, by discriminant.
    pub const ALL: [Stage; 9] = [
        Stage::Prepare,
        Stage::Leader,
        Stage::Forward,
        Stage::Latch,
        Stage::Evaluate,
        Stage::Commit,
        Stage::Confirm,
        Stage::Token,
        Stage::Read,
    ];

    /// The name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Stage::Prepare => "prepare",
            Stage::Leader => "leader",
            Stage::Forward => "forward",
            Stage::Latch => "latch",
            Stage::Evaluate => "evaluate",
            Stage::Commit => "commit",
            Stage::Confirm => "confirm",
            Stage::Token => "token",
            Stage::Read => "read",
        }
    }
}

/// A stage from its beginning to its end. Each step of an exported request is a span.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub stage: Stage,
    pub span_id: u64,
    /// Time from the beginning of the request.
    pub began: Duration,
    /// The same for the end.
    pub ended: Duration,
}

/// The steps of a request, in their order.
#[derive(Debug)]
pub struct Steps {
    /// When the request began.
    since: Instant,
    current: Option<Step>,
    pub ended: Vec<Step>,
    /// Steps beyond [`STEPS_MAX`].
    pub left_out: u32,
}

impl Steps {
    fn begin(stage: Stage, now: Instant) -> Self {
        let mut steps = Steps {
            since: now,
            current: None,
            ended: Vec::new(),
            left_out: 0,
        };
        steps.next(stage, now);
        steps
    }

    fn end_current(&mut self, now: Instant) {
        if let Some(step) = self.current.take() {
            let ended = now.duration_since(self.since);
            self.ended.push(Step { ended, ..step });
        }
    }

    /// Begins the next step, and returns the id of its span. `None`: there are too many.
    fn next(&mut self, stage: Stage, now: Instant) -> Option<u64> {
        self.end_current(now);
        if self.ended.len() >= STEPS_MAX {
            self.left_out += 1;
            return None;
        }
        let (span_id, began) = (new_span_id(), now.duration_since(self.since));
        self.current = Some(Step {
            stage,
            span_id,
            began,
            ended: began,
        });
        Some(span_id)
    }
}

/// The time that a request has spent in each stage. Clones share it.
#[derive(Debug, Clone)]
pub struct Timeline(Arc<Mutex<Times>>);

#[derive(Debug)]
struct Times {
    stage: Stage,
    since: Instant,
    /// The time in earlier stages, by discriminant.
    spent: [Duration; Stage::ALL.len()],
    /// `None`: the request is not exported.
    steps: Option<Steps>,
    /// The maximum age of what a stale read has read, if that is known.
    staleness: Option<Duration>,
}

tokio::task_local! {
    /// The timeline of the request that the current task works for.
    static TIMELINE: Timeline;
}

impl Timeline {
    /// The timeline of a request that has just arrived.
    pub fn begin() -> Self {
        Self::begun(Stage::Prepare, Instant::now(), false)
    }

    /// The timeline of a request that has been in `stage` since it arrived. One that `is_exported`
    /// needs its steps.
    pub fn begun(stage: Stage, since: Instant, is_exported: bool) -> Self {
        let steps = is_exported.then(|| Steps::begin(stage, since));
        Timeline(Arc::new(Mutex::new(Times {
            stage,
            since,
            spent: [Duration::ZERO; Stage::ALL.len()],
            steps,
            staleness: None,
        })))
    }

    /// The timeline of the request that the current task works for, so that another task can
    /// continue it. Work without a request gets one that is not used.
    pub fn current() -> Self {
        TIMELINE
            .try_with(Timeline::clone)
            .unwrap_or_else(|_| Timeline::begin())
    }

    /// A timeline that begins as this one, for a request that goes its own way. It takes the steps.
    pub fn fork(&self) -> Self {
        let mut times = self.0.lock();
        Timeline(Arc::new(Mutex::new(Times {
            steps: times.steps.take(),
            staleness: None,
            ..*times
        })))
    }

    /// Runs work of this request.
    pub fn follow<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        TIMELINE.scope(self, work)
    }

    /// Begins another stage. If it becomes a span, returns the span's id.
    pub fn enter(&self, stage: Stage) -> Option<u64> {
        let mut times = self.0.lock();
        let now = Instant::now();
        let (last, since) = (times.stage, times.since);
        times.spent[last as usize] += now.duration_since(since);
        times.stage = stage;
        times.since = now;
        times.steps.as_mut()?.next(stage, now)
    }

    /// Ends the last step and takes all steps. A task that still works for the request adds no
    /// more. `None`: the request is not exported.
    pub fn take_steps(&self) -> Option<Steps> {
        let mut times = self.0.lock();
        let mut steps = times.steps.take()?;
        steps.end_current(Instant::now());
        Some(steps)
    }

    /// The maximum age of what the request has read. `None`: it is no stale read, or the age is not
    /// known.
    pub fn staleness(&self) -> Option<Duration> {
        self.0.lock().staleness
    }

    /// The time in each stage until now, by discriminant.
    pub fn spent(&self) -> [Duration; Stage::ALL.len()] {
        let times = self.0.lock();
        let mut spent = times.spent;
        spent[times.stage as usize] += times.since.elapsed();
        spent
    }
}

/// Notes the maximum age of what the request of the current task reads.
pub fn note_staleness(age: Option<Duration>) {
    // Work without a request has no timeline.
    let _ = TIMELINE.try_with(|timeline| timeline.0.lock().staleness = age);
}

/// Begins another stage of the request that the current task works for, if there is one. If the
/// stage becomes a span, returns the span's id.
pub fn enter(stage: Stage) -> Option<u64> {
    // Work without a request has no timeline.
    TIMELINE.try_with(|timeline| timeline.enter(stage)).ok().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stages_are_listed_by_discriminant() {
        for (at, stage) in Stage::ALL.into_iter().enumerate() {
            assert_eq!(stage as usize, at, "{}", stage.name());
        }
    }

    #[tokio::test]
    async fn each_moment_counts_for_one_stage() {
        let pause = Duration::from_millis(20);
        let timeline = Timeline::begin();
        enter(Stage::Read);
        let work = async {
            enter(Stage::Latch);
            tokio::time::sleep(pause).await;
            let continued = Timeline::current().follow(async move {
                enter(Stage::Commit);
                tokio::time::sleep(pause).await;
            });
            tokio::spawn(continued).await.unwrap();
        };
        timeline.clone().follow(work).await;
        let spent = timeline.spent();
        assert!(spent[Stage::Latch as usize] >= pause);
        assert!(
            spent[Stage::Commit as usize] >= pause,
            "the last stage still runs"
        );
        assert_eq!(spent[Stage::Read as usize], Duration::ZERO, "another request");
        assert!(timeline.take_steps().is_none(), "not exported");
    }

    #[tokio::test]
    async fn the_steps_of_an_exported_request_follow_each_other() {
        let timeline = Timeline::begun(Stage::Prepare, Instant::now(), true);
        let forwarding = timeline.clone().follow(async { enter(Stage::Forward) }).await;
        for _ in 0..STEPS_MAX {
            timeline.enter(Stage::Latch);
        }
        assert_eq!(timeline.enter(Stage::Commit), None, "too many steps");
        let steps = timeline.take_steps().unwrap();
        assert_eq!((steps.ended.len(), steps.left_out), (STEPS_MAX, 3));
        assert_eq!(
            (steps.ended[0].stage, steps.ended[1].stage),
            (Stage::Prepare, Stage::Forward)
        );
        assert_eq!(Some(steps.ended[1].span_id), forwarding);
        assert!(steps.ended.windows(2).all(|two| two[0].ended == two[1].began));
        assert_eq!(timeline.enter(Stage::Read), None, "the request has ended");
    }
}
