//! Read barriers ensure that a read sees every write that was acknowledged before it began.
//!
//! After the read has arrived, the leader confirms with a quorum that it still leads (Raft's
//! ReadIndex), and returns an index. The read may look at the state once that index is applied. All
//! reads that wait when a round begins share it, and later ones wait for the next round, so a round
//! costs the same for one reader as for a thousand. The next round begins while the answers to the
//! previous one are still on their way ([`RoundPacer`]).
//!
//! [`Barrier`] serves this node's readers. It asks the leader, or confirms that this node leads
//! ([`LocalReadRounds`]), and waits until this node has applied the index.
//!
//! The barrier also bounds the staleness of this node's state. When a round began, no acknowledged
//! entry had an index above the round's answer. So once that index is applied, the state is at most
//! as old as the round. Only this node's clock measures that time, so network delays cannot distort
//! it.
//!
//! A failed round is retried. The retry also serves readers that have arrived since, and drops
//! those that gave up. A reader whose index is still not applied after an election timeout asks for
//! another round, because that index may never be committed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_markers::{planted, reached};
use holdfast_metrics::handle;
use holdfast_types::NodeId;
use holdfast_wire::internal as wire;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::apply::Raft;
use crate::apply::applied::AppliedState;
use crate::config::ConsensusConfig;
use crate::error::BarrierError;
use crate::group_parts::GroupParts;
use crate::log::store::LogStore;
use crate::metric_definitions::{BARRIER_BATCH_READERS, BARRIER_ROUND_READERS, BARRIER_SECONDS};
use crate::network::convert;
use crate::network::peers::{ChannelKind, Peers};
use crate::network::request_stream::RequestStream;
use crate::reads::leader_state::LeaderError;
use crate::reads::own_rounds::LocalReadRounds;
use crate::reads::pace::RoundPacer;
use crate::runtime::{SharedQueue, timeout, timeout_at, wait_until_stopping, yield_to_others};
use crate::status::ReadPoint;
use crate::trace;

/// The pause before a failed ReadIndex round is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// One attempt to get a read index may use the time until the deadline divided by this number. The
/// rest is left for retries.
const ATTEMPT_TIMEOUT_DIVISOR: u32 = 4;
/// Maximum number of remembered ReadIndex rounds whose index is not applied yet.
const UNAPPLIED_ROUNDS_MAX: usize = 64;

struct Reader {
    deadline: Instant,
    trace_parent: String,
    /// Receives the round's result. The index in the result may not be applied here yet.
    reply: oneshot::Sender<Result<ReadPoint, BarrierError>>,
}

/// The waiting reads that share one quorum round.
struct WaitingReaders(Vec<Reader>);

impl WaitingReaders {
    /// Removes readers that gave up. Returns the latest deadline of the remaining readers, if any.
    fn latest_deadline(&mut self) -> Option<Instant> {
        self.0.retain(|reader| !reader.reply.is_closed());
        self.0.iter().map(|reader| reader.deadline).max()
    }

    fn reply_to_all(self, result: &Result<ReadPoint, BarrierError>) {
        for reader in self.0 {
            // A reader that gave up meanwhile needs no answer.
            drop(reader.reply.send(result.clone()));
        }
    }
}

/// Start time and read index of recent rounds, in the order they were answered. Two rounds run at
/// once, so answers may be out of order. That can make the state seem older than it is, but never
/// newer.
#[derive(Debug, Default)]
struct RoundHistory(VecDeque<(Instant, u64)>);

impl RoundHistory {
    /// Records a ReadIndex round. Removes earlier rounds with the same or a higher read index,
    /// because the new round gives a tighter bound on staleness. If too many rounds wait for their
    /// index to be applied, the second oldest is removed. The oldest is kept, because its index
    /// will be applied first.
    fn record(&mut self, began: Instant, index: u64, next_index: u64) {
        self.drop_superseded_rounds(next_index);
        while self.0.back().is_some_and(|(_, last)| *last >= index) {
            self.0.pop_back();
        }
        if self.0.len() == UNAPPLIED_ROUNDS_MAX {
            self.0.remove(1);
        }
        self.0.push_back((began, index));
    }

