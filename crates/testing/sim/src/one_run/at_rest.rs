//! Checks of a cluster at rest: whether its replicas are equal, what they have stored, and which
//! tasks are left.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_accounts::DueAction;
use holdfast_storage::schema::due::scheduled_actions_due_at;
use holdfast_types::{Bucket, NodeId};
use madsim::runtime::Handle;
use tokio::time::{Instant, sleep};

use super::{RECOVERY_TIMEOUT, violation};
use crate::cluster::Cluster;
use crate::history::{EndState, History, Input, Outcome, Output};
use crate::judges::Violation;
use crate::{end_state, index_rows, item_rows};

/// How long to wait for due item cleanups. It allows for two passes of the background task that
/// executes them.
const ITEM_CLEANUP_TIMEOUT: Duration = Duration::from_secs(12);

/// Waits until all members have applied the same index. The members of any one set in `behind` may
/// lag. Then compares their digests.
pub(crate) async fn wait_for_convergence(
    cluster: &Cluster,
    behind: &[BTreeSet<NodeId>],
) -> Result<(), String> {
    let until = Instant::now() + RECOVERY_TIMEOUT;
    let mut last = String::from("there is no leader, or a membership change is in progress");
    while Instant::now() < until {
        sleep(Duration::from_millis(200)).await;
        if cluster.leader().is_none() || !cluster.is_membership_stable() {
            continue;
        }
        let voters = [cluster.voters(), cluster.read_replica_ids()].concat();
        let seen: BTreeMap<_, _> = voters
            .iter()
            .filter_map(|id| {
                let node = cluster.node(*id)?;
                let (applied, state) = node.group().applied();
                let lives = node.group().status().fatal.is_none();
                lives.then_some((*id, (applied, state.digest)))
            })
            .collect();
        for behind in behind {
            let mut together = voters.iter().filter(|voter| !behind.contains(voter));
            let Some(first) = together.next().and_then(|first| seen.get(first)) else {
                continue;
            };
            let found: Vec<_> = together.map(|voter| (voter, seen.get(voter))).collect();
            if !found
                .iter()
                .all(|(_, found)| found.is_some_and(|found| found.0 == first.0))
            {
                continue;
            }
            return match found.iter().find(|(_, found)| *found != Some(first)) {
                None => Ok(()),
                Some((id, _)) => Err(format!(
                    "node {id} differs from others after applying entry {}",
                    first.0
                )),
            };
        }
        let indexes: Vec<_> = seen.iter().map(|(id, (applied, _))| (*id, *applied)).collect();
        last = format!("members {voters:?}, applied {indexes:?}");
    }
    Err(format!("the replicas did not converge: {last}"))
}

/// Checks that all nodes at the same index know the same members. This covers the membership in
/// snapshots and the one restored at start.
pub(super) fn check_same_membership(cluster: &Cluster) -> Result<(), String> {
    let known: BTreeMap<_, _> = cluster
        .voters()
        .into_iter()
        .chain(cluster.read_replica_ids())
        .filter_map(|id| {
            let status = cluster.node(id)?.group().status();
            let members: Vec<_> = status
                .members
                .iter()
                .map(|member| (member.id, member.role))
                .collect();
            Some((id, (status.membership_id, members)))
        })
        .collect();
    match known.values().find(|other| Some(*other) != known.values().next()) {
        None => Ok(()),
        Some(_) => Err(format!("at one index, nodes know different members: {known:?}")),
    }
}

/// Waits until all members have applied the item cleanups that are due. A session's expiry can
/// schedule a cleanup long after the last call, and the leader looks for cleanups only every five
/// seconds. A cleanup that takes longer than this wait is left to the checks in `item_rows`.
pub(super) async fn wait_for_due_cleanups(cluster: &Cluster) {
    let is_due = |id: &NodeId| {
        let node = cluster.node(*id)?;
        // Include cleanups that are due soon, because a cleanup is delayed a little for each item
        // of its account.
        let (view, soon) = (
            node.group().view(),
            node.group().applied().1.stamp.millis().plus(1_000),
        );
        let mut due = scheduled_actions_due_at(&*view, soon, Bucket(0));
        Some(due.any(|row| row.is_ok_and(|row| row.action.value == DueAction::TidyItems)))
    };
    let until = Instant::now() + ITEM_CLEANUP_TIMEOUT;
    let members = [cluster.voters(), cluster.read_replica_ids()].concat();
    while Instant::now() < until && members.iter().any(|id| is_due(id) == Some(true)) {
        sleep(Duration::from_millis(200)).await;
    }
}

