//! The feature level: whether all members can read what this node is about to write.
//!
//! During a rolling upgrade, members of two releases share one log. An operation whose rows the
//! previous release cannot read needs a higher feature level. The leader raises the cluster's level
//! only if all members have reported that they support it, and only when the upgrade is *final*.
//! That is the case when
//!
//! - an operator has said so (`FinalizeUpgrade`), or
//! - all members have run the new release for `automation.finalize_upgrade_after_s` without a
//!   restart.
//!
//! Until then, the upgrade can be undone. Afterwards the previous release does not open the data.
//! A new cluster has the newest level from the start. A cluster of a still older release is first
//! raised to the floor, [`LEVEL_MIN`](holdfast_types::LEVEL_MIN), by other rules.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::Shard;
use holdfast_machine::{Body, FEATURE_LEVEL};
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_types::{Feature, NodeId, Stamp};
use holdfast_wire::internal::ReportReply;
use holdfast_wire::status::{Problem, Reason};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::write::proposal::{ProposalOutcome, proposal_outcome};
use crate::write::{Writer, proposal};

/// How long a request waits for the members' reports. Each member is polled every two seconds.
const LEVEL_REPORT_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// An upgrade becomes final only if each member has reported within this time. A member that is
/// down may be about to go back to the earlier release.
const LEVEL_REPORT_AGE_MAX: Duration = Duration::from_secs(10);
/// The timeout of one automatic attempt to raise the level.
const LEVEL_RAISE_TIMEOUT: Duration = Duration::from_secs(10);

/// What each other member has last reported about its release.
#[derive(Debug, Default)]
pub struct ReportedLevels(Mutex<BTreeMap<NodeId, LevelReport>>);

#[derive(Debug, Clone, Copy)]
struct LevelReport {
    /// The highest feature level that the member supports.
    level: u32,
    /// The member's uptime when it reported.
    uptime: Duration,
    at: Instant,
}

impl ReportedLevels {
    /// Stores a member's report.
    pub fn record(&self, node: NodeId, report: &ReportReply) {
        let report = LevelReport {
            level: report.feature_level_max,
            uptime: Duration::from_millis(report.uptime_ms),
            at: Instant::now(),
        };
        let mut reports = self.0.lock();
        reports.insert(node, report);
    }

    /// The members whose last reports are recent, and show a release that lacks this level.
    pub fn members_lacking(&self, level: u32) -> Vec<NodeId> {
        let reports = self.0.lock();
        let lacks =
            |report: &LevelReport| report.level < level && report.at.elapsed() <= LEVEL_REPORT_AGE_MAX;
        reports
            .iter()
            .filter(|(_, report)| lacks(report))
            .map(|(node, _)| *node)
            .collect()
    }

    fn last_report(&self, node: NodeId) -> Option<LevelReport> {
        let reports = self.0.lock();
        reports.get(&node).copied()
    }
}

/// Fails unless the cluster has this feature, which it does once the upgrade is final.
pub fn require(shard: &Shard, feature: Feature) -> Result<(), Failure> {
    if shard.group.state().has(feature) {
        return Ok(());
    }
    Err(Failure::new(
        Reason::UpgradeUnfinished,
        "the upgrade of this cluster can still be undone, and the previous release could not read this. Run `holdfast cluster \
         upgrade --finalize` to finish the upgrade, then try again",
    ))
}

/// Finalizes an upgrade: raises the cluster's level to the one of this release, and returns it.
/// This node must lead.
pub async fn finalize(writer: &Writer, deadline: Deadline) -> Result<u32, Failure> {
    let level = writer.shard.group.state().feature_level;
    if level >= FEATURE_LEVEL {
        return Ok(level);
    }
    wait_for_level_support(writer, deadline).await?;
    raise(&writer.shard, FEATURE_LEVEL, deadline).await?;
    Ok(FEATURE_LEVEL)
}

/// Raises the cluster's level to that of this release once an upgrade has run long enough. The
/// leader calls this periodically.
pub async fn finalize_if_due(writer: &Writer) -> Result<(), Failure> {
    if pending(writer).is_some_and(|pending| pending.left == Some(Duration::ZERO)) {
        raise(&writer.shard, FEATURE_LEVEL, Deadline::after(LEVEL_RAISE_TIMEOUT)).await?;
    }
    Ok(())
}

/// An upgrade that can still be undone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PendingUpgrade {
    /// The feature level that the cluster gets when the upgrade is final.
    pub level: u32,
    /// The time until the upgrade is finalized automatically. `None`: some members do not run the
    /// new release or have not reported lately, or only an operator may finalize the upgrade.
    pub left: Option<Duration>,
}

