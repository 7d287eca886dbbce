//! `holdfast recover`

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use holdfast_consensus::{FormerMember, Survivor};
use holdfast_formats::json::time_text;
use holdfast_node::Config;
use holdfast_restore::{Origin, Preflight};
use holdfast_storage::engine::Engine;
use holdfast_types::{ShardId, counted};
use holdfast_wire::convert::time::timestamp;
use serde_json::{Value, json};
use tokio::net::TcpStream;

use super::backup::{
    RenderedReport, RestoreArgs, TerminalRestoreHost, backup_failure, open_engine, read_keys,
    with_disk_full_hint,
};
use crate::serve::{data_dir, settings};
use crate::terminal::args::Global;
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

const SHARD: ShardId = ShardId(0);

/// How long a node may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Make a new cluster from one node after the quorum is permanently lost.
///
/// Use this only if too many data directories are lost for the others to elect a leader. Stop the
/// node first, and write a configuration for the first node of a new cluster, as for `holdfast
/// backup restore`. The node's data is copied, and its own directory stays as it is.
///
/// Add --replace, unless the new cluster is a --copy for tests. Without `--lost`, the command only
/// says what the new cluster would have and what may be missing.
#[derive(Debug, Args)]
pub(crate) struct Recover {
    /// Data directory of the surviving node. If several are left, run this command for each. Use
    /// the one whose log ends in the latest term, and of these the one with the longest log.
    #[arg(value_name = "DATA_DIR")]
    from: PathBuf,
    /// Configuration file of the new cluster's first node (TOML).
    #[arg(long, short, value_name = "FILE", env = "HOLDFAST_CONFIG")]
    config: PathBuf,
    /// Ids of all other members, such as 1,3, to confirm that they will never run again.
    #[arg(long, value_name = "ID,…", value_delimiter = ',')]
    lost: Vec<u64>,
    /// File with the key that encrypts the ledger of erasures. May be repeated. Default: the
    /// `backup.key_file` or `erasure.ledger_key_file` of the configuration.
    #[arg(long, value_name = "FILE", env = "HOLDFAST_BACKUP_KEY_FILE")]
    key_file: Vec<PathBuf>,
    /// Read an unencrypted ledger although a key is given. Such a ledger is not authenticated.
    #[arg(long)]
    allow_unencrypted: bool,
    #[command(flatten)]
    restoring: RestoreArgs,
}

/// Runs the command.
pub(crate) async fn run(recover: &Recover, global: &Global) -> Result<(), Failure> {
    let config = settings::read_node_config(&recover.config)?;
    require_data_dir(&recover.from)?;
    let ended = Box::pin(create_cluster(recover, &config, global)).await;
    // Fix the file owner in the old data directory too, because opening it creates files there.
    ended.and(data_dir::chown_to_dir_owner(&recover.from))
}

/// Fails unless this is a node's data directory, because the command later changes the owner of the
/// files in it.
pub(super) fn require_data_dir(directory: &Path) -> Result<(), Failure> {
    let why = || format!("{} is not the data directory of a node", directory.display());
    let is_one = directory.join("FORMAT").exists();
    is_one.then_some(()).ok_or_else(|| Failure::usage(why()))
}

/// Opens the data directory of a stopped node.
pub(super) async fn open_stopped_node(directory: &Path) -> Result<(Arc<dyn Engine>, Survivor), Failure> {
    let engine = open_engine(directory).await?;
    let unusable = |error: std::io::Error| {
        let why = format!("{} cannot be used: {error}", directory.display());
        with_disk_full_hint(Failure::new(Exit::Conflict, why))
    };
    let survivor = Survivor::read(&engine, SHARD).await.map_err(unusable)?;
    Ok((engine, survivor))
}