/// The state on every member's disk.
pub(super) fn read_end_states(
    cluster: &Cluster,
    history: &History,
    wrong: &mut Vec<Violation>,
) -> Vec<EndState> {
    let identifiers = all_identifiers(history);
    let mut states: Vec<EndState> = Vec::new();
    for id in [cluster.voters(), cluster.read_replica_ids()].concat() {
        let Some(node) = cluster.node(id) else { continue };
        let (applied, state) = node.group().applied();
        // Skip a read replica that still lags: the run's final reads wait only for voters.
        if cluster.is_read_replica(id) && states.iter().all(|voter| voter.applied != applied) {
            continue;
        }
        let view = node.group().view();
        for (judge, found) in [
            ("search", index_rows::find_index_inconsistencies(&*view)),
            (
                "item rows",
                item_rows::find_item_inconsistencies(&view, state.stamp.millis()),
            ),
        ] {
            match found {
                Ok(problems) => {
                    let problems = problems.into_iter();
                    wrong.extend(problems.map(|why| violation(judge, format!("on node {id}, {why}"))));
                }
                Err(why) => wrong.push(violation(judge, format!("node {id} cannot be read: {why}"))),
            }
        }
        match end_state::read_end_state(id, &*view, applied, state.change_floor, &identifiers) {
            Ok(state) => states.push(state),
            Err(why) => wrong.push(violation(
                "durability",
                format!("node {id} cannot be read: {why}"),
            )),
        }
    }
    states
}

/// Every identifier that occurs in the run.
fn all_identifiers(history: &History) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for operation in &history.operations {
        match &operation.input {
            Input::Create { identifiers, .. } | Input::ImportItem { identifiers, .. } => {
                all.extend(identifiers.iter().cloned());
            }
            Input::ChangeIdentifiers { add, remove, .. } => all.extend(add.iter().chain(remove).cloned()),
            Input::Lookup { identifier, .. } => {
                all.insert(identifier.clone());
            }
            _ => {}
        }
        if let Outcome::Ok {
            output: Output::Account(account) | Output::Changed { account, .. },
            ..
        } = &operation.outcome
        {
            all.extend(account.identifiers.iter().cloned());
        }
    }
    all
}

/// The number of tasks, by the source location that spawned them.
pub(super) fn task_counts() -> BTreeMap<String, usize> {
    let text = Handle::current().metrics().num_tasks_by_node_by_spawn();
    let mut tasks = BTreeMap::new();
    for line in text.lines() {
        // In the simulator's task listing, lines about nodes end with a brace, and lines about
        // tasks end with a count.
        let count = line.trim().trim_end_matches(',').rsplit_once("\": ");
        if let Some((place, Ok(count))) = count.map(|(place, count)| (place, count.parse::<usize>())) {
            *tasks.entry(place.trim_start_matches('"').to_owned()).or_default() += count;
        }
    }
    tasks
}

/// The source locations that have more running tasks in `tasks` than in `later`, with the largest
/// surplus first.
pub(super) fn surplus_tasks_by_location(
    tasks: &BTreeMap<String, usize>,
    later: &BTreeMap<String, usize>,
) -> Vec<(usize, String)> {
    let surplus = |(place, count): (&String, &usize)| {
        // Tasks of the simulated network are ignored. An unused connection to a member stays open,
        // as it does between real machines.
        if place.starts_with("crates/testing/network/") {
            return None;
        }
        let more = count.saturating_sub(later.get(place).copied().unwrap_or_default());
        (more > 0).then(|| (more, place.clone()))
    };
    let mut more: Vec<_> = tasks.iter().filter_map(surplus).collect();
    more.sort_unstable_by(|a, b| b.cmp(a));
    more
}
