//! `holdfast cluster upgrade`

pub(super) mod floor;
pub(super) mod next;

use std::time::Duration;

use clap::Args;
use floor::{BelowFloor, Remedy};
use holdfast_client::v1;
use holdfast_formats::json::{time, time_text};
use next::{NextRestart, Release, RestartFilter};
use prost_types::Timestamp;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::nodes::{self, NodeReport};
use crate::terminal::args::{AuditArgs, Global};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// How often the nodes' status is polled while the command waits.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout of one status call.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the command waits by default.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(600);
/// How far `--started-before` may be in the future, in seconds, because it may come from another
/// machine's clock.
const CLOCK_SKEW_S_MAX: i64 = 10;

/// Guide a rolling upgrade or a rolling restart of the nodes.
///
/// Waits until all other nodes serve and have caught up, and prints the node to restart next. The
/// leader comes last. Install the new release there, restart the node, and run this command again,
/// until it says that all nodes run the new release.
///
/// An upgrade can be rolled back until it is finalized: with --finalize, or after the time in the
/// setting automation.finalize_upgrade_after_s, if that is set.
///
/// A rolling upgrade works only from the previous release, once the upgrade to that release is
/// finalized. For an older cluster, the command exits with code 4, and says what to do instead.
#[derive(Debug, Args)]
pub(crate) struct Upgrade {
    /// Restart every node that started before this time, whatever its release is. Use it to reboot
    /// all machines, or to roll back to the previous release.
    #[arg(long, value_name = "TIME", value_parser = time)]
    started_before: Option<Timestamp>,
    /// Finalize the upgrade. Afterwards, no node can be rolled back to the previous release.
    #[arg(long, conflicts_with = "started_before")]
    finalize: bool,
    #[command(flatten)]
    why: AuditArgs,
}

