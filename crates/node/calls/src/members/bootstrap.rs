//! Bootstraps the cluster, exactly once.
//!
//! An empty directory does not show whether a cluster is new or a disk is lost. So an initial
//! member bootstraps the cluster only if no other node (`initial_members`) and no backup location
//! knows the cluster's ID. With `cluster.found = "on-command"`, it also waits for an operator.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_backup::Place;
use holdfast_consensus::{Directory, GroupStatus, InitializeError, PeerAddresses};
use holdfast_markers::{crash_point, planted};
use holdfast_node_base::alarms::Condition;
use holdfast_node_base::config::{Config, ConfigProblem, Found};
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::transport::start_error::StartError;
use holdfast_node_shard::Shard;
use holdfast_types::NodeId;
use holdfast_wire::convert::members::SkippableBootstrapChecks;
use holdfast_wire::status::Reason;
use holdfast_wire::v1;
use tokio::time::Instant;

use super::Members;
use super::initial_members::{self, InitError, require_empty_seeds, unfinished_bootstrap_error};
use super::joining::{has_data, has_joined};
use super::zones::voters;

/// How long a node that has not joined waits before it polls the other nodes again.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The pause before the backup location is queried again. It is long, because object stores charge
/// for each request.
const BACKUP_LOCATION_RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long the backup location may take to answer.
const BACKUP_LOCATION_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a node waits for other nodes before it raises an alarm.
const ALARM_DELAY: Duration = Duration::from_secs(10);
/// The delay of the alarm on a node that is not an initial member. An operator may be about to add
/// it.
const NOT_ADDED_ALARM_DELAY: Duration = Duration::from_secs(600);
/// How long a new node listens for calls from members. Running members call it within this time
/// after its start.
const MEMBER_CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// What triggers the bootstrap.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BootstrapTrigger {
    /// The node's settings tell it to bootstrap the cluster when it starts.
    Configured,
    /// An operator has requested the bootstrap. The backup location must answer within `timeout`.
    Commanded {
        excused: SkippableBootstrapChecks,
        timeout: Duration,
    },
}

/// Refuses to start an initial member that can never join. Bootstraps the cluster if that needs no
/// wait.
pub async fn try_bootstrap_at_start(shard: &Shard) -> Result<(), StartError> {
    let config = &shard.node.config;
    if has_data(shard) || !config.is_initial_member() {
        return Ok(());
    }
    if lacks_peers_to_rejoin(config) && config.cluster.found == Found::AtFirstStart {
        wait_for_call_from_member(shard).await?;
    }
    // The backup location may be slow to answer, so it is not queried at startup.
    // `wait_until_joined` queries it later.
    let result = match config.ledger_place() {
        Some(_) => initial_members::require_all_members_empty(shard).await.map(drop),
        None => bootstrap(shard, BootstrapTrigger::Configured).await,
    };
    match result {
        Err(InitError::Fatal(error)) => Err(error),
        // `wait_until_joined` will hit the same error, and report it.
        _ => Ok(()),
    }
}

/// Whether the node should rejoin automatically after losing its disk, but knows no other node.
fn lacks_peers_to_rejoin(config: &Config) -> bool {
    config.automation.rebuild_empty && config.cluster.initial_members.len() == 1 && !config.has_other_seeds()
}

/// Waits briefly for a call from a member of an existing cluster. A node that knows no other node's
/// address has no other way to learn that the cluster exists.
async fn wait_for_call_from_member(shard: &Shard) -> Result<(), StartError> {
    let has_failed = tokio::time::timeout(MEMBER_CALL_TIMEOUT, shard.node.fatal.wait())
        .await
        .is_ok();
    match shard.group.caller_from_other_cluster() {
        Some(node) if has_failed || !has_data(shard) => Err(StartError::Config(vec![ConfigProblem {
            field: "cluster.join".to_owned(),
            message: format!(
                "must name other members: this node has no data, node {node} has called it as a member of the cluster, \
                 and automation.rebuild_empty knows no node to ask for a new id"
            ),
        }])),
        _ => Ok(()),
    }
}

