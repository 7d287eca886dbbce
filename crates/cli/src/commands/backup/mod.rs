//! `holdfast backup …`: one file per command, and what several of them share.

mod archive;
mod check;
mod copy_progress;
mod create;
mod delete;
mod ledgers;
mod left_out;
mod lift_fence;
mod list;
mod point_in_time;
mod report;
mod restore;
mod restoring;
mod scratch;
mod secrets;
mod source;
mod verify;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::{Args, Subcommand};
use holdfast_backup::{
    BackupError, BackupQuery, Fault, Key, Keys, Manifest, Place, RefusalKind, RetryPolicy,
};
use holdfast_consensus::{NewCluster, ReplayError, RestoreError};
use holdfast_formats::text;
use holdfast_node::Config;
use holdfast_storage::engine::{Engine, EngineError, is_disk_full_message};
use holdfast_storage_rocksdb::{OpenOptions, RocksEngine};
use holdfast_text::shell_quote;
use serde_json::{Value, json};
use uuid::Uuid;

use self::point_in_time::TargetArgs;
pub(super) use self::report::RenderedReport;
pub(super) use self::restoring::{RestoreArgs, TerminalRestoreHost};
pub(super) use self::secrets::RootKeyArgs;
use crate::terminal::args::{Global, not_empty};
use crate::terminal::exit::{Exit, Failure};

/// The storage engine's memory budget while rows are loaded into a data directory.
const RESTORE_MEMORY_BYTES: u64 = 256 << 20;

/// Back up the cluster, and restore it as a new one.
#[derive(Debug, Subcommand)]
pub(crate) enum Backup {
    Create(create::Create),
    List(list::List),
    Verify(verify::Verify),
    Restore(restore::Restore),
    Archive(archive::Archive),
    Check(check::Check),
    LiftFence(lift_fence::LiftFence),
    Delete(delete::Delete),
}

/// Runs the command.
pub(crate) async fn run(command: &Backup, global: &Global) -> Result<(), Failure> {
    match command {
        Backup::Create(create) => create::run(create, global).await,
        Backup::List(list) => list::run(list, global).await,
        Backup::Verify(verify) => verify::run(verify, global).await,
        Backup::Restore(restore) => Box::pin(restore::run(restore, global)).await,
        Backup::Archive(archive) => archive::run(archive, global).await,
        Backup::Check(check) => check::run(check, global).await,
        Backup::LiftFence(lift) => Box::pin(lift_fence::run(lift, global)).await,
        Backup::Delete(delete) => Box::pin(delete::run(delete, global)).await,
    }
}

/// The state to read.
#[derive(Debug, Args)]
struct StateArgs {
    /// Backup location: DIR, or BUCKET/PREFIX after s3://, gs:// or az://.
    #[arg(value_name = "PLACE")]
    place: String,
    /// Name of the backup. Default: the newest complete one that is not later than the point in
    /// time.
    #[arg(value_name = "NAME", value_parser = not_empty)]
    name: Option<String>,
    /// Choose among the backups of this cluster. Default: the cluster that was the newest
    /// generation at the point in time.
    #[arg(long, value_name = "ID", conflicts_with = "name")]
    cluster: Option<Uuid>,
    #[command(flatten)]
    until: TargetArgs,
    /// File with the key that encrypts the backup and the archived log. May be repeated, if the key
    /// was changed.
    #[arg(long, value_name = "FILE", env = "HOLDFAST_BACKUP_KEY_FILE")]
    key_file: Vec<PathBuf>,
    /// Read unencrypted files although a key is given. Such files are not authenticated.
    #[arg(long)]
    allow_unencrypted: bool,
}

impl StateArgs {
    fn keys(&self) -> Result<Keys, Failure> {
        read_keys(&self.key_file, self.allow_unencrypted)
    }

    fn backup_query(&self) -> BackupQuery {
        BackupQuery {
            name: self.name.clone(),
            cluster_id: self.cluster.map(|cluster| cluster.to_string()),
            moment: self.until.point_in_time(),
        }
    }
}

/// Opens a backup location that the command line names.
pub(super) fn open_backup_location(name: &str) -> Result<Place, Failure> {
    Ok(Place::open(name)
        .map_err(backup_failure)?
        .with_retries(retry_policy()))
}

/// Reads the backup encryption keys from these files.
pub(super) fn read_keys(files: &[PathBuf], allow_unencrypted: bool) -> Result<Keys, Failure> {
    Ok(Keys {
        keys: files
            .iter()
            .map(|path| read_key(path))
            .collect::<Result<_, _>>()?,
        allow_unencrypted,
    })
}

