//! Holdfast's nodes. Its driver is the one of `holdfast bench`.

mod callers;
pub(crate) mod items;
pub(crate) mod manifest;
pub(crate) mod metrics;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use holdfast_client::{CallOptions, Client, ClientConfig, Near, v1};
use holdfast_local::{Endpoint, Layout, LocalNode, ROOT_KEY_TABLE, client_command, ensure_root_key};

use super::System;
use crate::cluster::Site;
use crate::regions::Region;
use crate::steps::job::{Done, Job, Token};
use crate::task::{POLL, as_if_remote, block_on};
use crate::usage::allocated_where;

/// Time limit for one call, the same as for the other stores.
pub(crate) const CALL_LIMIT: Duration = Duration::from_secs(10);
/// Time limit for reading a status. A starting node may accept a connection but respond late.
const STATUS_LIMIT: Duration = Duration::from_millis(500);
/// Maximum number of SDK clients of a load that is no fleet. Each has one connection to the leader.
const CLIENTS_MAX: usize = 2;

/// The store that all this is about.
#[derive(Debug)]
pub(crate) enum Holdfast {
    /// With the program of `--holdfast`.
    Measured,
    /// With the program of `--baseline`.
    Baseline,
}

impl System for Holdfast {
    fn name(&self) -> &'static str {
        match self {
            Holdfast::Measured => "holdfast",
            Holdfast::Baseline => "baseline",
        }
    }

    fn is_holdfast(&self) -> bool {
        true
    }

    fn program(&self, holdfast: &Path) -> Result<PathBuf> {
        Ok(holdfast.to_owned())
    }

    fn lay_out(&self, site: &Site, node: &LocalNode) -> Result<()> {
        let mut common = include_str!("../../settings/holdfast.toml").to_owned();
        if site.tuning.root_key {
            ensure_root_key(&site.home)?;
            common += &format!("\n{ROOT_KEY_TABLE}");
        }
        if site.tuning.tls {
            common += &callers::settings(site)?;
        }
        // A fill has as many streams as the default allows, which leaves none for a retry.
        let limits = format!(
            "[limits]\nmemory_budget_mib = {}\nmax_streams = 64\n",
            site.tuning.memory_mib
        );
        let is_founder = node.id <= site.layout.founders;
        let mut own = site
            .layout_of(node.id)
            .configuration(node.id, &node.data_dir(), is_founder);
        if site.network.is_some() {
            own = with_region(&own, site, node.id);
        }
        fs::write(node.config(), format!("{own}\n{limits}\n{common}"))?;
        if node.id == 1 {
            // `holdfast backup restore` needs the configuration of a new cluster.
            let other = Layout::new(site.layout.base_port, &uuid::Uuid::now_v7().to_string());
            let own = other.configuration(1, &site.home.join("restored"), true);
            fs::write(
                site.home.join("restored.toml"),
                format!("{own}\n{limits}\n{common}"),
            )?;
        }
        Ok(())
    }

    fn server(&self, site: &Site, node: &LocalNode) -> Command {
        let mut command = node.serve_command(&site.program);
        // The addresses of regions are not loopback, but exist only in the benchmark's namespaces.
        command.args(site.network.as_ref().map(|_| "--insecure"));
        command
    }

    fn check_node(&self, site: &Site, node: u64) -> Result<()> {
        block_on(async {
            let client = client(site)?;
            let (_, leader) = leader(site, &client).await?;
            // Under load, a follower learns of a commit a moment after the leader.
            tokio::time::sleep(POLL).await;
            let shard = shard_of(site, &client, node).await?;
            ensure!(
                has_caught_up(&shard, leader.committed_index),
                "it has not caught up"
            );
            Ok(())
        })
    }

    fn create_schema(&self, site: &Site) -> Result<()> {
        match site.tuning.tls {
            true => callers::give_roles(site),
            false => Ok(()),
        }
    }

    fn leader(&self, site: &Site) -> Result<u64> {
        Ok(status_of_leader(site)?.0)
    }

    /// RocksDB's write-ahead logs, and the blob files, which have the large entries of the Raft
    /// log. Its small entries count as tables.
    fn log_files_bytes(&self, node: &LocalNode) -> Result<Option<u64>> {
        let is_log = |path: &Path| path.extension().is_some_and(|end| end == "log" || end == "blob");
        Ok(Some(allocated_where(&node.data_dir(), is_log)?))
    }

    fn term(&self, site: &Site) -> Result<Option<u64>> {
        Ok(Some(status_of_leader(site)?.1.term))
    }

    fn drive(&self, site: &Site, job: Job<'_>) -> Result<Done> {
        let clients = match job.is_fleet {
            true => job.clients(),
            false => job.clients().min(CLIENTS_MAX),
        };
        let (mut caller, mut options) = ("", CallOptions::deadline(CALL_LIMIT));
        if let Some(limit) = job.limit {
            items::limit_caller(site, limit)?;
            as_if_remote()?;
            (caller, options.attempts_max) = (items::LIMITED_CALLER, Some(1));
        }
        if let Some(staleness) = job.staleness {
            let max_staleness = Some(staleness.try_into()?);
            options.consistency = Some(v1::Consistency {
                mode: Some(v1::consistency::Mode::Stale(v1::StaleRead { max_staleness })),
                ..v1::Consistency::default()
            });
        }
        let (region, token) = (job.region, job.token);
        if token == Some(Token::Forged) {
            as_if_remote()?;
            options.attempts_max = Some(1);
        }
        // A flood is worst if each of its calls is a request of its own.
        let (spreads, floods) = (
            job.spreads_reads,
            job.limit.is_some() || token == Some(Token::Forged),
        );
        let adapted = |client: Client| match (spreads, floods) {
            (true, _) => client.spreading_reads(),
            (false, true) => client.without_gathering(),
            (false, false) => client,
        };
        let connect = || {
            (0..clients)
                .map(|_| client_of(site, caller, region, token).map(adapted))
                .collect::<Result<_>>()
        };
        match job.items {
            Some(items) => job.run_items(items, async || Ok(items::Clients::new(connect()?, options))),
            None => job.run(async || {
                Ok(holdfast_bench::Holdfast::new(connect()?, "default", options).with_session_collection())
            }),
        }
    }

    fn declare_items(&self, site: &Site) -> Result<()> {
        items::declare_collection(site)
    }

    fn shorten_lives(&self, site: &Site, lifetime: Duration) -> Result<()> {
        items::shorten_lives(site, lifetime)
    }

    fn stored_sessions(&self, site: &Site) -> Result<u64> {
        let usage = block_on(async { items::realm(&client(site)?).await })?.usage;
        Ok(usage.context("the realm has no usage")?.items)
    }
}

