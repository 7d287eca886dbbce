//! Runs all background tasks, and handles leadership, threads, pauses, retries and errors for them.
//!
//! A background task (a [`Task`]) is a *round* that is repeated after a pause. A round that scans
//! many rows passes `Task::scan` one function, which maps a view and a position to the next
//! `ScanStep`. The runner computes the step within the budget for bulk work, proposes it, and
//! recomputes it if a guard has failed. Each step and each error is recorded in the task's
//! `report`.

mod report;

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_accounts::Request;
use holdfast_machine::{Mutation, State};
use holdfast_markers::reached;
use holdfast_node_base::alarms::Condition;
use holdfast_node_base::budget::{StepPermit, Throttle};
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::Shard;
use holdfast_node_shard::write::{self, Writer, proposal};
use holdfast_storage::engine::{EngineError, View};
use holdfast_types::Millis;
use holdfast_wire::status::{Reason, reason_is_final_for_request_id};
use holdfast_wire::v1;
use parking_lot::Mutex;

use self::report::TaskReport;
use super::{LOG_CLOCK_TICK, PROPOSAL_TIMEOUT};

/// A scan fails if one of its steps conflicts with concurrent writes this many times.
const CONFLICTS_PER_STEP_MAX: u32 = 100;

/// The background tasks of a node.
#[derive(Default)]
pub struct Tasks(Mutex<Vec<Arc<Task>>>);

impl Tasks {
    /// Registers a background task. `name` appears in metrics and in the status, and `throttle`
    /// throttles its steps.
    pub fn add(
        &self,
        name: &'static str,
        runs_on: RunsOn,
        throttle: Throttle,
        writer: &Arc<Writer>,
    ) -> Arc<Task> {
        let task = Arc::new(Task {
            shard: writer.shard.clone(),
            writer: writer.clone(),
            runs_on,
            throttle,
            report: Mutex::new(TaskReport::new(name)),
            has_planted_failure: AtomicBool::new(false),
            is_behind: AtomicBool::new(false),
        });
        self.0.lock().push(task.clone());
        task
    }

    /// The status of the tasks that currently run on this node.
    pub fn status(&self) -> Vec<v1::DutyStatus> {
        let all = self.0.lock();
        all.iter()
            .filter(|task| task.should_run_on_this_node())
            .map(|task| task.report.lock().to_message())
            .collect()
    }

    /// Sets the gauges, and returns the alarm about stuck tasks.
    pub fn alarm_condition(&self) -> Option<Condition> {
        let mut stuck = Vec::new();
        for task in self.0.lock().iter() {
            let mut report = task.report.lock();
            if !task.should_run_on_this_node() {
                report.clear_failures();
            }
            report.set_gauges();
            stuck.extend(report.stall_reason());
        }
        (!stuck.is_empty()).then(|| Condition {
            kind: v1::AlarmKind::DutyStuck,
            member: None,
            what: stuck.join("; "),
        })
    }

    /// For tests: makes all rounds fail, or stops doing so.
    pub fn inject_failure(&self, is_planted: bool) {
        for task in self.0.lock().iter() {
            task.has_planted_failure.store(is_planted, Ordering::Relaxed);
        }
    }
}

/// Which nodes run a background task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunsOn {
    /// The task runs on the leader, while the leader's clock can be trusted.
    Leader,
    /// Like `Leader`, unless a restore has fenced the cluster. The restored cluster then decides
    /// what happens to accounts.
    UnfencedLeader,
    /// The task runs on every node, whether it leads or not.
    EveryNode,
}

/// One background task on this node.
pub struct Task {
    pub(crate) shard: Arc<Shard>,
    /// The write path for the task's changes.
    pub writer: Arc<Writer>,
    runs_on: RunsOn,
    throttle: Throttle,
    report: Mutex<TaskReport>,
    has_planted_failure: AtomicBool,
    /// Whether the next round must follow the current one without a pause.
    is_behind: AtomicBool,
}

/// The consistent snapshot from which a step is computed.
pub struct StepInput {
    /// The replica that the view belongs to.
    pub shard: Arc<Shard>,
    /// The applied rows.
    pub view: Arc<dyn View>,
    /// The state machine's metadata in `view`.
    pub(crate) state: State,
    /// The log clock (the newest entry's time) in `view`, minus forward clock jumps that are not
    /// confirmed yet.
    pub(crate) safe_time: Millis,
}

/// The effects of one step of a scan. A step may have none, and only advance the position.
#[derive(Default)]
pub(crate) struct ScanStep {
    pub(crate) mutation: Mutation,
    /// Requests to execute once the mutation has taken effect.
    pub(crate) requests: Vec<Request>,
    /// The metric that counts the successful requests.
    pub(crate) counter: Option<&'static str>,
    /// How much of the round is done afterwards, from 0 to 1.
    pub(crate) ratio: Option<f64>,
}

impl ScanStep {
    pub(crate) fn write(mutation: Mutation) -> Self {
        ScanStep {
            mutation,
            ..ScanStep::default()
        }
    }

    pub(crate) fn with_progress(self, ratio: f64) -> Self {
        ScanStep {
            ratio: Some(ratio),
            ..self
        }
    }
}

impl Task {
    fn should_run_on_this_node(&self) -> bool {
        self.runs_on == RunsOn::EveryNode || (self.shard.leadership().is_me && !self.is_fenced())
    }

    fn is_fenced(&self) -> bool {
        self.runs_on == RunsOn::UnfencedLeader && self.shard.successor().is_some()
    }