    /// The start time of the newest ReadIndex round whose read index is applied here.
    fn newest_applied_round_start(&mut self, next_index: u64) -> Option<Instant> {
        self.drop_superseded_rounds(next_index);
        let (began, index) = self.0.front()?;
        (*index < next_index).then_some(*began)
    }

    /// Finds the newest ReadIndex round whose read index is applied, and removes all older rounds.
    fn drop_superseded_rounds(&mut self, next_index: u64) {
        if let Some(newest) = self.0.iter().rposition(|(_, index)| *index < next_index) {
            self.0.drain(..newest);
        }
    }
}

/// The queue of this node's readers, which wait for a ReadIndex round.
#[derive(Clone)]
pub(crate) struct Barrier {
    queue: mpsc::UnboundedSender<Reader>,
    applied: Arc<AppliedState>,
    points: Arc<Mutex<RoundHistory>>,
    /// How long a reader waits for its read index to be applied before it requests a new one.
    ask_again: Duration,
    /// Number of waiting readers.
    readers: Arc<AtomicU64>,
    /// True once this node is stopping.
    stopping: watch::Receiver<bool>,
}

impl Barrier {
    pub(crate) fn start(parts: &GroupParts, recovered: &watch::Receiver<bool>) -> Self {
        let (queue, waiting) = mpsc::unbounded_channel();
        let points: Arc<Mutex<RoundHistory>> = Arc::default();
        let peers = &parts.peers;
        let task = ReadRoundRunner {
            raft: parts.raft.clone(),
            log: parts.log.clone(),
            rounds: LocalReadRounds::new(parts),
            peers: peers.clone(),
            streams: Mutex::default(),
            pace: Mutex::default(),
            recovered: recovered.clone(),
            stopping: parts.stopping.clone(),
            waiting: SharedQueue::new(waiting),
            points: points.clone(),
        };
        tokio::spawn(peers.fatal.clone().guard("the read barrier", task.run()));
        Barrier {
            queue,
            applied: peers.applied.clone(),
            points,
            ask_again: Duration::from_millis(peers.config.election_timeout_ms_max),
            readers: Arc::default(),
            stopping: parts.stopping.clone(),
        }
    }

    /// Waits for a read barrier; see [`Group::read_barrier`](crate::Group::read_barrier).
    pub(crate) async fn wait(&self, deadline: Instant) -> Result<ReadPoint, BarrierError> {
        let _counted = ReaderCountGuard::begin(&self.readers);
        timeout_at(deadline, self.wait_inner(deadline))
            .await
            .unwrap_or(Err(BarrierError::Timeout))
    }

    async fn wait_inner(&self, deadline: Instant) -> Result<ReadPoint, BarrierError> {
        let mut point = self.join_next_round(deadline).await?;
        loop {
            if point.index < self.applied.next_index() {
                return Ok(point);
            }
            reached!("barrier.waited-for-apply");
            let another = async {
                tokio::time::sleep(self.ask_again).await;
                self.join_next_round(deadline).await
            };
            tokio::select! {
                biased;
                () = self.applied.wait_applied(point.index) => return Ok(point),
                // A stopping node applies nothing more, so the wait would never end.
                () = wait_until_stopping(self.stopping.clone()) => return Err(BarrierError::Stopped),
                // Until a new leader has committed an entry of its own, it returns the index of its
                // last entry. If the leader fails, that entry may never be committed, and the next
                // leader returns a lower index. The lower index is sufficient, because its round
                // also began after the read.
                another = another => {
                    let another = another?;
                    if another.index < point.index {
                        reached!("barrier.index-never-committed");
                        point = another;
                    }
                }
            }
        }
    }