/// One SDK client. This must be called in a runtime.
pub(crate) fn client(site: &Site) -> Result<Client> {
    client_of(site, "", None, None)
}

/// A client that reads from the replicas of its region. If there are none, it calls the leader.
fn client_of(site: &Site, caller: &str, region: Option<Region>, token: Option<Token>) -> Result<Client> {
    let config = ClientConfig {
        caller: caller.to_owned(),
        endpoints: site.layout.addresses(Endpoint::Client),
        admin_endpoints: site.layout.addresses(Endpoint::Admin),
        tls: site
            .tuning
            .tls
            .then(|| callers::tls(site, token.is_some()))
            .transpose()?,
        ..ClientConfig::default()
    };
    if let Some(token) = token {
        return Ok(Client::connect_with_token(
            config,
            Near::default(),
            callers::token(token),
        )?);
    }
    let Some(region) = region.filter(|region| !site.replicas_in(*region).is_empty()) else {
        return Ok(Client::connect(config)?);
    };
    let near = Near {
        zone: region.name(),
        region: region.name(),
    };
    Ok(Client::connect_near(config, near)?)
}

/// Adds a node's place to its configuration. Each voter has a zone of its own.
fn with_region(configuration: &str, site: &Site, id: u64) -> String {
    let region = site.region_of(id).name();
    let mut node = format!("[node]\nregion = '{region}'\n");
    let mut cluster = format!("[cluster]\ncompress_between_regions = {}\n", site.tuning.compress);
    if site.replicas.contains_key(&id) {
        node += &format!("zone = '{region}'\nread_replica = true");
        cluster += &format!("join = {:?}", site.layout.addresses(Endpoint::Peer));
    } else {
        node += &format!("zone = 'zone{id}'");
    }
    configuration
        .replacen("[node]", &node, 1)
        .replacen("[cluster]", &cluster, 1)
}