/// Waits until this empty node, which is not an initial member, is added to the cluster. If no
/// member answers at `cluster.join`, the node may have lost its volume, or may simply be new. So it
/// logs a warning soon, but raises the alarm much later.
async fn wait_until_added(members: &Members) {
    let (shard, began, mut has_warned) = (&members.shard, Instant::now(), false);
    let why = "no member has added it. If it has run before or was restored, check its volume and node.data_dir. If \
               it is new, add it with `holdfast cluster add-learner`, or check cluster.join";
    loop {
        tokio::time::sleep(ALARM_DELAY).await;
        if has_data(shard) {
            return;
        }
        let is_alone = !matches!(require_empty_seeds(shard).await, Err(InitError::Exists(_)));
        if is_alone && !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(why, "this node has no data and is waiting");
        }
        let is_late = is_alone && began.elapsed() >= NOT_ADDED_ALARM_DELAY;
        *members.bootstrap_error.lock() = is_late.then(|| why.to_owned());
    }
}

/// Runs until this node has joined. An initial member bootstraps the cluster once that is safe, and
/// stops if it can never join.
pub async fn wait_until_joined(members: Arc<Members>) {
    let (shard, began) = (&members.shard, Instant::now());
    if !shard.node.config.is_initial_member() {
        return wait_until_added(&members).await;
    }
    while !has_joined(shard) {
        let result = match has_data(shard) {
            false => bootstrap(shard, BootstrapTrigger::Configured).await,
            true => initial_members::require_joinable(shard).await,
        };
        let pause = match result {
            Err(InitError::KnownToBackupLocation(_) | InitError::BackupLocationUnreachable(_)) => {
                BACKUP_LOCATION_RETRY_PAUSE
            }
            _ => RETRY_PAUSE,
        };
        let why = match result {
            Err(InitError::Fatal(error)) if !has_joined(shard) => {
                return shard.node.fatal.report(error.to_string());
            }
            Err(InitError::Exists(_) | InitError::Nodes(_)) if began.elapsed() < ALARM_DELAY => None,
            result => result.err().map(|obstacle| obstacle.to_string()),
        };
        *members.bootstrap_error.lock() = why;
        tokio::time::sleep(pause).await;
    }
}

/// Executes InitCluster. Returns whether this call bootstrapped the cluster.
pub async fn init_cluster(
    shard: &Shard,
    excused: SkippableBootstrapChecks,
    deadline: Deadline,
) -> Result<bool, Failure> {
    if has_data(shard) {
        return Ok(false);
    }
    let timeout = deadline.remaining() / 2;
    let result = match shard.node.config.is_initial_member() {
        true => bootstrap(shard, BootstrapTrigger::Commanded { excused, timeout }).await,
        false => match require_empty_seeds(shard).await {
            exists @ Err(InitError::Exists(_)) => exists,
            _ => Err(InitError::NotInitialMember),
        },
    };
    match result {
        Ok(()) => Ok(true),
        Err(InitError::Exists(_) | InitError::Fatal(StartError::IdUsed { .. })) => Ok(false),
        Err(obstacle @ (InitError::Nodes(_) | InitError::BackupLocationUnreachable(_))) => {
            Err(Failure::new(Reason::NodeNotServing, obstacle.to_string()))
        }
        Err(obstacle) => Err(Failure::new(Reason::FoundingRefused, obstacle.to_string())),
    }
}

/// Bootstraps the cluster, unless there is evidence that it may already exist.
///
/// The initial members are asked twice, because one round of answers is not a consistent snapshot.
/// A member that is still empty in the second round was empty throughout the first.
async fn bootstrap(shard: &Shard, trigger: BootstrapTrigger) -> Result<(), InitError> {
    let first = initial_members::require_all_members_empty(shard).await?;
    if !planted!("founds-again") {
        require_no_existing_cluster(shard, trigger).await?;
    }
    if initial_members::require_all_members_empty(shard).await? != first {
        return Err(InitError::Nodes(
            "an initial member has just changed its data directory".to_owned(),
        ));
    }
    init_membership(shard, &first).await
}

