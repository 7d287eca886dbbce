//! `holdfast backup create`

use std::path::PathBuf;

use clap::Args;
use futures::stream;
use holdfast_backup::{
    BackupError, Key, Manifest, Place, Progress, RateLimiter, Reservation, SCHEDULED_BACKUP_PREFIX, Writer,
};
use holdfast_client::{Client, ClientError, StateExport, v1};
use prost_types::Timestamp;

use super::copy_progress::{self, CopyProgress};
use super::source::{SourceNodes, StateStream};
use super::{backup_failure, backup_json, read_key, retry_policy};
use crate::serve::data_dir;
use crate::terminal::args::{AuditArgs, Global, not_empty};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output::{self, format_bytes};
use crate::terminal::progress::{is_visible, thousands};

/// Maximum number of attempts to copy a snapshot from a failing node. An attempt that resumes the
/// previous one and makes progress does not count.
const COPY_ATTEMPTS_MAX: u32 = 5;

/// Back up the whole state of the cluster.
///
/// The backup is a consistent snapshot of everything that a node stores: accounts and their
/// credentials, pending deletions, reserved IDs and identifiers, request IDs, the change feed, and
/// the rules of the realms. An incomplete backup is never restored. The state is read from a
/// follower, to keep load off the leader. If that node restarts, the backup continues.
///
/// For a bucket, set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION, or use the machine's
/// role. AWS_ENDPOINT_URL names another S3-compatible service. If the bucket is overloaded or
/// unreachable, each file is retried for 15 minutes.
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Backup location: DIR, or BUCKET/PREFIX after s3://, gs:// or az://.
    #[arg(value_name = "PLACE")]
    place: String,
    /// Name of the backup. Default: the time.
    #[arg(long, value_name = "NAME", value_parser = not_empty)]
    name: Option<String>,
    /// Continue the interrupted backup of this name, or without --name the most recent one. It
    /// keeps its original point in time. If it cannot be continued, a new backup is made.
    #[arg(long)]
    resume: bool,
    /// Id or admin address of the node to read. Default: the most up-to-date follower.
    #[arg(long, value_name = "NODE", value_parser = not_empty)]
    node: Option<String>,
    /// Copy at most this many MB per second, counted before compression.
    #[arg(long, value_name = "MB/S", value_parser = copy_progress::parse_rate)]
    max_rate: Option<f64>,
    /// Hide the progress display.
    #[arg(long)]
    no_progress: bool,
    /// File with the key that encrypts the backup: 64 hexadecimal digits, as from
    /// `openssl rand -hex 32`. Without it the backup cannot be read.
    #[arg(long, value_name = "FILE", env = "HOLDFAST_BACKUP_KEY_FILE")]
    key_file: Option<PathBuf>,
    #[command(flatten)]
    why: AuditArgs,
}