/// The upgrade that can still be rolled back, if any. Only the leader knows this, from the members'
/// reports of their releases.
pub fn pending(writer: &Writer) -> Option<PendingUpgrade> {
    if writer.shard.group.state().feature_level >= FEATURE_LEVEL {
        return None;
    }
    let wait = Duration::from_secs(writer.node.config.automation.finalize_upgrade_after_s);
    let is_possible = !wait.is_zero() && members_below_level(writer).is_empty();
    Some(PendingUpgrade {
        level: FEATURE_LEVEL,
        left: is_possible.then(|| wait.saturating_sub(shortest_uptime(writer))),
    })
}

/// How long all members have been running without a restart, as far as they have reported.
fn shortest_uptime(writer: &Writer) -> Duration {
    let members = writer.shard.group.members().into_keys();
    members
        .filter_map(|node| writer.reported_levels.last_report(node))
        .map(|report| report.uptime + report.at.elapsed())
        .fold(writer.node.started.elapsed(), Duration::min)
}

/// Waits until all members have reported that they support the level of this release.
async fn wait_for_level_support(writer: &Writer, deadline: Deadline) -> Result<(), Failure> {
    let began = Instant::now();
    let give_up = deadline.at_most(LEVEL_REPORT_TIMEOUT);
    loop {
        let lacking = members_below_level(writer);
        if lacking.is_empty() {
            return Ok(());
        }
        // Only a report received during this wait proves that a member's release is too old. The
        // member may have been upgraded since an earlier report.
        let is_certain = lacking.values().flatten().any(|report| report.at > began);
        if is_certain || give_up.remaining() < POLL_INTERVAL {
            return Err(upgrade_unfinished_error(&lacking));
        }
        // Triggers an early poll of the other members, which report their feature levels.
        writer.shard.group.request_state_comparison();
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The other members that do not support the level of this release, with their last reports.
/// `None`: they have not reported to this node within [`LEVEL_REPORT_AGE_MAX`].
fn members_below_level(writer: &Writer) -> BTreeMap<NodeId, Option<LevelReport>> {
    let others = writer.shard.group.members().into_keys();
    others
        .filter(|node| *node != writer.node.id())
        .map(|node| {
            let report = writer.reported_levels.last_report(node);
            (
                node,
                report.filter(|report| report.at.elapsed() <= LEVEL_REPORT_AGE_MAX),
            )
        })
        .filter(|(_, report)| report.is_none_or(|report| report.level < FEATURE_LEVEL))
        .collect()
}

fn upgrade_unfinished_error(lacking: &BTreeMap<NodeId, Option<LevelReport>>) -> Failure {
    let old = lacking.iter().filter(|(_, report)| report.is_some());
    let old: Vec<String> = old.map(|(node, _)| node.to_string()).collect();
    let all: Vec<String> = lacking.keys().map(ToString::to_string).collect();
    let problem = if old.is_empty() {
        let message = format!(
            "members {} have not been reached lately, so it is not known whether their release supports this; start them, \
             then try again",
            all.join(", ")
        );
        Problem::new(Reason::UpgradeUnfinished, message).retry_after(LEVEL_REPORT_TIMEOUT)
    } else {
        let message = format!(
            "members {} run a release that does not support this; finish the upgrade, then try again",
            old.join(", ")
        );
        Problem::new(Reason::UpgradeUnfinished, message)
    };
    problem.fact("node_ids", all.join(",")).into()
}

/// Raises the level without asking whether all members support it.
///
/// The entry does not advance a log clock that has started. So it needs no trusted clock, and is
/// safe right after an outage, which a full stop is.
pub async fn raise(shard: &Shard, level: u32, deadline: Deadline) -> Result<(), Failure> {
    let (term, log) = (proposal::ready_term(shard)?, shard.group.state().stamp);
    let body = Body::RaiseFeatureLevel { level };
    let proposed = if log == Stamp(0) {
        proposal::require_trusted_clock(shard)?;
        proposal::propose_entry(shard, body, term, deadline).await
    } else {
        proposal::propose_at(shard, body, log, term, deadline).await
    };
    match proposal_outcome(proposed)? {
        ProposalOutcome::Applied { .. } => {
            tracing::info!(
                feature_level = level,
                "the feature level was raised: members cannot go back to releases that do not support it"
            );
            Ok(())
        }
        ProposalOutcome::Conflict => Err(Failure::new(
            Reason::Contention,
            "the shard changed while its feature level was being raised",
        )),
    }
}