/// Creates the new cluster from the surviving node's data. If the loss of the other members is not
/// confirmed, only prints a report.
async fn create_cluster(recover: &Recover, config: &Config, global: &Global) -> Result<(), Failure> {
    let (engine, survivor) = open_stopped_node(&recover.from).await?;
    let (restoring, directory) = (&recover.restoring, &config.node.data_dir);
    let order = restoring
        .options(config, &survivor.cluster_id.to_string())
        .await?;
    let (report, mut document) = (survivor_report_text(&survivor), survivor_report_json(&survivor));
    if !restoring.is_plan_only() && !is_member_loss_confirmed(recover, &survivor, &report).await? {
        document["created"] = json!(false);
        return output::print_result(global.output, &document, || {
            format!(
                "{report}\nnothing was changed; {}",
                member_loss_confirmation_hint(&survivor)
            )
        });
    }
    let keys = read_keys(&recover.key_file, recover.allow_unencrypted)?;
    let generations = restoring.read_cluster_lineage(None, keys, config).await?;
    let (origin, mut desk) = (
        Origin::of_survivor(survivor, &*engine),
        TerminalRestoreHost::new(directory, 0, false),
    );
    let asked = Box::pin(Preflight::check(&order, origin, generations, &mut desk))
        .await
        .map_err(backup_failure)?;
    if restoring.is_plan_only() {
        return restoring.write_plan(&asked, &mut desk, global).await;
    }
    let prepared = Box::pin(asked.prepare(&mut desk)).await.map_err(backup_failure)?;

    data_dir::create(directory)?;
    let copied = engine.checkpoint(directory).await;
    copied.map_err(|error| {
        let why = format!(
            "{error}; start the node if an earlier recovery was completed, or else use a new data directory"
        );
        with_disk_full_hint(Failure::new(Exit::Conflict, why))
    })?;
    let made = Box::pin(prepared.execute_restore(open_engine(directory).await?, &mut desk)).await;
    let made = made.map_err(backup_failure).inspect_err(|_| {
        note!(
            "the copy in {} is of no use; delete it before the next attempt",
            directory.display()
        );
    })?;
    data_dir::chown_to_dir_owner(directory)?;

    let told = RenderedReport::of(&made, &desk);
    document["created"] = json!(true);
    document["data_dir"] = json!(directory);
    document["cluster_id"] = json!(order.new.cluster_id.to_string());
    document["node_id"] = json!(order.new.node_id);
    told.add_json_fields_to(&mut document);
    output::print_result(global.output, &document, || {
        format!(
            "{report}\n{}\nthe new cluster is in {}\nstart its node: holdfast serve --config {}",
            told.text,
            directory.display(),
            recover.config.display()
        )
    })
    .map_err(|failure| failure.after_successful_change("the new cluster was created"))
}

/// The report about the surviving node, as JSON.
fn survivor_report_json(survivor: &Survivor) -> Value {
    json!({
        "old_cluster_id": survivor.cluster_id.to_string(),
        "old_node_id": survivor.node_id,
        "other_node_ids": survivor.others.iter().map(|member| member.id).collect::<Vec<_>>(),
        "log_term": survivor.last_log.term,
        "log_index": survivor.last_log.index,
        "log_time": time_text(timestamp(survivor.log_time)),
        "missing_entries_min": missing_committed_entry_count(survivor),
    })
}

/// Whether `--lost` names all other members. Without `--lost`, the user wants only the report.
/// Fails if another member may still run, or if `--lost` names the wrong members.
async fn is_member_loss_confirmed(
    recover: &Recover,
    survivor: &Survivor,
    report: &str,
) -> Result<bool, Failure> {
    require_other_members_stopped(survivor).await?;
    let others: BTreeSet<u64> = survivor.others.iter().map(|member| member.id).collect();
    let named: BTreeSet<u64> = recover.lost.iter().copied().collect();
    if named == others || named.is_empty() {
        return Ok(named == others);
    }
    let why = format!("--lost must name exactly the other members, so nothing was changed\n{report}");
    Err(Failure::new(Exit::Conflict, why).hint(member_loss_confirmation_hint(survivor)))
}