    /// Waits for a ReadIndex round that begins after this call.
    async fn join_next_round(&self, deadline: Instant) -> Result<ReadPoint, BarrierError> {
        let (reply, answer) = oneshot::channel();
        self.queue
            .send(Reader {
                deadline,
                trace_parent: trace::current_trace_parent(),
                reply,
            })
            .map_err(|_| BarrierError::Stopped)?;
        answer.await.map_err(|_| BarrierError::Stopped)?
    }

    /// Number of waiting readers.
    pub(crate) fn waiting_reader_count(&self) -> u64 {
        self.readers.load(Ordering::Relaxed)
    }

    /// An upper bound on the age of this node's state: the time since the start of the newest
    /// ReadIndex round whose read index is applied here.
    pub(crate) fn staleness(&self) -> Option<Duration> {
        let newest = self
            .points
            .lock()
            .newest_applied_round_start(self.applied.next_index());
        newest.map(|began| began.elapsed())
    }
}

/// Counts a waiting reader until it is dropped.
struct ReaderCountGuard<'a>(&'a AtomicU64);

impl<'a> ReaderCountGuard<'a> {
    fn begin(count: &'a AtomicU64) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        ReaderCountGuard(count)
    }
}

impl Drop for ReaderCountGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The stream to the leader, if that is another node.
struct LeaderStream {
    address: String,
    requests: RequestStream<wire::ReadIndexRequest, wire::ReadIndexReply>,
}

struct ReadRoundRunner {
    raft: Raft,
    log: LogStore,
    rounds: LocalReadRounds,
    peers: Arc<Peers>,
    /// Open streams to the leader that no quorum round is using.
    streams: Mutex<Vec<LeaderStream>>,
    pace: Mutex<RoundPacer>,
    recovered: watch::Receiver<bool>,
    stopping: watch::Receiver<bool>,
    waiting: SharedQueue<Reader>,
    points: Arc<Mutex<RoundHistory>>,
}

impl ReadRoundRunner {
    /// Begins a quorum round whenever readers are waiting and [`RoundPacer`] allows another one.
    async fn run(self) {
        let mut running = FuturesUnordered::new();
        let (mut began, mut was_shared) = (Instant::now(), false);
        loop {
            let pace = *self.pace.lock();
            let next = async move {
                if let Some(spacing) = pace.round_interval() {
                    tokio::time::sleep_until(began + spacing).await;
                }
            };
            let readers = async {
                next.await;
                self.waiting.take().await
            };
            tokio::select! {
                biased;
                Some(()) = running.next() => {}
                readers = readers, if running.len() < pace.concurrent_rounds_max() => {
                    let Some(mut readers) = readers else { return };
                    // On a busy node, yield so that more readers can join the round. A lone reader
                    // does not wait.
                    if was_shared || !running.is_empty() {
                        yield_to_others().await;
                        readers.extend(self.waiting.take_waiting());
                    }
                    was_shared = readers.len() > 1;
                    began = Instant::now();
                    running.push(self.run_round_and_reply(WaitingReaders(readers)));
                }
            }
        }
    }

    async fn run_round_and_reply(&self, mut readers: WaitingReaders) {
        // Also end the round when the node stops. Otherwise, with no leader, it would retry until
        // its readers give up.
        let result = tokio::select! {
            biased;
            () = wait_until_stopping(self.stopping.clone()) => {
                reached!("barrier.stopped");
                Err(BarrierError::Stopped)
            }
            result = self.run_quorum_round(&mut readers) => result,
        };
        if planted!("round-answers-later-readers") {
            readers.0.extend(self.waiting.take_waiting());
        }
        readers.reply_to_all(&result);
    }

