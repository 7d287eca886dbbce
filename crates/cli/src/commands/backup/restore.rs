//! `holdfast backup restore`

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use holdfast_backup::{Keys, digest_text, time_text};
use holdfast_node::Config;
use holdfast_storage::engine::Engine;
use serde_json::json;

use super::copy_progress::CopyProgress;
use super::{Erasures, LeftOut, Selected, failed, new_cluster, open_engine_with, read_key, with_advice};
use crate::serve::{data_dir, settings};
use crate::terminal::args::Global;
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;
use crate::terminal::progress::is_visible;

/// Restore the state of a moment as the first node of a new cluster.
///
/// Without a name and a moment, this is the newest state: the newest backup, and the log that the
/// cluster has archived since. With a name alone, it is that backup. --to-time and --to-index
/// choose any other moment since the oldest backup.
///
/// Write the configuration of that node as for any new cluster, with a new `cluster.id` and an
/// empty data directory. This command fills the directory. Then start the node, and add the other
/// nodes with `holdfast cluster add-learner` and `holdfast cluster promote`. If the command is
/// interrupted, run it again: it continues where it was.
///
/// The new cluster has the same accounts, deletions in progress, reserved identifiers, request ids,
/// etags and rules. It refuses the nodes, consistency tokens and cursors of the old one. Later
/// purges, deletions, legal holds and withdrawals of consent are repeated from the ledger, which is
/// looked for in the same place and in that of the configuration. Later restrictions and changes of
/// credentials are not repeated: the file left-out.jsonl in the data directory names them.
#[derive(Debug, Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    selected: Selected,
    /// Configuration file of the new cluster's first node (TOML).
    #[arg(long, short, value_name = "FILE", env = "HOLDFAST_CONFIG")]
    config: PathBuf,
    /// Hide the progress display.
    #[arg(long)]
    no_progress: bool,
    #[command(flatten)]
    erasures: Erasures,
}

/// The keys on the command line, or else the key of the new node. That key may be meant only for
/// its future backups, so it need not exist yet, and the old backup need not be encrypted.
pub(crate) fn or_configured(given: Keys, config: &Config) -> Result<Keys, Failure> {
    let key_file = config.ledger_key_file();
    match key_file.filter(|file| given.keys.is_empty() && file.exists()) {
        Some(file) => Ok(Keys {
            keys: vec![read_key(file)?],
            allow_unencrypted: true,
        }),
        None => Ok(given),
    }
}

/// Creates the new node's data directory, or opens that of an interrupted restore.
async fn open_directory(config: &Config) -> Result<Arc<dyn Engine>, Failure> {
    data_dir::keep_new_files_private();
    data_dir::create(&config.node.data_dir)?;
    // The node's memory decides the size of its tables, and the speed of a long replay.
    open_engine_with(&config.node.data_dir, (config.limits.memory_budget_mib << 20) / 2).await
}

/// Runs the command.
pub(super) async fn run(restore: &Restore, global: &Global) -> Result<(), Failure> {
    let keys = restore.selected.keys()?;
    let config = settings::configuration(&restore.config)?;
    let keys = or_configured(keys, &config)?;
    let found = restore.selected.find().await?;
    let manifest = &found.manifest;
    if manifest.encryption.is_none() && keys.allow_unencrypted && !keys.keys.is_empty() {
        note!("warning: this backup is not encrypted, so the key does not prove where it comes from");
    }
    let cluster = new_cluster(&config, &manifest.cluster_id)?;
    super::check_id_is_new(&config).await?;
    let (directory, engine) = (&config.node.data_dir, open_directory(&config).await?);

    let visible = is_visible(global.output, restore.no_progress);
    let mut progress = CopyProgress::new(manifest.bytes(), visible);
    let copied = |step| progress.restored(step);
    let restored = found.restore(&keys, engine, copied).await?;
    drop(progress);
    let (position, state) = (restored.position, restored.restored.state().clone());
    let view = restored.restored.view();
    let (place, erasures) = (Some(found.place.clone()), &restore.erasures);
    let planned = erasures
        .plan(place, &manifest.cluster_id, &view, &keys, &config)
        .await?;
    let left_out = Box::pin(LeftOut::read(
        &planned.archives,
        (view, &state, position),
        &config,
    ))
    .await?;
    let mut amending = restored
        .restored
        .amend(position)
        .await
        .map_err(|error| failed(error.into()))?;
    let (erasures, erased) = planned.apply(&mut amending).await?;
    let (left_out, named) = left_out.name(amending.view())?;
    let amended = amending.position();
    drop(amending);
    let founded = restored.restored.found(&cluster, amended).await;
    founded.map_err(|error| with_advice(Failure::new(Exit::Internal, error.to_string())))?;
    data_dir::give_to_owner(directory)?;

    let log_time = time_text(state.stamp.millis());
    let document = json!({
        "backup": manifest.name,
        "data_dir": directory,
        "cluster_id": cluster.cluster_id.to_string(),
        "node_id": cluster.node_id,
        "log_index": position.index,
        "log_time": log_time,
        "state_digest": digest_text(state.digest),
        "proven": restored.is_proven,
        "erasures": erasures,
        "left_out": left_out,
    });
    output::result(global.output, &document, || {
        format!(
            "restored the state of {log_time} (log entry {}, from backup {}) to {}\n{erased}\n{named}\nstart the node: holdfast serve --config {}",
            position.index,
            manifest.name,
            directory.display(),
            restore.config.display()
        )
    })
    .map_err(|failure| failure.after("the backup was restored"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_of_the_configuration_is_used_if_none_is_given() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("backup.key");
        let backup = holdfast_node::config::BackupSection {
            key_file: Some(file.clone()),
            ..Default::default()
        };
        let config = Config {
            backup: Some(backup),
            ..Config::default()
        };
        assert!(or_configured(Keys::default(), &config).unwrap().keys.is_empty());
        std::fs::write(&file, "ab".repeat(32)).unwrap();
        let configured = or_configured(Keys::default(), &config).unwrap();
        assert_eq!((configured.keys.len(), configured.allow_unencrypted), (1, true));
        let given = Keys {
            allow_unencrypted: false,
            ..configured
        };
        assert!(!or_configured(given, &config).unwrap().allow_unencrypted);
    }
}