/// Checks that the bootstrap is allowed, and that the cluster does not exist yet: no member has
/// called this node, and no seed node or backup location knows the cluster.
async fn require_no_existing_cluster(shard: &Shard, trigger: BootstrapTrigger) -> Result<(), InitError> {
    let config = &shard.node.config;
    if let Some(node) = shard.group.caller_from_other_cluster() {
        return Err(InitError::Exists(format!("node {node}")));
    }
    if trigger == BootstrapTrigger::Configured && config.cluster.found == Found::OnCommand {
        return Err(InitError::NoCommand);
    }
    let (excused, timeout) = match trigger {
        BootstrapTrigger::Configured => (SkippableBootstrapChecks::default(), BACKUP_LOCATION_TIMEOUT),
        BootstrapTrigger::Commanded { excused, timeout } => (excused, timeout),
    };
    match require_empty_seeds(shard).await {
        Err(InitError::Nodes(_)) if excused.nodes => {
            tracing::warn!("an operator creates the cluster although cluster.join does not answer");
        }
        result => result?,
    }
    let Some(place) = config.ledger_place() else {
        return Ok(());
    };
    let cluster_id = config.cluster_id().to_string();
    let knows = async { Place::open(place)?.fail_fast().knows(&cluster_id).await };
    let knows = match tokio::time::timeout(timeout, Box::pin(knows)).await {
        Ok(knows) => knows.map_err(|error| error.to_string()),
        Err(_) => Err(format!("{place} has not answered within {timeout:.0?}")),
    };
    match knows {
        Ok(false) => Ok(()),
        Ok(true) => Err(InitError::KnownToBackupLocation(place.to_owned())),
        Err(error) if excused.place => {
            tracing::warn!(%error, "an operator creates the cluster although the backup location is unreachable");
            Ok(())
        }
        Err(error) => Err(InitError::BackupLocationUnreachable(error)),
    }
}

/// Stores the first membership. All initial members store the same one, so none has to be first.
async fn init_membership(shard: &Shard, directories: &BTreeMap<NodeId, Directory>) -> Result<(), InitError> {
    let initial = shard.node.config.cluster.initial_members.iter();
    let members = initial.map(|member| {
        let addresses = PeerAddresses {
            directory: directories.get(&member.id).copied(),
            ..member.addresses()
        };
        (member.id, addresses)
    });
    let members = members.collect();
    match shard.group.initialize(members).await {
        Ok(()) => {
            crash_point!("start.founded").await;
            tracing::info!("this node has stored the first membership of a new cluster");
            Ok(())
        }
        Err(InitializeError::AlreadyInitialized) => Err(unfinished_bootstrap_error(&[shard.node.id()])),
        Err(InitializeError::Refused(why) | InitializeError::Stopped(why)) => {
            Err(StartError::Found(shard.node.fatal.reason().unwrap_or(why)).into())
        }
    }
}

/// The alarms about a cluster that is not bootstrapped, was bootstrapped twice, or could be.
pub fn alarm_conditions(members: &Members, status: &GroupStatus) -> impl Iterator<Item = Condition> {
    let obstacle = members.bootstrap_error.lock().clone();
    let waits = obstacle.filter(|_| !has_data(&members.shard));
    let two = members
        .shard
        .group
        .recent_cluster_id_conflict()
        .or_else(|| members.shard.unresolved_cluster_id_conflict());
    let found = [
        (
            v1::AlarmKind::NotFounded,
            waits.map(|why| format!("this node has no data and is waiting: {why}")),
        ),
        (v1::AlarmKind::TwoClusters, two.map(|two| two.to_string())),
        (
            v1::AlarmKind::MayFoundAgain,
            disk_loss_risk_text(&members.node.config, voters(status).count()),
        ),
    ];
    found.into_iter().filter_map(|(kind, what)| {
        Some(Condition {
            kind,
            member: None,
            what: what?,
        })
    })
}

/// Describes what would go wrong if this node lost its disk and restarted with these settings.
fn disk_loss_risk_text(config: &Config, voters: usize) -> Option<String> {
    let initial = config.cluster.initial_members.len();
    // Only a bucket reliably shows that the cluster exists. A backup directory may be unmounted
    // together with the data disk, and then looks unused.
    let has_bucket = config.ledger_place().is_some_and(Place::is_bucket);
    let is_guarded = config.cluster.found == Found::OnCommand || has_bucket || config.has_other_seeds();
    if lacks_peers_to_rejoin(config) && voters > 1 {
        let what = "with an empty disk, this node would not find its cluster. Under [cluster], replace initial_members \
                    by `join` with the peer addresses of the other voters, and restart the node";
        return Some(what.to_owned());
    }
    (!is_guarded && (1..=voters / 2).contains(&initial)).then(|| {
        format!(
            "cluster.initial_members names only {initial} of {voters} voters. With empty disks, they would create a \
             second cluster. Add `found = \"on-command\"` under [cluster], and restart the node"
        )
    })
}