    /// Runs one round, and retries it until it succeeds or the last of its readers has given up.
    /// Every attempt begins after all its readers have arrived, so the first success serves all.
    async fn run_quorum_round(&self, readers: &mut WaitingReaders) -> Result<ReadPoint, BarrierError> {
        let mut why = String::from("the time for the read was over before a round could begin");
        let Some(deadline) = readers.latest_deadline() else {
            return Err(BarrierError::NoLeader { why });
        };
        let count = readers.0.len() as f64;
        // `BARRIER_BATCH_READERS` consists of quantiles, which cannot be aggregated across nodes.
        // `BARRIER_ROUND_READERS` replaces it, but it is kept for existing dashboards.
        handle!(histogram BARRIER_BATCH_READERS).record(count);
        handle!(histogram BARRIER_ROUND_READERS).record(count);
        if !*self.recovered.borrow() {
            reached!("barrier.waited-for-recovery");
        }
        if timeout_at(deadline, self.recovered.clone().wait_for(|recovered| *recovered))
            .await
            .is_err()
        {
            let why = String::from("this node is still reapplying its log after the start");
            return Err(BarrierError::NoLeader { why });
        }
        loop {
            // The deadline of a reader that gave up must not prolong this round.
            let Some(deadline) = readers.latest_deadline() else {
                return Err(BarrierError::NoLeader { why });
            };
            let began = Instant::now();
            if began >= deadline {
                return Err(BarrierError::NoLeader { why });
            }
            let trace_parent = readers.0.first().map_or("", |reader| &reader.trace_parent);
            match self.try_read_index(deadline, trace_parent).await {
                Ok(point) => {
                    handle!(histogram BARRIER_SECONDS).record(began.elapsed().as_secs_f64());
                    let is_remote = point.term.is_none();
                    self.pace.lock().record(began.elapsed() * u32::from(is_remote));
                    self.peers.confirmed.record(began);
                    let next_index = self.peers.applied.next_index();
                    self.points.lock().record(began, point.index, next_index);
                    return Ok(point);
                }
                Err(error) => why = error,
            }
            reached!("barrier.tried-again");
            tokio::time::sleep(RETRY_PAUSE).await;
            // Add the newly arrived readers to this round's next attempt. During an outage, every
            // permitted round may be busy retrying, so no new round would start for them.
            let more = self.waiting.take_waiting();
            if !more.is_empty() {
                reached!("barrier.joined-by-more");
            }
            readers.0.extend(more);
        }
    }

    async fn try_read_index(&self, deadline: Instant, trace_parent: &str) -> Result<ReadPoint, String> {
        let (leader, address) = {
            let receiver = self.raft.metrics();
            let metrics = receiver.borrow_watched();
            let leader = metrics.current_leader;
            let node = leader.and_then(|id| metrics.membership_config.get_node(&id).cloned());
            (leader, node)
        };
        let remaining = deadline.saturating_duration_since(Instant::now());
        let ttl = match leader.is_some_and(|leader| self.peers.is_remote(leader)) {
            // A round trip to a distant leader may leave no time for a retry, so the attempt gets a
            // longer timeout.
            true => remaining.min(Duration::from_millis(self.peers.config.election_timeout_ms_max) * 2),
            false => attempt_timeout(remaining, &self.peers.config),
        };
        match (leader, address) {
            (Some(id), _) if id == self.peers.config.node_id => match timeout(ttl, self.rounds.run()).await {
                Ok(Ok(point)) => Ok(point),
                Ok(Err(LeaderError::NotLeader(_))) => Err("this node has just lost leadership".into()),
                Ok(Err(LeaderError::Failed(why))) => Err(why),
                Err(_) => {
                    reached!("barrier.quorum-silent");
                    Err("no quorum confirmed this leader".into())
                }
            },
            (Some(_), _) if planted!("stale-follower-read") => {
                let index = self.peers.applied.next_index().saturating_sub(1);
                Ok(ReadPoint { index, term: None })
            }
            // A leader that is cut off may answer late or never. So this stops waiting when another
            // leader is elected, and the next attempt asks that leader.
            (Some(id), Some(addresses)) => {
                let succeeded = wait_leader_change(self.raft.clone(), id);
                tokio::select! {
                    biased;
                    answer = self.ask_leader(id, addresses.peer, ttl, trace_parent) => answer,
                    () = succeeded => Err(format!("another node replaced node {id} as the leader")),
                }
            }
            (Some(id), None) => Err(format!(
                "this node does not know the address of the leader, node {id}, yet"
            )),
            (None, _) => Err("there is no leader".into()),
        }
    }

