//! A long life is a run in which the same simulated users use every feature, while their cluster is
//! restored or recovered, grows and loses disks.
//!
//! A life is a list of [`Chapter`]s. People work during each. Between two chapters all requests
//! have their answers, so the model is exact there, and restores go back to these points in time.
//!
//! | judge | where |
//! |---|---|
//! | *one history*, *nothing lost*, *nothing forgotten* | `judges::person`, after each request |
//! | *ready* | `readiness`, all the time; `delays`, for expiry and slow links |
//! | *true time* | `clocks`, while and after all clocks are wrong |
//! | *fence* | `fence`, while a living or stopped cluster is replaced |
//! | *receipts* | `receipts`, all the time |
//! | *mirror* | `mirror`, while another database takes the writes |
//! | *repair* | `repair`, after a job was stopped |
//! | *sessions* | `judges::sessions`, after each restore and at the end |
//! | *codes* | `codes`, after each restore |
//! | *intruder* | `takeovers`, before each chapter and after each restore |
//! | *sliding* | `sliding`, beside retention and wrong clocks |
//!
//! The monitor checks each cluster as in other runs. A life ends at its first violation, because
//! the model is of no use after it.

mod calls;
mod clocks;
mod codes;
mod delays;
mod disasters;
mod draw;
mod fence;
mod mirror;
mod people;
mod read_back;
mod readiness;
mod receipts;
mod repair;
mod sessions;
mod sliding;
mod takeovers;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use holdfast_client::Client;
use holdfast_types::NodeId;
use tokio::time::{Instant, sleep};

use self::disasters::Checkpoint;
pub(crate) use self::draw::draw;
use crate::cluster::Cluster;
use crate::config::{Chapter, Configuration, Fault, Life, ScheduledFault, Target};
use crate::judges::Violation;
use crate::judges::person::Person;
use crate::monitor::Monitor;
use crate::one_run::{RECOVERY_TIMEOUT, wait_for_convergence};
use crate::workload::Recorder;
use crate::workload::dice::Dice;
use crate::workload::sessions::KnownSessions;
use crate::workload::takeovers::{StolenToken, Victim};
use crate::{faults, trace};

/// The id of this module's random number stream, which keeps its choices independent of other
/// modules.
const RNG_STREAM: u64 = 500;
/// The pause between two polls of the cluster, and before a retry.
const POLL_INTERVAL: Duration = Duration::from_millis(150);
/// How long the clients send requests in a test step that has no other end condition.
const DEFAULT_WORKLOAD_DURATION: Duration = Duration::from_secs(3);

/// A result, or the violation that ends the run.
type JudgeResult<T = ()> = Result<T, Violation>;

/// The counters of a long-life run, and its violation, if any.
#[derive(Default)]
pub(crate) struct LongLifeResults {
    /// The number of faults of each kind.
    pub(crate) faults: BTreeMap<String, u64>,
    /// The number of calls with each outcome.
    pub(crate) operations: BTreeMap<String, u64>,
    /// The number of users, answers and erasure receipts that were checked.
    pub(crate) checked: u64,
    pub(crate) violation: Option<Violation>,
}

/// The state of a run in which the cluster is repeatedly lost and restored. All parts of the run
/// share it. They run in one task, on a machine that no fault affects.
struct LongLifeContext<'w> {
    cluster: &'w Arc<Cluster>,
    configuration: &'w Configuration,
    monitor: &'w Monitor,
    client: RefCell<Client>,
    dice: RefCell<Dice>,
    people: RefCell<Vec<Person>>,
    /// The points in time that can be restored, oldest first.
    checkpoints: RefCell<Vec<Checkpoint>>,
    /// The pairs of cluster and purged account for which the disks were already searched for
    /// leftover data.
    searched: RefCell<BTreeSet<(uuid::Uuid, String)>>,
    /// Records only the events about sessions.
    recorder: Recorder,
    sessions: KnownSessions,
    /// The login codes that the next restore must invalidate, or that an earlier restore has
    /// invalidated.
    codes: RefCell<Vec<codes::MailedCode>>,
    /// What the intruder has got so far.
    loot: RefCell<Vec<(Victim, StolenToken)>>,
    results: RefCell<LongLifeResults>,
}

/// Runs the steps of `life`, in which the cluster is repeatedly lost and restored. The cluster's
/// nodes must have just started.
pub(crate) async fn run(
    cluster: &Arc<Cluster>,
    configuration: &Configuration,
    life: &Life,
    monitor: &Monitor,
) -> LongLifeResults {
    let world = LongLifeContext {
        cluster,
        configuration,
        monitor,
        client: cluster.operators_client().into(),
        dice: Dice::new(configuration.seed, RNG_STREAM).into(),
        people: RefCell::default(),
        checkpoints: RefCell::default(),
        searched: RefCell::default(),
        recorder: Recorder::new(),
        sessions: KnownSessions::default(),
        codes: RefCell::default(),
        loot: RefCell::default(),
        results: RefCell::default(),
    };
    let judged = async {
        Box::pin(world.bootstrap_cluster(life)).await?;
        tokio::select! {
            biased;
            judged = Box::pin(world.run_chapters(life)) => judged,
            judged = Box::pin(world.watch_readiness()) => judged,
            judged = Box::pin(world.watch_receipts()) => judged,
        }
    };
    let violation = judged
        .await
        .inspect_err(|wrong| trace::event("violation", &wrong.message))
        .err();
    LongLifeResults {
        violation,
        ..world.results.take()
    }
}