/// Runs the command.
pub(super) async fn run(upgrade: &Upgrade, global: &Global) -> Result<(), Failure> {
    if upgrade.finalize {
        return finalize(upgrade, global).await;
    }
    let now = jiff::Timestamp::now();
    if upgrade
        .started_before
        .is_some_and(|time| time.seconds > now.as_second() + CLOCK_SKEW_S_MAX)
    {
        let why = "--started-before is in the future, so nodes would be restarted again and again";
        return Err(Failure::usage(why).hint(format!("give the time at which you began; it is now {now:.0}")));
    }
    let client = global.client()?;
    // `--timeout` is for the whole command. Each call to a node has a shorter timeout.
    let asking = Global {
        timeout: Some(STATUS_TIMEOUT),
        ..global.clone()
    };
    let give_up = Instant::now() + global.timeout.unwrap_or(DEFAULT_TIMEOUT);
    let mut told = String::new();
    loop {
        let found = nodes::query_all_statuses(&client, &asking).await?;
        floor::check(&found)?;
        let due = match upgrade.started_before {
            Some(time) => RestartFilter::StartedBefore(time),
            None => RestartFilter::OlderThan(next::newest_release(&found).max(Release::current_binary())),
        };
        match next::plan_restart(&found, &due) {
            NextRestart::Restart { node_id, admin } => {
                return print_next_node_to_restart(global, node_id, &admin, &due);
            }
            NextRestart::Done => return print_restarts_complete(global, next::leader_shard(&found)),
            NextRestart::Wait(why) if Instant::now() >= give_up => {
                return Err(
                    Failure::new(Exit::Unavailable, format!("no node can be restarted now: {why}"))
                        .hint("see `holdfast cluster status`, and run the command again"),
                );
            }
            NextRestart::Wait(why) if why != told => {
                note!("waiting: {why}");
                told = why;
            }
            NextRestart::Wait(_) => {}
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Prints the node to restart next.
fn print_next_node_to_restart(
    global: &Global,
    node_id: u64,
    admin: &str,
    due: &RestartFilter,
) -> Result<(), Failure> {
    let document = json!({ "node_id": node_id, "admin": admin, "done": false });
    output::print_result(global.output, &document, || {
        let what = match due {
            RestartFilter::OlderThan(_) => "install the new release there and restart it",
            RestartFilter::StartedBefore(_) | RestartFilter::Nodes(_) => "restart it",
        };
        format!("node {node_id} ({admin}) is next: {what}, then run this command again")
    })
}

/// Reports that no node needs a restart, and whether the upgrade can still be rolled back.
fn print_restarts_complete(global: &Global, leader: Option<&v1::ShardStatus>) -> Result<(), Failure> {
    let shard = leader.cloned().unwrap_or_default();
    let finalize_time = shard.finalize_time.map(time_text);
    let document = json!({
        "node_id": null,
        "done": true,
        "feature_level": shard.feature_level,
        "pending_feature_level": shard.pending_feature_level,
        "finalize_time": finalize_time,
    });
    output::print_result(global.output, &document, || {
        let undo = match (shard.pending_feature_level, finalize_time) {
            (0, _) => return "no node is left to restart".to_owned(),
            (_, Some(time)) => format!("until {time}"),
            (_, None) => "for now".to_owned(),
        };
        format!(
            "no node is left to restart. You can go back to the previous release {undo}, but to \
             no older one. Update your programs, then run `holdfast cluster upgrade --finalize`: the new \
             checks of logins and bans begin only then"
        )
    })
}

/// Makes the upgrade final.
async fn finalize(upgrade: &Upgrade, global: &Global) -> Result<(), Failure> {
    let client = global.client()?;
    check_finalization(&nodes::query_all_statuses(&client, global).await?)?;
    let request = v1::FinalizeUpgradeRequest {
        context: upgrade.why.request_context(),
    };
    let level = client
        .finalize_upgrade(request, &global.call_options())
        .await?
        .feature_level;
    output::print_result(global.output, &json!({ "feature_level": level }), || {
        format!("the upgrade is final: the cluster has feature level {level}")
    })
    .map_err(|failure| failure.after_successful_change("the upgrade is final"))
}

/// Fails if the nodes' releases do not allow finalizing an upgrade. This command compares them,
/// because a leader with the old release would not know that there is a newer one.
fn check_finalization(found: &[NodeReport]) -> Result<(), Failure> {
    // The upgrade to the previous release comes first. A node that already runs this release
    // becomes ready through it.
    if BelowFloor::find(found).is_some_and(|below| below.remedy == Remedy::Finalize) {
        return Ok(());
    }
    floor::check(found)?;
    match next::find_outdated_node(found, &next::newest_release(found)) {
        Some(node_id) => Err(
            Failure::new(Exit::Conflict, format!("node {node_id} runs an older release"))
                .hint("upgrade it first; `holdfast cluster upgrade` says when it can be restarted"),
        ),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::{FEATURE_LEVEL, LEVEL_MIN};

    use super::floor::tests::nodes;
    use super::*;

    #[test]
    fn only_the_upgrade_to_the_previous_release_is_finalized_beside_a_newer_node() {
        let check = |supported: [u32; 2], level| {
            check_finalization(&nodes(&supported.map(|one| (one, level)))).map_err(|failure| failure.message)
        };
        let below = LEVEL_MIN - 1;
        assert_eq!(check([LEVEL_MIN, LEVEL_MIN], below), Ok(()));
        assert_eq!(check([FEATURE_LEVEL, LEVEL_MIN], below), Ok(()));
        assert_eq!(check([FEATURE_LEVEL, FEATURE_LEVEL], LEVEL_MIN), Ok(()));
        assert_eq!(
            check([FEATURE_LEVEL, LEVEL_MIN], LEVEL_MIN),
            Err("node 2 runs an older release".to_owned())
        );
        let refusal = check([below, below], below - 1).unwrap_err();
        assert!(refusal.contains("node 1 is too old"), "{refusal}");
    }
}