    /// Asks the leader for a read index. The request includes the last term in which this node
    /// voted, so that the leader can count this node toward its quorum. That term is looked up
    /// after all the waiting reads began.
    async fn ask_leader(
        &self,
        leader: NodeId,
        address: String,
        ttl: Duration,
        trace_parent: &str,
    ) -> Result<ReadPoint, String> {
        use wire::read_index_reply::Result as Kind;
        let mut header = self.peers.header(leader, None, ttl);
        header.trace_parent = trace_parent.to_owned();
        let request = wire::ReadIndexRequest {
            header: Some(header),
            voted_term: self.log.voted_term(),
        };
        // The stream is taken out of `self`. If this call is dropped, the stream is dropped, too,
        // and the next request cannot get this request's answer.
        let known = self
            .streams
            .lock()
            .pop()
            .filter(|stream| stream.address == address);
        let mut stream = match known {
            Some(stream) => stream,
            None => {
                let mut client = self
                    .peers
                    .client(&address, ChannelKind::Common)
                    .map_err(|status| status.to_string())?;
                LeaderStream {
                    address,
                    requests: RequestStream::open(
                        |questions| async move { client.read_index(questions).await },
                    ),
                }
            }
        };
        if !stream.requests.send_request(request) {
            return Err(format!("the stream to the leader, node {leader}, has ended"));
        }
        match timeout(ttl, stream.requests.next_answer()).await {
            Ok(Ok(reply)) => {
                self.streams.lock().push(stream);
                match reply.result {
                    Some(Kind::ReadLogId(id)) => {
                        reached!("barrier.passed-by-asking");
                        let index = convert::log_id_from_wire(id).index;
                        Ok(ReadPoint { index, term: None })
                    }
                    Some(Kind::NotLeader(_)) => {
                        reached!("barrier.asked-one-deposed");
                        Err(format!("node {leader} is no longer the leader"))
                    }
                    None => Err(format!(
                        "node {leader} sent an answer that this release does not know"
                    )),
                }
            }
            Ok(Err(status)) => {
                // Drop the idle streams to this leader, because they are probably broken too.
                self.streams.lock().clear();
                Err(format!("the leader, node {leader}, did not answer: {status}"))
            }
            Err(_) => {
                reached!("barrier.leader-silent");
                Err(format!("the leader, node {leader}, did not answer in time"))
            }
        }
    }
}

/// Waits until a node other than `leader` leads.
async fn wait_leader_change(raft: Raft, leader: NodeId) {
    let mut receiver = raft.metrics();
    loop {
        let now = receiver.borrow_and_update().current_leader;
        if now.is_some_and(|now| now != leader) {
            return;
        }
        if receiver.changed().await.is_err() {
            // Raft has stopped, so no leader will change. The caller's deadline ends this wait.
            std::future::pending::<()>().await;
        }
    }
}

/// Timeout of one attempt. It is long enough for an answer, but leaves time to ask the next leader
/// if this one has just failed.
fn attempt_timeout(remaining: Duration, config: &ConsensusConfig) -> Duration {
    let least = Duration::from_millis(config.heartbeat_interval_ms * 2);
    let most = Duration::from_millis(config.election_timeout_ms_max);
    (remaining / ATTEMPT_TIMEOUT_DIVISOR)
        .max(least)
        .min(most)
        .min(remaining)
}

#[cfg(test)]
mod tests {
    use holdfast_types::ClusterId;
    use uuid::Uuid;

    use super::*;