impl LongLifeContext<'_> {
    async fn run_chapters(&self, life: &Life) -> JudgeResult {
        self.run_clients_for(DEFAULT_WORKLOAD_DURATION).await?;
        for chapter in &life.chapters {
            self.create_unused_login_code().await?;
            Box::pin(self.let_intruder_in()).await?;
            self.await_member_convergence().await?;
            self.record_checkpoint().await?;
            trace::event("chapter", &format!("{chapter:?}"));
            Box::pin(self.run_chapter(chapter)).await?;
        }
        self.await_member_convergence().await?;
        self.await_purges().await?;
        self.check_all_people().await?;
        self.reread_and_check_sessions().await?;
        self.request_erasure_compaction().await?;
        self.await_erasure_stage("clean", |status| status.clean_number)
            .await?;
        sleep(receipts::CHECK_INTERVAL * 2).await;
        Ok(())
    }

    async fn run_chapter(&self, chapter: &Chapter) -> JudgeResult {
        match chapter {
            Chapter::Fault { fault, for_ms } => {
                self.request_erasure_compaction().await?;
                self.run_clients_during(self.inject_fault(fault.clone(), *for_ms))
                    .await
            }
            Chapter::EmptyFirstNode => {
                let target = Target::Node(self.cluster.active_node_ids()[0]);
                let fault = Fault::EmptyDisk {
                    target,
                    told: false,
                    times: 1,
                };
                self.run_clients_during(self.inject_fault(fault, 0)).await
            }
            Chapter::Outage { leader_stays } => {
                self.run_clients_during(self.run_quorum_outage(*leader_stays))
                    .await
            }
            Chapter::SlowLink { kbit_per_s, is_new } => {
                self.run_clients_during(self.catch_up_over_slow_link(*kbit_per_s, *is_new))
                    .await
            }
            Chapter::WrongClocks {
                by_ms,
                for_ms,
                restarts,
            } => Box::pin(self.skew_all_clocks(*by_ms, *for_ms, *restarts)).await,
            Chapter::Sliding => Box::pin(self.run_sliding_expiry_step()).await,
            Chapter::Restore { back } => self.restore_earlier_checkpoint(*back).await,
            Chapter::Mirror { fault, for_ms } => self.mirror_during_fault(fault, *for_ms).await,
            Chapter::Repair { fault, for_ms } => Box::pin(self.repair_during_fault(fault, *for_ms)).await,
            Chapter::Fence => Box::pin(self.replace_serving_cluster()).await,
            Chapter::Stop => Box::pin(self.replace_stopped_cluster()).await,
            Chapter::Spare => self.restore_excluding_purge().await,
            Chapter::Recover => self.recover_from_surviving_node().await,
        }
    }

    /// Runs the clients until `event` has completed and their last requests are answered.
    async fn run_clients_during(&self, event: impl Future<Output = JudgeResult>) -> JudgeResult {
        let is_over = Cell::new(false);
        let event = async { event.await.map(|()| is_over.set(true)) };
        let clients =
            (0..self.configuration.workload.clients).map(|client| self.run_client(client as usize, &is_over));
        futures::try_join!(
            Box::pin(event),
            try_join_all(clients),
            Box::pin(self.use_sessions(&is_over))
        )
        .map(drop)
    }

    async fn run_clients_for(&self, time: Duration) -> JudgeResult {
        let wait = async {
            sleep(time).await;
            Ok(())
        };
        self.run_clients_during(wait).await
    }

    /// Injects a fault, and undoes it after `for_ms`.
    async fn inject_fault(&self, fault: Fault, for_ms: u64) -> JudgeResult {
        let only_this = Configuration {
            faults: vec![ScheduledFault {
                at_ms: 0,
                for_ms,
                fault,
            }],
            ..self.configuration.clone()
        };
        let happened = faults::run(Arc::clone(self.cluster), &only_this).await;
        happened.counts.keys().for_each(|kind| self.count_fault(kind));
        happened.violations.into_iter().next().map_or(Ok(()), Err)
    }

    fn count_fault(&self, kind: &str) {
        *self
            .results
            .borrow_mut()
            .faults
            .entry(kind.to_owned())
            .or_default() += 1;
    }

    /// Waits until all members have the same state, and are ready.
    async fn await_member_convergence(&self) -> JudgeResult {
        let converged = wait_for_convergence(self.cluster, &[BTreeSet::new()]).await;
        converged.map_err(|why| Violation::new("one history", why))?;
        let all_ready = async || {
            Ok(self
                .cluster
                .active_node_ids()
                .into_iter()
                .all(|id| self.is_ready(id)))
        };
        wait_until_or_report_violation("ready", "all nodes are ready", all_ready).await
    }

    /// The last log entry that a node has applied. 0 if the node is not running.
    fn applied_index(&self, id: NodeId) -> u64 {
        self.cluster.node(id).map_or(0, |node| node.group().applied().0)
    }

    /// The last log entry that any node has applied.
    fn highest_applied_index(&self) -> u64 {
        let all = self
            .cluster
            .active_node_ids()
            .into_iter()
            .map(|id| self.applied_index(id));
        all.max().unwrap_or(0)
    }

    /// A random number below `bound`.
    fn random_below(&self, bound: usize) -> usize {
        self.dice.borrow_mut().below(bound as u64) as usize
    }
}

/// Waits until `condition` holds. Reports a violation of `judge` if that takes longer than
/// [`RECOVERY_TIMEOUT`].
async fn wait_until_or_report_violation(
    judge: &str,
    what: &str,
    condition: impl AsyncFn() -> JudgeResult<bool>,
) -> JudgeResult {
    let give_up = Instant::now() + RECOVERY_TIMEOUT;
    while !condition().await? {
        if Instant::now() >= give_up {
            return Err(Violation::new(
                judge,
                format!("it takes more than {RECOVERY_TIMEOUT:?} until {what}"),
            ));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