/// Runs the command.
pub(super) async fn run(create: &Create, global: &Global) -> Result<(), Failure> {
    let key = create.key_file.as_deref().map(read_key).transpose()?;
    data_dir::keep_new_files_private();
    if create
        .name
        .as_ref()
        .is_some_and(|name| name.starts_with(SCHEDULED_BACKUP_PREFIX))
    {
        let why = format!(
            "names that begin with {SCHEDULED_BACKUP_PREFIX} are for backups that the cluster makes and deletes"
        );
        return Err(Failure::usage(why).hint("choose another name"));
    }
    let place = Place::create(&create.place).map_err(backup_failure)?;
    let place = place.with_retries(retry_policy());
    let client = global.client()?;
    let nodes = SourceNodes {
        client: &client,
        global,
        why: &create.why,
        chosen: create.node.as_deref(),
        now: jiff::Timestamp::now(),
    };
    let earlier = find_interrupted_backup(create, &place, key.as_ref())
        .await
        .map_err(backup_failure)?;
    // Contact a node before reserving the name, so that nothing is left in the backup location if
    // no node responds.
    let mut opened = nodes.open(earlier.as_ref(), true).await?;
    let earlier = earlier.filter(|earlier| earlier.is_of(&opened.source));
    let reserved = match reserve_backup_name(create, &place, earlier.as_ref(), nodes.now).await {
        Ok(reserved) => reserved,
        Err(error) => {
            if earlier.is_none() {
                nodes.release_snapshot(&opened).await;
            }
            return Err(backup_failure(error));
        }
    };
    let writer = match earlier {
        Some(earlier) => {
            let copied = format_bytes(earlier.bookmark().bytes());
            note!("continuing the backup {} after {copied} of rows", earlier.name());
            Writer::resume(&reserved, earlier, key.as_ref())
        }
        None => Writer::begin(&reserved, opened.source.clone(), key.as_ref()),
    };
    let manifest = copy_with_retries(create, &nodes, &mut opened, &reserved, writer, key.as_ref()).await?;
    let name = &manifest.name;
    nodes.release_snapshot(&opened).await;
    report_backup_to_cluster(create, global, &client, &manifest, opened.export.header.log_time).await;
    if key.is_none() {
        warn_if_other_backups_are_encrypted(&place).await;
    }
    output::print_result(global.output, &backup_json(&place, &manifest), || {
        let shard = &manifest.shards[0];
        format!(
            "{} rows ({}) as of {}, from node {}, are in {}/{name}",
            thousands(shard.rows),
            format_bytes(manifest.bytes()),
            shard.log_time,
            manifest.node_id,
            place.shown()
        )
    })
    .map_err(|failure| failure.after_successful_change(format_args!("the backup {name} is complete")))
}

/// The progress of the interrupted backup that `--resume` continues.
async fn find_interrupted_backup(
    create: &Create,
    place: &Place,
    key: Option<&Key>,
) -> Result<Option<Progress>, BackupError> {
    if !create.resume {
        return Ok(None);
    }
    let mut found = Vec::new();
    // The list has incomplete backups first, then complete ones by creation time. So this loop can
    // discard each interrupted backup that is older than a complete one.
    for backup in place.list().await? {
        if let (Some(complete), None) = (&backup.manifest, &create.name)
            && !backup.name.starts_with(SCHEDULED_BACKUP_PREFIX)
        {
            found.retain(|earlier: &Progress| earlier.create_time() >= complete.create_time.as_str());
        }
        let is_meant = match &create.name {
            Some(name) => backup.name == *name,
            None => !backup.name.starts_with(SCHEDULED_BACKUP_PREFIX),
        };
        if is_meant && backup.manifest.is_none() && backup.problem.is_none() {
            found.extend(place.progress(&backup.name, key).await?);
        }
    }
    Ok(found
        .into_iter()
        .max_by(|one, other| one.create_time().cmp(other.create_time())))
}

/// Reserves the backup's name in the backup location, or takes over the reservation of an
/// interrupted backup.
async fn reserve_backup_name<'p>(
    create: &Create,
    place: &'p Place,
    earlier: Option<&Progress>,
    now: jiff::Timestamp,
) -> Result<Reservation<'p>, BackupError> {
    if let Some(earlier) = earlier {
        return place.take_over(earlier.name()).await;
    }
    if create.resume {
        note!("no interrupted backup can be continued, so a new one is made");
    }
    match &create.name {
        Some(name) if create.resume => {
            let reserved = place.take_over(name).await?;
            reserved.clear().await;
            Ok(reserved)
        }
        Some(name) => place.reserve(name).await,
        None => place.reserve(&now.strftime("%Y%m%dT%H%M%SZ").to_string()).await,
    }
}

/// Why a copy has ended early.
enum CopyError {
    Node(ClientError),
    Backup(BackupError),
}

impl From<BackupError> for CopyError {
    fn from(error: BackupError) -> Self {
        CopyError::Backup(error)
    }
}