    /// A node's barrier whose rounds return these indexes in turn.
    fn barrier_with_indexes(indexes: Vec<u64>) -> (Barrier, Arc<AppliedState>, watch::Sender<bool>) {
        let (queue, mut waiting) = mpsc::unbounded_channel::<Reader>();
        let applied = AppliedState::empty();
        let reached = applied.clone();
        tokio::spawn(async move {
            let first = indexes.first().copied();
            for index in indexes {
                let reader = waiting.recv().await.unwrap();
                drop(reader.reply.send(Ok(read_point(index))));
            }
            // While the reader waits for another round, its first index is applied, unless a later
            // one already is.
            let _last = waiting.recv().await;
            if let Some(first) = first.filter(|first| reached.next_index() <= *first) {
                reached.advance_to(first);
            }
            std::future::pending::<()>().await;
        });
        let (stop, stopping) = watch::channel(false);
        let barrier = Barrier {
            queue,
            applied: applied.clone(),
            points: Arc::default(),
            ask_again: Duration::from_millis(5),
            readers: Arc::default(),
            stopping,
        };
        (barrier, applied, stop)
    }

    fn read_point(index: u64) -> ReadPoint {
        ReadPoint { index, term: None }
    }

    fn in_a_minute() -> Instant {
        Instant::now() + Duration::from_secs(60)
    }

    #[tokio::test]
    async fn an_index_that_is_never_committed_is_not_waited_for() {
        let (barrier, applied, _stop) = barrier_with_indexes(vec![301, 202]);
        applied.advance_to(202);
        assert_eq!(barrier.wait(in_a_minute()).await, Ok(read_point(202)));
    }

    #[tokio::test]
    async fn a_follower_that_asks_again_waits_only_for_the_first_answer() {
        let (barrier, _, _stop) = barrier_with_indexes(vec![7, 20, 30]);
        assert_eq!(barrier.wait(in_a_minute()).await, Ok(read_point(7)));
    }

    #[test]
    fn readers_that_gave_up_do_not_delay_others() {
        let now = Instant::now();
        let reader = |seconds| {
            let (reply, answer) = oneshot::channel();
            let reader = Reader {
                deadline: now + Duration::from_secs(seconds),
                trace_parent: String::new(),
                reply,
            };
            (reader, answer)
        };
        let (patient, gives_up) = reader(60);
        let (other, _waits) = reader(2);
        let mut readers = WaitingReaders(vec![patient, other]);
        assert_eq!(readers.latest_deadline(), Some(now + Duration::from_secs(60)));
        drop(gives_up);
        assert_eq!(readers.latest_deadline(), Some(now + Duration::from_secs(2)));
        assert_eq!(readers.0.len(), 1);
    }

    #[test]
    fn staleness_stays_known_however_many_rounds_an_apply_is_behind() {
        let began = |number: u64| Instant::now() + Duration::from_secs(number);
        let first = began(0);
        let mut points = RoundHistory::default();
        points.record(first, 5, 0);
        assert_eq!(points.newest_applied_round_start(5), None, "it is not applied");
        for number in 1..=1_000 {
            points.record(began(number), 5 + number, 6);
            assert_eq!(
                points.newest_applied_round_start(6),
                Some(first),
                "round {number}"
            );
        }
        assert_eq!(points.0.len(), UNAPPLIED_ROUNDS_MAX);
        let newest = points.newest_applied_round_start(1_006).unwrap();
        assert!(newest > began(900), "what is applied is forgotten");
        assert_eq!(points.0.len(), 1);

        // An index that is never committed does not block later ones.
        let mut points = RoundHistory::default();
        points.record(first, 301, 202);
        for number in 1..=100 {
            points.record(began(number), 202, 202);
        }
        assert!(points.newest_applied_round_start(203).unwrap() > began(90));

        // Nothing is applied for a long time. The first index will be the first to be applied.
        let mut points = RoundHistory::default();
        for number in 0..1_000 {
            points.record(if number == 0 { first } else { began(number) }, number, 0);
        }
        assert_eq!(points.newest_applied_round_start(1), Some(first));
    }

    #[test]
    fn an_attempt_leaves_time_for_the_next_leader() {
        let config = ConsensusConfig::new(ClusterId(Uuid::nil()), 1);
        let ttl = |ms| attempt_timeout(Duration::from_millis(ms), &config).as_millis();
        assert_eq!(ttl(30_000), 1_000);
        assert_eq!(ttl(1_200), 300);
        assert_eq!(ttl(400), 200);
        assert_eq!(ttl(50), 50);
    }
}