/// Refuses if another member may still run.
pub(super) async fn require_other_members_stopped(survivor: &Survivor) -> Result<(), Failure> {
    for member in &survivor.others {
        if let Some(address) = listening_address(member).await {
            return Err(Failure::new(
                Exit::Conflict,
                format!("node {} may still run: {address} accepts connections", member.id),
            )
            .hint("if a majority can run, start it instead; otherwise stop this node first"));
        }
    }
    Ok(())
}

/// The hint that says how to confirm that the other members are lost.
fn member_loss_confirmation_hint(survivor: &Survivor) -> String {
    let others: BTreeSet<u64> = survivor.others.iter().map(|member| member.id).collect();
    let list: Vec<String> = others.iter().map(u64::to_string).collect();
    format!(
        "if all other members are lost for good, add --lost {} with --replace, or with --copy for a test",
        list.join(",")
    )
}

/// The address at which a member accepts connections.
async fn listening_address(member: &FormerMember) -> Option<&str> {
    for address in [&member.addresses.peer, &member.addresses.admin] {
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address.as_str())).await;
        if matches!(connected, Ok(Ok(_))) {
            return Some(address);
        }
    }
    None
}

/// The number of log entries that are known to be committed, but that the surviving node lacks.
fn missing_committed_entry_count(survivor: &Survivor) -> u64 {
    let held = survivor.others.iter().filter_map(|member| member.held).max();
    held.unwrap_or(0).saturating_sub(survivor.last_log.index)
}

/// Describes the data that the recovered cluster would contain, and which writes may be missing.
fn survivor_report_text(survivor: &Survivor) -> String {
    let mut text = format!(
        "node {} of cluster {} has the log up to entry {} of term {}, from {}",
        survivor.node_id,
        survivor.cluster_id,
        survivor.last_log.index,
        survivor.last_log.term,
        time_text(timestamp(survivor.log_time))
    );
    for FormerMember { id, held, .. } in &survivor.others {
        text.push_str(&match held {
            Some(index) => format!("\nnode {id} had at least entry {index}"),
            None => format!("\nit is not known how much node {id} had"),
        });
    }
    text.push_str(&match missing_committed_entry_count(survivor) {
        0 => "\nwrites after that entry are missing, if the other nodes acknowledged any".to_owned(),
        missing => {
            let one = "entry is missing, and all writes after it";
            let many = "entries are missing, and all writes after them";
            format!("\nat least {}", counted(missing, one, many))
        }
    });
    text
}

#[cfg(test)]
mod tests {
    use holdfast_consensus::{LogPosition, PeerAddresses};
    use holdfast_types::{ClusterId, Millis};

    use super::*;

    #[test]
    fn the_report_says_what_is_missing() {
        let member = |id, held| FormerMember {
            id,
            addresses: PeerAddresses::default(),
            held,
        };
        let mut survivor = Survivor {
            cluster_id: ClusterId("0198f0c2-0000-7000-8000-000000000001".parse().unwrap()),
            node_id: 2,
            last_log: LogPosition { term: 3, index: 40 },
            log_time: Millis(1_772_413_200_000),
            applied_index: 40,
            others: vec![member(1, Some(38)), member(3, None)],
            voter_sets: vec![vec![1, 2, 3]],
        };
        let text = survivor_report_text(&survivor);
        // A longer log of an earlier term may lack entries that were committed.
        let end = "up to entry 40 of term 3, from 2026-03-02T01:00:00Z";
        assert!(text.contains(end), "{text}");
        assert!(text.contains("if the other nodes acknowledged any"), "{text}");
        survivor.others[1].held = Some(45);
        let text = survivor_report_text(&survivor);
        assert!(text.contains("at least 5 entries are missing"), "{text}");
        survivor.others[1].held = Some(41);
        let text = survivor_report_text(&survivor);
        assert!(text.contains("at least 1 entry is missing"), "{text}");
    }
}
