//! Waits until a node has caught up, or a cluster responds or is at rest. The first two check
//! often, so that the caller can measure how long it took.

use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use holdfast_bench::Population;
use holdfast_client::{CallOptions, Client, v1};
use tonic::Code;

use crate::{TargetArgs, holdfast};

/// Pause between two checks.
const POLL: Duration = Duration::from_millis(10);
/// Time limit for one call. A node that is starting may accept a connection but respond late.
const CALL_LIMIT: Duration = Duration::from_millis(500);
/// How long the log of a cluster at rest is watched. Background work begins within a second.
const AT_REST: Duration = Duration::from_secs(2);
/// A cluster at rest adds a few entries per second to its log, for its clock and the audit log.
const ENTRIES_AT_REST: u64 = 20;

/// Which node to wait for.
#[derive(Debug, Args)]
pub(crate) struct MemberArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Id of the node.
    #[arg(long)]
    node: u64,
    /// Address of its admin port.
    #[arg(long)]
    admin_of_node: String,
    /// The role it must have.
    #[arg(long, value_enum)]
    role: Role,
    /// Time limit in seconds.
    #[arg(long, default_value_t = 60)]
    limit: u64,
}

/// The role of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Role {
    Voter,
    Learner,
}

/// Which response of a cluster to wait for.
#[derive(Debug, Args)]
pub(crate) struct AnswersArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// The operation that must succeed.
    #[arg(long, value_enum)]
    to: Question,
    /// Time limit in seconds.
    #[arg(long, default_value_t = 60)]
    limit: u64,
}

/// Which cluster to wait for.
#[derive(Debug, Args)]
pub(crate) struct CalmArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Time limit in seconds.
    #[arg(long, default_value_t = 60)]
    limit: u64,
}

/// The operation to try.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Question {
    /// A linearizable read.
    Read,
    /// A create.
    Write,
}

/// Waits until a node has caught up: it serves requests, and has received and applied everything
/// that was committed at the previous check.
pub(crate) async fn member(args: &MemberArgs) -> Result<(), String> {
    let client = holdfast::client(&args.target.setup(1))?;
    let mut committed = None;
    let mut checks = Checks::until(args.limit);
    loop {
        let node = shard_of(&client, &args.admin_of_node).await;
        let leader = leader(&client, &args.target.admin_endpoints).await;
        if let (Some(node), Some(leader), Some(committed)) = (&node, &leader, committed)
            && caught_up(args.node, args.role, node, leader, committed)
        {
            return Ok(());
        }
        committed = leader.map(|leader| leader.committed_index);
        checks.next("the node did not catch up").await?;
    }
}

fn caught_up(id: u64, role: Role, node: &v1::ShardStatus, leader: &v1::ShardStatus, committed: u64) -> bool {
    let as_wanted = match node.role() {
        v1::ReplicaRole::Leader | v1::ReplicaRole::Follower => role == Role::Voter,
        v1::ReplicaRole::Learner => role == Role::Learner,
        _ => false,
    };
    let received = leader
        .progress
        .iter()
        .find(|progress| progress.node_id == id)
        .and_then(|progress| progress.matched_index);
    let has_all = leader.leader_node_id == id || received.is_some_and(|received| received >= committed);
    as_wanted && has_all && node.applied_index >= committed
}

/// The status of a node's shard. `None` until the node serves requests.
async fn shard_of(client: &Client, address: &str) -> Option<v1::ShardStatus> {
    let status = client.get_status_of(address, &options()).await.ok()?;
    let serves = status.node?.serving() == v1::ServingState::Serving;
    status.shards.into_iter().next().filter(|_| serves)
}

async fn leader(client: &Client, addresses: &[String]) -> Option<v1::ShardStatus> {
    for address in addresses {
        let shard = shard_of(client, address).await;
        if let Some(shard) = shard.filter(|shard| shard.role() == v1::ReplicaRole::Leader) {
            return Some(shard);
        }
    }
    None
}