    /// Runs `round` in a loop, with `pause` in between, whenever this node should run the task.
    pub async fn repeat<F>(&self, pause: Duration, round: impl Fn() -> F)
    where
        F: Future<Output = Result<(), Failure>>,
    {
        let mut leadership = self.shard.group.leadership();
        let is_anywhere = self.runs_on == RunsOn::EveryNode;
        while leadership
            .wait_for(|now| is_anywhere || (now.is_me && now.ready))
            .await
            .is_ok()
        {
            let mut pause = pause;
            if is_anywhere || (self.shard.node.clock_guard.is_offset_tolerable() && !self.is_fenced()) {
                self.report.lock().begin_round();
                let ended = match self.has_planted_failure.load(Ordering::Relaxed) {
                    true => Err(Failure::new(Reason::Internal, "a test has planted this failure")),
                    false => round().await,
                };
                if ended.as_ref().is_err_and(is_temporary) {
                    pause = pause.min(LOG_CLOCK_TICK);
                }
                if self.is_behind.swap(false, Ordering::Relaxed) {
                    pause = Duration::ZERO;
                }
                self.record_error(ended);
                self.report.lock().end_round(self.shard.node.clock.now());
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Skips the pause after this round, because more work is already waiting.
    pub(crate) fn skip_pause(&self) {
        self.is_behind.store(true, Ordering::Relaxed);
    }

    /// The number of rounds that have ended on this node.
    pub(crate) fn rounds(&self) -> u64 {
        self.report.lock().rounds
    }

    /// Records the error of one part of a round, so that the other parts can continue.
    pub(crate) fn record_error(&self, part: Result<(), Failure>) {
        if let Err(failure) = part {
            self.report.lock().fail(failure, self.shard.node.clock.now());
        }
    }

    /// Records a step of a task that has its own loop.
    pub(crate) fn count_step(&self, ratio: Option<f64>) {
        self.report.lock().record_step(ratio);
    }

    /// Sleeps for `time`, during which the task does not count as stuck. It is for a round that is
    /// ahead of schedule, or that waits for something with an alarm of its own.
    pub(crate) async fn pause(&self, time: Duration) {
        self.report.lock().pause(time);
        tokio::time::sleep(time).await;
    }

    /// Waits until the budget for bulk work allows this task's next step.
    pub(crate) async fn acquire_step_permit(&self) -> StepPermit<'_> {
        self.shard.node.budget.acquire_step_permit(&self.throttle).await
    }

    /// Computes something from the applied rows, on the threads for bulk work.
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&StepInput) -> Result<T, EngineError> + Send + 'static,
    ) -> Result<T, Failure> {
        let (shard, view) = (self.shard.clone(), self.shard.group.view());
        let (state, budget) = (shard.machine_state_in(&*view)?, &self.shard.node.budget);
        let safe_time = shard.safe_time(&*view)?;
        let (_, read) = budget
            .run(
                budget.priority(),
                StepInput {
                    shard,
                    view,
                    state,
                    safe_time,
                },
                |input| read(input),
            )
            .await;
        read.map_err(|error| self.shard.stop_on_unreadable_row(&error))
    }

    /// Runs steps until `next` returns `None`, and returns the last position. The position advances
    /// only if its step has taken effect. Fails if the term changes.
    pub(crate) async fn scan<P: Clone + Send + 'static>(
        &self,
        mut position: P,
        next: impl Fn(&StepInput, &mut P) -> Result<Option<ScanStep>, EngineError> + Clone + Send + 'static,
    ) -> Result<P, Failure> {
        let (term, mut conflicts) = (proposal::leader_term(&self.shard)?, 0);
        while conflicts < CONFLICTS_PER_STEP_MAX {
            let _step_permit = self.acquire_step_permit().await;
            if proposal::leader_term(&self.shard)? != term {
                return Err(self.shard.not_leader());
            }
            let (next, mut after) = (next.clone(), position.clone());
            let (step, after) = self
                .read(move |input| Ok((next(input, &mut after)?, after)))
                .await?;
            let Some(step) = step else { return Ok(after) };
            if self.execute(step, term).await? {
                (position, conflicts) = (after, 0);
            } else {
                reached!("duty.step-repeated");
                conflicts += 1;
            }
        }
        Err(Failure::new(
            Reason::Contention,
            "other changes keep overtaking the next step",
        ))
    }

    /// Proposes a scan step's writes. Returns `false` if they conflicted with a concurrent write.
    pub(crate) async fn execute(&self, step: ScanStep, term: u64) -> Result<bool, Failure> {
        if !step.mutation.writes.is_empty() && !self.writer.mutate(step.mutation, term).await? {
            return Ok(false);
        }
        if !step.requests.is_empty() {
            let deadline = Deadline::after(PROPOSAL_TIMEOUT);
            for answer in write::run_all(&self.writer, step.requests, deadline, None, ready(())).await? {
                match answer {
                    Ok(_) => step
                        .counter
                        .into_iter()
                        .for_each(|name| metrics::counter!(name).increment(1)),
                    // The account has changed since the step was computed.
                    Err(refusal) if reason_is_final_for_request_id(refusal.reason()) => {}
                    Err(failure) if is_temporary(&failure) => return Err(failure),
                    Err(failure) => self.record_error(Err(failure)),
                }
            }
        }
        self.count_step(step.ratio);
        Ok(true)
    }
}

/// Whether a failure is caused by a transient state of this node, and not by the work itself.
pub(crate) fn is_temporary(failure: &Failure) -> bool {
    failure.may_have_applied()
        || matches!(
            failure.reason(),
            Reason::NotLeader
                | Reason::NoLeader
                | Reason::NodeNotServing
                | Reason::ClockSkew
                | Reason::Overloaded
                | Reason::DeadlineExceeded
        )
}