/// Warns if the restored state could not be verified against a state digest from the archived log.
fn warn_if_state_unverified(is_proven: bool) {
    if !is_proven {
        note!(
            "warning: the archived log has no digest of the cluster's state at or after that point in time, so only the \
             entries themselves were checked"
        );
    }
}

/// Reads a backup encryption key from a file.
fn read_key(path: &Path) -> Result<Key, Failure> {
    Key::parse(&text::read_stored(path)?)
        .map_err(|error| Failure::usage(format!("{}: {error}", path.display())))
}

/// The default retry policy, which tells the user about each retry that delays the command.
fn retry_policy() -> RetryPolicy {
    RetryPolicy::default().with_retry_callback(|error| note!("{error}; trying again"))
}

/// Converts the error of a backup or a restore into an exit code, a message and a hint.
pub(super) fn backup_failure(error: BackupError) -> Failure {
    let exit = match &error {
        BackupError::Invalid(_)
        | BackupError::Key(_)
        | BackupError::OfOriginal { .. }
        | BackupError::Unencrypted(_)
        | BackupError::NewerFormat { .. } => Exit::Usage,
        BackupError::LedgerProblem(problem) => return ledgers::ledger_problem_failure(problem),
        BackupError::Refused(refusal) => match refusal.obstacle {
            RefusalKind::Input => Exit::Usage,
            RefusalKind::State => Exit::Conflict,
            RefusalKind::Outage => Exit::Unavailable,
        },
        BackupError::NotFound { .. } => Exit::NotFound,
        BackupError::Exists { .. }
        | BackupError::Unfinished { .. }
        | BackupError::TakenOver(_)
        | BackupError::OtherBootstrap { .. }
        | BackupError::NotDeleted(_)
        | BackupError::Erasures(_)
        | BackupError::LedgerGap(_)
        | BackupError::LogGap { .. }
        | BackupError::LogEnds { .. }
        | BackupError::Restore(
            RestoreError::InUse { .. }
            | RestoreError::Unfinished(_)
            | RestoreError::NoRoom(_)
            | RestoreError::FeatureLevel { .. },
        )
        | BackupError::Replay(ReplayError::OtherHistory { .. }) => Exit::Conflict,
        BackupError::Store { .. } => match error.fault() {
            Some(Fault::Denied) => Exit::Denied,
            Some(Fault::Refused) => Exit::Usage,
            Some(Fault::Cold) => Exit::Conflict,
            Some(Fault::Transient | Fault::Unreachable | Fault::Folder) | None => Exit::Unavailable,
        },
        BackupError::Damaged { .. }
        | BackupError::DamagedLog { .. }
        | BackupError::Local(_)
        | BackupError::Chunk(_)
        | BackupError::Restore(_)
        | BackupError::Replay(_) => Exit::Internal,
    };
    let failure = with_disk_full_hint(Failure::new(exit, error.to_string()));
    match error {
        BackupError::Refused(refusal) if !refusal.advice.is_empty() => failure.hint(refusal.advice),
        BackupError::Key(_) => failure.hint(
            "--key-file takes the key with which the backup was made; if the key was changed since, repeat it for \
             each key",
        ),
        BackupError::Unencrypted(_) => failure.hint("if you trust it, add --allow-unencrypted"),
        BackupError::LogGap { name, first, .. } => failure.hint(format!(
            "add --to-index {} for the last state before the gap, or name {name} to get that backup as it is",
            first - 1
        )),
        BackupError::Replay(ReplayError::Differs { .. } | ReplayError::OtherHistory { .. }) => failure.hint(
            "a second cluster with the same id may have continued the archive. Earlier points in time are not affected: try \
             --to-index or --to-time, or name a backup to get it as it is",
        ),
        BackupError::LogEnds { location, .. } => failure.hint(format!(
            "if the cluster has crashed, run `holdfast backup archive {} DATA_DIR` for each data directory that is \
             left, and try again; if it still runs, wait for backup.log_interval_seconds; otherwise leave out the \
             point in time to get the newest archived state",
            shell_quote(&location)
        )),
        _ => failure,
    }
}

fn engine_failure(error: EngineError) -> Failure {
    backup_failure(error.into())
}

/// Adds a hint if the failure is a full disk.
pub(super) fn with_disk_full_hint(failure: Failure) -> Failure {
    if is_disk_full_message(&failure.message) {
        failure.hint("free some disk space, or choose another disk, and run the command again")
    } else {
        failure
    }
}

