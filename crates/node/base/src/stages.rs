//! How a request spends its time, for the log of slow requests and for traces.
//!
//! A request is in one stage at a time. Code that begins a stage calls [`enter`], and the time
//! until the next call is charged to that stage. So the times add up to the total, and a request
//! that timed out shows where it waited.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::trace::new_span_id;

/// The most stage spans of one request. Only batches and long series of retries have more.
const STAGE_SPANS_MAX: usize = 100;

/// What a request does or waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// Validation and admission.
    Prepare,
    /// Waiting for a leader to be elected, or pausing before a retry.
    Leader,
    /// Forwarded to the leader, which executes the request.
    Forward,
    /// Queued for evaluation, or waiting to be proposed after earlier writes.
    Latch,
    /// Evaluation against the current state.
    Evaluate,
    /// Replication to a quorum, and the local apply.
    Commit,
    /// Waiting for a quorum to confirm the leader.
    Confirm,
    /// Waiting until this node has applied the log up to the caller's consistency token.
    Token,
    /// Reading the rows and building the response.
    Read,
}

impl Stage {
    /// All stages, in the order of their discriminants.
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

    /// The stage's name in the API.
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

/// One uninterrupted period that a request spends in a stage. It becomes a span if the request's
/// trace is exported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StageSpan {
    /// The stage that the request was in.
    pub stage: Stage,
    /// The ID of the exported span.
    pub span_id: u64,
    /// The start, as an offset from the start of the request.
    pub began: Duration,
    /// The end, as an offset from the start of the request.
    pub ended: Duration,
}

/// The stage spans of a request, in order.
#[derive(Debug)]
pub struct StageSpans {
    /// When the request began.
    since: Instant,
    current: Option<StageSpan>,
    /// The spans that have ended.
    pub ended: Vec<StageSpan>,
    /// The number of spans dropped because the request had too many.
    pub left_out: u32,
}

impl StageSpans {
    fn begin(stage: Stage, now: Instant) -> Self {
        let mut stage_spans = StageSpans {
            since: now,
            current: None,
            ended: Vec::new(),
            left_out: 0,
        };
        stage_spans.begin_span(stage, now);
        stage_spans
    }

    fn end_current_span(&mut self, now: Instant) {
        if let Some(step) = self.current.take() {
            let ended = now.duration_since(self.since);
            self.ended.push(StageSpan { ended, ..step });
        }
    }

    /// Begins the next span, and returns its ID. `None`: there are too many.
    fn begin_span(&mut self, stage: Stage, now: Instant) -> Option<u64> {
        self.end_current_span(now);
        if self.ended.len() >= STAGE_SPANS_MAX {
            self.left_out += 1;
            return None;
        }
        let (span_id, began) = (new_span_id(), now.duration_since(self.since));
        self.current = Some(StageSpan {
            stage,
            span_id,
            began,
            ended: began,
        });
        Some(span_id)
    }
}

/// The time that a request has spent in each stage. Clones share the same state.
#[derive(Debug, Clone)]
pub struct Timeline(Arc<Mutex<StageTimes>>);

#[derive(Debug)]
struct StageTimes {
    stage: Stage,
    since: Instant,
    /// The time spent in earlier stages, indexed by `Stage as usize`.
    spent: [Duration; Stage::ALL.len()],
    /// The stage spans. `None`: the request is not exported.
    stage_spans: Option<StageSpans>,
    /// For a stale read, the upper bound on the age of its data, if known.
    staleness: Option<Duration>,
}

tokio::task_local! {
    /// The timeline of the request that the current task works for.
    static TIMELINE: Timeline;
}

impl Timeline {
    /// The timeline of a request that has just arrived.
    pub fn begin() -> Self {
        Self::starting_in(Stage::Prepare, Instant::now(), false)
    }

    /// The timeline of a request that has been in `stage` since it arrived. Stage spans are
    /// recorded only if `is_exported`.
    pub fn starting_in(stage: Stage, since: Instant, is_exported: bool) -> Self {
        let stage_spans = is_exported.then(|| StageSpans::begin(stage, since));
        Timeline(Arc::new(Mutex::new(StageTimes {
            stage,
            since,
            spent: [Duration::ZERO; Stage::ALL.len()],
            stage_spans,
            staleness: None,
        })))
    }