/// The id of the leader, and the status of its shard. This tries only once.
pub(crate) fn status_of_leader(site: &Site) -> Result<(u64, v1::ShardStatus)> {
    block_on(async { leader(site, &client(site)?).await })
}

/// The size of a founder's Raft log.
pub(crate) fn log_bytes(site: &Site, node: u64) -> Result<u64> {
    block_on(async {
        let (address, options) = (site.layout.address(Endpoint::Admin, node), CallOptions::default());
        let status = client(site)?.get_status_of(&address, &options).await?;
        let disk = status.node.and_then(|node| node.disk);
        Ok(disk.context("the status has no disk")?.log_bytes)
    })
}

/// A `holdfast` command for this cluster, which runs in its home. Spaces separate the `words`.
pub(crate) fn command(site: &Site, words: &str) -> Command {
    let [endpoints, admin] =
        [Endpoint::Client, Endpoint::Admin].map(|endpoint| site.layout.addresses(endpoint));
    let mut command = client_command(&site.program, &endpoints, &admin);
    command.args(words.split_whitespace()).current_dir(&site.home);
    if site.tuning.tls {
        command.envs(callers::VARIABLES);
    }
    command
}

/// The words of the command that adds a new node to the cluster.
pub(crate) fn add_learner(site: &Site, node: u64) -> String {
    let [peer, client, admin] = [Endpoint::Peer, Endpoint::Client, Endpoint::Admin]
        .map(|endpoint| site.layout.address(endpoint, node));
    format!("cluster add-learner {node} --peer {peer} --client {client} --admin {admin}")
}

fn has_caught_up(node: &v1::ShardStatus, committed: u64) -> bool {
    use v1::ReplicaRole::{Follower, Leader, Learner};
    matches!(node.role(), Leader | Follower | Learner) && node.applied_index >= committed
}

/// The status of a node's shard. Fails until the node serves requests.
async fn shard_of(site: &Site, client: &Client, node: u64) -> Result<v1::ShardStatus> {
    let once = CallOptions {
        attempts_max: Some(1),
        ..CallOptions::deadline(STATUS_LIMIT)
    };
    let address = site.layout_of(node).address(Endpoint::Admin, node);
    let status = client.get_status_of(&address, &once).await?;
    let serves = |node: v1::NodeStatus| node.serving() == v1::ServingState::Serving;
    ensure!(status.node.is_some_and(serves), "it does not serve requests");
    status.shards.into_iter().next().context("it has no shard")
}

async fn leader(site: &Site, client: &Client) -> Result<(u64, v1::ShardStatus)> {
    for node in site.layout.initial_member_ids() {
        if let Ok(shard) = shard_of(site, client, node).await
            && shard.role() == v1::ReplicaRole::Leader
        {
            return Ok((node, shard));
        }
    }
    bail!("there is no leader")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_caught_up_once_it_has_applied_all_committed_entries() {
        let shard = |role: v1::ReplicaRole, applied_index| v1::ShardStatus {
            role: role.into(),
            applied_index,
            ..Default::default()
        };
        assert!(has_caught_up(&shard(v1::ReplicaRole::Learner, 90), 90));
        assert!(has_caught_up(&shard(v1::ReplicaRole::Follower, 95), 90));
        assert!(!has_caught_up(&shard(v1::ReplicaRole::Learner, 89), 90));
        assert!(!has_caught_up(&shard(v1::ReplicaRole::Unspecified, 90), 90));
    }
}
