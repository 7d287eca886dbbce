//! Sets gauges once per second: alarms, the quorum, the members' lag, queues, the age of the newest
//! backup, and the size of damaged data. Other gauges are set by the modules that they are about.

use std::collections::BTreeSet;

use holdfast_consensus::{GroupStatus, MemberStatus};
use holdfast_node_base::metric_definitions::{
    ADMISSION_IN_FLIGHT, ADMISSION_LIMIT, ALARMS, BACKUP_AGE_SECONDS, DAMAGED_DATA_BYTES, MEMBER_LAG_ENTRIES,
    QUEUE_LENGTH, VOTERS, VOTERS_ANSWERING,
};
use holdfast_node_calls::members::zones::voters;
use holdfast_node_shard::Shard;
use holdfast_node_shard::node::Node;
use holdfast_node_shard::write::Writer;
use holdfast_storage::schema::backup;
use holdfast_types::NodeId;
use holdfast_wire::v1;

use crate::observe::Observer;

/// The state for updating gauges: the members that have a lag gauge. A gauge cannot be removed, so
/// that of a former member is set to `NaN`.
#[derive(Debug, Default)]
pub(crate) struct Gauges {
    members: BTreeSet<NodeId>,
}

impl Gauges {
    /// Sets the gauges.
    pub(crate) fn record(&mut self, observer: &Observer) {
        let status = observer.shard.group.status();
        record_alarms(observer);
        set_voter_gauges(&observer.node, &status);
        self.set_member_lag_gauges(&status);
        record_queues(&observer.writer, &status);
        record_backup_age(&observer.shard);
        metrics::gauge!(DAMAGED_DATA_BYTES).set(observer.members.rebuilding.damaged_bytes() as f64);
    }

    /// Sets how far each member is behind the leader. Only the leader knows this; other nodes set
    /// NaN.
    fn set_member_lag_gauges(&mut self, status: &GroupStatus) {
        self.members.extend(status.members.iter().map(|member| member.id));
        for id in &self.members {
            let member = status.members.iter().find(|member| member.id == *id);
            let known = member.filter(|member| is_leader(status) && member.matched.is_some());
            let lag = known.map_or(f64::NAN, |member| status.lag_entries(member) as f64);
            metrics::gauge!(MEMBER_LAG_ENTRIES, "member" => id.to_string()).set(lag);
        }
    }
}

/// How long a healthy member may take to respond, in milliseconds. It is longer than elections
/// take.
pub(crate) fn member_timeout_ms(node: &Node) -> u64 {
    node.config.raft.election_timeout_ms_max * 4
}

/// Whether a member has not answered the leader for too long. A member that is installing a
/// snapshot does not answer heartbeats, and does not count as unresponsive.
pub(crate) fn is_unresponsive(node: &Node, member: &MemberStatus) -> bool {
    let is_long = |silence_ms: u64| silence_ms > member_timeout_ms(node);
    member.snapshot.is_none() && member.last_heard_ms.is_none_or(is_long)
}

fn is_leader(status: &GroupStatus) -> bool {
    status.leader == Some(status.node_id)
}

fn record_alarms(observer: &Observer) {
    let active = observer.alarms.active();
    let kinds = (1..).map_while(|number| v1::AlarmKind::try_from(number).ok());
    for kind in kinds {
        let count = active.iter().filter(|alarm| alarm.kind() == kind).count();
        let name = kind.as_str_name().trim_start_matches("ALARM_KIND_");
        metrics::gauge!(ALARMS, "kind" => name.to_ascii_lowercase()).set(count as f64);
    }
}

fn set_voter_gauges(node: &Node, status: &GroupStatus) {
    let answers = |member: &&MemberStatus| member.id == status.node_id || !is_unresponsive(node, member);
    let answering = match is_leader(status) {
        true => voters(status).filter(answers).count() as f64,
        false => f64::NAN,
    };
    metrics::gauge!(VOTERS).set(voters(status).count() as f64);
    metrics::gauge!(VOTERS_ANSWERING).set(answering);
}

fn record_queues(writer: &Writer, status: &GroupStatus) {
    for (work, in_use, limit) in writer.node.admission.in_flight(&writer.node.config.limits) {
        metrics::gauge!(ADMISSION_IN_FLIGHT, "work" => work).set(in_use as f64);
        metrics::gauge!(ADMISSION_LIMIT, "work" => work).set(limit as f64);
    }
    for (queue, length) in queue_lengths(writer, status) {
        metrics::gauge!(QUEUE_LENGTH, "queue" => queue).set(length as f64);
    }
}

/// The lengths of this node's queues: writes for the sequencer, reads for a quorum, and writes to
/// the Raft log.
fn queue_lengths(writer: &Writer, status: &GroupStatus) -> [(&'static str, u64); 3] {
    [
        ("latch", writer.waiting() as u64),
        ("confirm", status.readers),
        ("log", status.log_requests),
    ]
}

/// The admission permits in use and the queue lengths, for the web console.
pub(crate) fn queues(writer: &Writer) -> Vec<v1::QueueStatus> {
    let permits = writer
        .node
        .admission
        .in_flight(&writer.node.config.limits)
        .into_iter();
    let permits = permits.map(|(work, in_use, limit)| (work, in_use as u64, limit as u64));
    let waiting = queue_lengths(writer, &writer.shard.group.status()).into_iter();
    let waiting = waiting.map(|(queue, length)| (queue, length, 0));
    permits
        .chain(waiting)
        .map(|(queue, length, limit)| v1::QueueStatus {
            queue: queue.to_owned(),
            length,
            limit,
            description: queue_description(queue).to_owned(),
        })
        .collect()
}

/// Describes a queue in plain words.
fn queue_description(queue: &'static str) -> &'static str {
    match queue {
        "read" => "reads",
        "write" => "changes",
        "stream" => "imports and exports",
        "watch" => "streams of changes",
        "item" => "items of imports",
        "latch" => "changes waiting for their turn",
        "confirm" => "reads waiting for a majority",
        "log" => "log writes waiting for the disk",
        other => other,
    }
}

fn record_backup_age(shard: &Shard) {
    let age = match backup::read(&*shard.group.view()) {
        Ok(Some(backup)) => shard.steady_now().0.saturating_sub(backup.value.state_time.0) as f64 / 1_000.0,
        Ok(None) => f64::INFINITY,
        Err(error) => return drop(shard.stop_on_unreadable_row(&error)),
    };
    metrics::gauge!(BACKUP_AGE_SECONDS).set(age);
}