/// Opens a data directory that no node uses.
pub(super) async fn open_engine(directory: &Path) -> Result<Arc<dyn Engine>, Failure> {
    open_engine_with_budget(directory, RESTORE_MEMORY_BYTES).await
}

/// Like [`open_engine`], with this memory budget.
pub(super) async fn open_engine_with_budget(
    directory: &Path,
    memory_budget_bytes: u64,
) -> Result<Arc<dyn Engine>, Failure> {
    let options = engine_options(directory, memory_budget_bytes);
    let opened = tokio::task::spawn_blocking(move || RocksEngine::open(options)).await;
    let opened = opened.map_err(|error| Failure::new(Exit::Internal, error.to_string()))?;
    let engine = opened.map_err(|error| {
        let why = format!("{} cannot be used: {error}", directory.display());
        with_disk_full_hint(Failure::new(Exit::Conflict, why))
    })?;
    Ok(Arc::new(engine))
}

fn engine_options(directory: &Path, memory_budget_bytes: u64) -> OpenOptions {
    OpenOptions {
        memory_budget_bytes,
        ballast_bytes: 0,
        ..OpenOptions::new(directory)
    }
}

/// A backup's location, size and manifest as JSON.
fn backup_json(place: &Place, manifest: &Manifest) -> Value {
    json!({ "place": place.shown(), "bytes": manifest.bytes(), "backup": manifest })
}

/// Describes the restored cluster, from the configuration of its first node.
pub(super) fn describe_new_cluster(config: &Config, old_cluster_id: &str) -> Result<NewCluster, Failure> {
    let cluster_id = config.cluster_id();
    if cluster_id.to_string() == old_cluster_id {
        return Err(Failure::usage(format!(
            "cluster.id: {cluster_id} is the id of the old cluster; the new one needs an id of its own"
        ))
        .hint("create one with `uuidgen`"));
    }
    let addresses = config.own_addresses().ok_or_else(|| {
        Failure::usage(
            "node.host: must be set, because the node listens on all of its addresses and others need one",
        )
    })?;
    Ok(NewCluster {
        cluster_id,
        node_id: config.node.id,
        addresses,
    })
}

/// Refuses a cluster ID that the configured backup location already knows. Otherwise, running a
/// restore again after the loss of a disk would create two clusters with the same ID.
pub(super) async fn require_unused_cluster_id(config: &Config) -> Result<(), Failure> {
    let Some(place) = config.ledger_place() else {
        return Ok(());
    };
    let id = config.cluster_id().to_string();
    match async { Place::open(place)?.fail_fast().knows(&id).await }.await {
        Ok(false) => {}
        Ok(true) => {
            let why = format!("cluster.id: {place} shows that a cluster with the id {id} has run already");
            return Err(Failure::new(Exit::Conflict, why).hint(
                "if only this node has lost its data, replace it; a new cluster needs a new id from `uuidgen`",
            ));
        }
        // Only warn, because the backup location may have been lost together with the cluster.
        Err(error) => note!("warning: it cannot be checked that no cluster has had the id {id}: {error}"),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use holdfast_node::config::InitialMember;

    use super::*;

    #[test]
    fn a_new_cluster_has_a_new_id_and_a_first_member_with_addresses() {
        let old = "0198f0c2-0000-7000-8000-000000000001";
        let mut config = Config::default();
        config.node.id = 2;
        config.cluster.id = old.parse().unwrap();
        let refused = describe_new_cluster(&config, old).unwrap_err();
        assert!(
            refused.message.contains("an id of its own"),
            "{}",
            refused.message
        );

        config.cluster.id = "0198f0c2-0000-7000-8000-000000000002".parse().unwrap();
        assert_eq!(
            describe_new_cluster(&config, old).unwrap().addresses.peer,
            "127.0.0.1:7302"
        );
        config.listen.peer = "0.0.0.0:7300".parse().ok();
        let refused = describe_new_cluster(&config, old).unwrap_err();
        assert!(
            refused.message.contains("node.host: must be set"),
            "{}",
            refused.message
        );

        config.node.host = Some("hf2".into());
        assert_eq!(
            describe_new_cluster(&config, old).unwrap().addresses.peer,
            "hf2:7300"
        );
        config.cluster.initial_members.push(InitialMember {
            id: 2,
            peer: "a:1".into(),
            client: "a:2".into(),
            admin: "a:3".into(),
        });
        let cluster = describe_new_cluster(&config, old).unwrap();
        assert_eq!((cluster.node_id, cluster.addresses.peer.as_str()), (2, "a:1"));
    }
}