/// Copies the node's state until the backup is complete. After a failure, the partial backup is
/// kept only if a later command can resume it.
async fn copy_with_retries<'r>(
    create: &Create,
    nodes: &SourceNodes<'_>,
    opened: &mut StateStream,
    reserved: &'r Reservation<'r>,
    mut writer: Writer<'r>,
    key: Option<&Key>,
) -> Result<Manifest, Failure> {
    let mut attempt = 1;
    let (failure, is_resumable) = loop {
        let before = writer.progress().bookmark().bytes();
        let failure = match copy_chunks(create, nodes.global, &mut opened.export, &mut writer).await {
            Ok(manifest) => return Ok(manifest),
            Err(CopyError::Backup(error @ BackupError::TakenOver(_))) => return Err(backup_failure(error)),
            Err(CopyError::Backup(error)) => {
                let is_resumable = error.is_resumable();
                break (backup_failure(error), is_resumable);
            }
            Err(CopyError::Node(error)) => Failure::from(error),
        };
        if failure.exit != Exit::Unavailable || attempt == COPY_ATTEMPTS_MAX {
            break (failure, true);
        }
        // Do not ask the node to retain a new snapshot for resuming. A node that has dropped the
        // earlier snapshot is short of disk space, and would drop the new one too.
        let earlier = match nodes.open(Some(writer.progress()), false).await {
            Ok(again) => std::mem::replace(opened, again),
            Err(failure) => break (failure, true),
        };
        if writer.progress().is_of(&opened.source) {
            note!("the backup was interrupted ({}); continuing", failure.message);
            attempt += u32::from(writer.progress().bookmark().bytes() == before);
        } else {
            note!("the backup was interrupted ({}); starting again", failure.message);
            attempt += 1;
            nodes.release_snapshot(&earlier).await;
            reserved.clear().await;
            writer = Writer::begin(reserved, opened.source.clone(), key);
        }
    };
    if is_resumable && writer.progress().kept_state().is_some() {
        let name = writer.progress().name();
        note!("to continue this backup within a day, run the command again with --name {name} --resume");
    } else {
        reserved.discard().await;
        nodes.release_snapshot(opened).await;
    }
    Err(failure)
}

/// Copies the rest of the state into the backup.
async fn copy_chunks(
    create: &Create,
    global: &Global,
    export: &mut StateExport,
    writer: &mut Writer<'_>,
) -> Result<Manifest, CopyError> {
    let visible = is_visible(global.output, create.no_progress);
    let progress = &CopyProgress::new(export.header.state_bytes, visible);
    progress.resume_at(writer.progress().bookmark().bytes());
    let begin = (export, create.max_rate.map(RateLimiter::new));
    let chunks = stream::try_unfold(begin, |(export, mut pace)| async move {
        let Some(chunk) = export.next_chunk().await.map_err(CopyError::Node)? else {
            return Ok(None);
        };
        progress.add_copied_bytes(chunk.len() as u64);
        if let Some(pace) = &mut pace {
            pace.copied(chunk.len()).await;
        }
        Ok(Some((chunk, (export, pace))))
    });
    writer.write(chunks).await
}

/// Warns after an unencrypted backup if other backups are encrypted, because `--key-file` may have
/// been forgotten.
async fn warn_if_other_backups_are_encrypted(place: &Place) {
    // Ignore errors, because the storage credentials may not allow listing backups.
    let backups = place.fail_fast().list().await.unwrap_or_default();
    let mut manifests = backups.iter().filter_map(|backup| backup.manifest.as_ref());
    if manifests.any(|manifest| manifest.encryption.is_some()) {
        note!(
            "warning: this backup is not encrypted, although others in {} are; it has all personal data and \
             password hashes, so delete it if you forgot --key-file",
            place.shown()
        );
    }
}

/// Reports the backup to the cluster, so that the age of the last backup can be monitored. The
/// backup is usable even if this fails.
async fn report_backup_to_cluster(
    create: &Create,
    global: &Global,
    client: &Client,
    manifest: &Manifest,
    state_time: Option<Timestamp>,
) {
    let request = v1::RecordBackupRequest {
        backup: Some(v1::Backup {
            name: manifest.name.clone(),
            state_time,
            size_bytes: manifest.bytes(),
        }),
        context: create.why.request_context(),
    };
    if let Err(error) = client.record_backup(request, &global.call_options()).await {
        note!(
            "the backup is complete, but the cluster does not know of it, so holdfast_backup_age_seconds is too high: {error}"
        );
    }
}