/// Waits until the operation succeeds.
pub(crate) async fn answers(args: &AnswersArgs) -> Result<(), String> {
    let client = holdfast::client(&args.target.setup(1))?;
    let population = Population {
        seed: u32::MAX,
        payload_bytes: 16,
    };
    let mut checks = Checks::until(args.limit);
    for number in 0.. {
        // Each attempt uses another account, because the outcome of an attempt without a response
        // is unknown.
        let id = format!("{}-{}", population.id(number), std::process::id());
        let answered = match args.to {
            Question::Read => {
                let request = v1::GetAccountRequest {
                    name: format!("realms/default/accounts/{id}"),
                    ..v1::GetAccountRequest::default()
                };
                client.get_account(request, &options()).await.map(drop)
            }
            Question::Write => {
                let request = v1::CreateAccountRequest {
                    parent: "realms/default".to_owned(),
                    account_id: id,
                    account: Some(v1::Account::default()),
                    ..v1::CreateAccountRequest::default()
                };
                client.create_account(request, &options()).await.map(drop)
            }
        };
        match answered {
            Ok(()) => break,
            Err(error) if args.to == Question::Read && error.code == Code::NotFound => break,
            Err(error) => checks.next(&error.to_string()).await?,
        }
    }
    Ok(())
}

/// Waits until the log hardly grows. There must be no load.
pub(crate) async fn calm(args: &CalmArgs) -> Result<(), String> {
    let client = holdfast::client(&args.target.setup(1))?;
    let committed = async || {
        let leader = leader(&client, &args.target.admin_endpoints).await;
        leader.map(|leader| leader.committed_index)
    };
    let mut checks = Checks::until(args.limit);
    loop {
        let before = committed().await;
        tokio::time::sleep(AT_REST).await;
        if let (Some(before), Some(after)) = (before, committed().await)
            && after.saturating_sub(before) <= ENTRIES_AT_REST
        {
            return Ok(());
        }
        checks.next("the cluster still has background work").await?;
    }
}

/// Options for a single attempt. The caller retries.
fn options() -> CallOptions {
    CallOptions {
        attempts_max: Some(1),
        ..CallOptions::deadline(CALL_LIMIT)
    }
}

/// Limits how long checks continue.
struct Checks {
    end: Instant,
    limit: u64,
}

impl Checks {
    fn until(limit: u64) -> Self {
        Checks {
            end: Instant::now() + Duration::from_secs(limit),
            limit,
        }
    }

    async fn next(&mut self, why: &str) -> Result<(), String> {
        if Instant::now() >= self.end {
            return Err(format!("timed out after {} s: {why}", self.limit));
        }
        tokio::time::sleep(POLL).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_caught_up_once_it_has_applied_all_committed_entries() {
        let shard = |role: v1::ReplicaRole, applied_index, matched: Option<u64>| v1::ShardStatus {
            role: role.into(),
            applied_index,
            leader_node_id: 1,
            progress: vec![v1::MemberProgress {
                node_id: 4,
                matched_index: matched,
                ..Default::default()
            }],
            ..Default::default()
        };
        let leader = |matched| shard(v1::ReplicaRole::Leader, 100, matched);
        let learner = |applied| shard(v1::ReplicaRole::Learner, applied, None);
        let judge = |role, node: &_, leader: &_| caught_up(4, role, node, leader, 90);
        assert!(judge(Role::Learner, &learner(90), &leader(Some(95))));
        assert!(!judge(Role::Learner, &learner(89), &leader(Some(95))));
        assert!(!judge(Role::Learner, &learner(90), &leader(Some(89))));
        assert!(!judge(Role::Learner, &learner(90), &leader(None)));
        assert!(!judge(Role::Voter, &learner(90), &leader(Some(95))));
        let follower = shard(v1::ReplicaRole::Follower, 90, None);
        assert!(judge(Role::Voter, &follower, &leader(Some(90))));
    }
}