    /// The timeline of the current task's request, so that another task can continue it. Work
    /// without a request gets a throwaway timeline.
    pub fn current() -> Self {
        TIMELINE
            .try_with(Timeline::clone)
            .unwrap_or_else(|_| Timeline::begin())
    }

    /// Copies the timeline for a request that leaves its batch. The stage spans move to the copy.
    pub fn fork(&self) -> Self {
        let mut times = self.0.lock();
        Timeline(Arc::new(Mutex::new(StageTimes {
            stage_spans: times.stage_spans.take(),
            staleness: None,
            ..*times
        })))
    }

    /// Runs `work` with this as the task's current timeline.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        TIMELINE.scope(self, work)
    }

    /// Begins another stage. If it becomes a span, returns the span's ID.
    pub fn enter(&self, stage: Stage) -> Option<u64> {
        let mut times = self.0.lock();
        let now = Instant::now();
        let (last, since) = (times.stage, times.since);
        times.spent[last as usize] += now.duration_since(since);
        times.stage = stage;
        times.since = now;
        times.stage_spans.as_mut()?.begin_span(stage, now)
    }

    /// Ends the current span and takes all spans. Tasks that still work for the request add no
    /// more. `None`: the request is not exported.
    pub fn take_stage_spans(&self) -> Option<StageSpans> {
        let mut times = self.0.lock();
        let mut stage_spans = times.stage_spans.take()?;
        stage_spans.end_current_span(Instant::now());
        Some(stage_spans)
    }

    /// The upper bound on the age of the data read. `None`: not a stale read, or the age is
    /// unknown.
    pub fn staleness(&self) -> Option<Duration> {
        self.0.lock().staleness
    }

    /// The time spent in each stage so far, indexed by `Stage as usize`.
    pub fn time_per_stage(&self) -> [Duration; Stage::ALL.len()] {
        let times = self.0.lock();
        let mut spent = times.spent;
        spent[times.stage as usize] += times.since.elapsed();
        spent
    }
}

/// Records the upper bound on the age of the data that the current request reads.
pub fn note_staleness(age: Option<Duration>) {
    // Work without a request has no timeline.
    let _ = TIMELINE.try_with(|timeline| timeline.0.lock().staleness = age);
}

/// Begins another stage of the request that the current task works for, if there is one. If the
/// stage becomes a span, returns the span's ID.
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
            let continued = Timeline::current().scope(async move {
                enter(Stage::Commit);
                tokio::time::sleep(pause).await;
            });
            tokio::spawn(continued).await.unwrap();
        };
        timeline.clone().scope(work).await;
        let spent = timeline.time_per_stage();
        assert!(spent[Stage::Latch as usize] >= pause);
        assert!(
            spent[Stage::Commit as usize] >= pause,
            "the last stage still runs"
        );
        assert_eq!(spent[Stage::Read as usize], Duration::ZERO, "another request");
        assert!(timeline.take_stage_spans().is_none(), "not exported");
    }

    #[tokio::test]
    async fn the_steps_of_an_exported_request_follow_each_other() {
        let timeline = Timeline::starting_in(Stage::Prepare, Instant::now(), true);
        let forwarding = timeline.clone().scope(async { enter(Stage::Forward) }).await;
        for _ in 0..STAGE_SPANS_MAX {
            timeline.enter(Stage::Latch);
        }
        assert_eq!(timeline.enter(Stage::Commit), None, "too many steps");
        let stage_spans = timeline.take_stage_spans().unwrap();
        assert_eq!(
            (stage_spans.ended.len(), stage_spans.left_out),
            (STAGE_SPANS_MAX, 3)
        );
        assert_eq!(
            (stage_spans.ended[0].stage, stage_spans.ended[1].stage),
            (Stage::Prepare, Stage::Forward)
        );
        assert_eq!(Some(stage_spans.ended[1].span_id), forwarding);
        assert!(
            stage_spans
                .ended
                .windows(2)
                .all(|two| two[0].ended == two[1].began)
        );
        assert_eq!(timeline.enter(Stage::Read), None, "the request has ended");
    }
}
