//! `holdfast backup create`

use std::cmp::Reverse;
use std::path::PathBuf;

use clap::Args;
use holdfast_backup::{Manifest, Pace, Place, SCHEDULED, Source, Writer};
use holdfast_client::{Client, StateExport, v1};
use holdfast_formats::json::time_text;
use prost_types::Timestamp;

use super::copy_progress::{self, CopyProgress};
use super::{document, failed, patience, read_key};
use crate::commands::cluster::nodes::{self, Found};
use crate::serve::data_dir;
use crate::terminal::args::{Global, Why, not_empty};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output::{self, bytes};
use crate::terminal::progress::{is_visible, thousands};

/// Maximum number of attempts if the node fails during the copy.
const ATTEMPTS_MAX: u32 = 5;

/// Back up the whole state of the cluster.
///
/// The backup has everything that a node stores, as of one moment: accounts and their credentials,
/// deletions in progress, ids and identifiers that stay reserved, request ids, changes, and the
/// rules of the realm. It exists only once it is complete. It is read from a follower, so that the
/// leader keeps its time for writes.
///
/// For a bucket, set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION, or use the machine's
/// role. AWS_ENDPOINT_URL names another service with the interface of S3. If the bucket is
/// overloaded or away, each file is tried for 15 minutes.
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Folder or bucket for the backup: DIR or s3://BUCKET/PREFIX.
    #[arg(value_name = "PLACE")]
    place: String,
    /// Name of the backup. Default: the time.
    #[arg(long, value_name = "NAME", value_parser = not_empty)]
    name: Option<String>,
    /// Id or admin address of the node to read. Default: the most up-to-date follower.
    #[arg(long, value_name = "NODE", value_parser = not_empty)]
    node: Option<String>,
    /// Copy at most this many MB per second.
    #[arg(long, value_name = "MB/S", value_parser = copy_progress::rate)]
    max_rate: Option<f64>,
    /// Hide the progress display.
    #[arg(long)]
    no_progress: bool,
    /// File with the key that encrypts the backup: 64 hexadecimal digits, as from
    /// `openssl rand -hex 32`. Without it the backup cannot be read.
    #[arg(long, value_name = "FILE", env = "HOLDFAST_BACKUP_KEY_FILE")]
    key_file: Option<PathBuf>,
    #[command(flatten)]
    why: Why,
}

/// Runs the command.
pub(super) async fn run(create: &Create, global: &Global) -> Result<(), Failure> {
    let key = create.key_file.as_deref().map(read_key).transpose()?;
    data_dir::keep_new_files_private();
    if create
        .name
        .as_ref()
        .is_some_and(|name| name.starts_with(SCHEDULED))
    {
        let why =
            format!("names that begin with {SCHEDULED} are for backups that the cluster makes and deletes");
        return Err(Failure::usage(why).hint("choose another name"));
    }
    let place = Place::create(&create.place).map_err(failed)?;
    let place = place.with_patience(patience());
    let client = global.client()?;
    let now = jiff::Timestamp::now();
    let name = create
        .name
        .clone()
        .unwrap_or_else(|| now.strftime("%Y%m%dT%H%M%SZ").to_string());
    // If no node responds, the command leaves nothing behind.
    let (mut export, mut source) = open(create, global, &client, now).await?;
    let reserved = place.reserve(&name).await.map_err(failed)?;
    let mut attempt = 1;
    let copied = loop {
        let writer = Writer::begin(&reserved, source, key.as_ref());
        let ended = copy(create, global, &mut export, writer).await;
        match ended {
            // Another node may be able to send everything.
            Err(failure)
                if failure.exit == Exit::Unavailable && failure.cause.is_some() && attempt < ATTEMPTS_MAX =>
            {
                note!("the backup was interrupted ({}); starting again", failure.message);
                attempt += 1;
                reserved.clear().await;
                match open(create, global, &client, now).await {
                    Ok(again) => (export, source) = again,
                    Err(failure) => break Err(failure),
                }
            }
            other => break other,
        }
    };
    if copied.is_err() {
        reserved.discard().await;
    }
    let manifest = copied?;
    report(create, global, &client, &manifest, export.header.log_time).await;
    if key.is_none() {
        warn_if_others_are_encrypted(&place).await;
    }
    output::result(global.output, &document(&place, &manifest), || {
        let shard = &manifest.shards[0];
        format!(
            "{} rows ({}) as of {}, from node {}, are in {}/{name}",
            thousands(shard.rows),
            bytes(manifest.bytes()),
            shard.log_time,
            manifest.node_id,
            place.shown()
        )
    })
    .map_err(|failure| failure.after(format_args!("the backup {name} is complete")))
}

/// Warns after a backup without a key, if the key may have been forgotten.
async fn warn_if_others_are_encrypted(place: &Place) {
    // The credentials may not allow reading.
    let backups = place.briefly().list().await.unwrap_or_default();
    let mut manifests = backups.iter().filter_map(|backup| backup.manifest.as_ref());
    if manifests.any(|manifest| manifest.encryption.is_some()) {
        note!(
            "warning: this backup is not encrypted, although others in {} are; it has all personal data and \
             password hashes, so delete it if you forgot --key-file",
            place.shown()
        );
    }
}

/// Tells the cluster about the backup, so that its age can be watched. A failure does not make the
/// backup useless.
async fn report(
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
        context: create.why.context(),
    };
    if let Err(error) = client.record_backup(request, &global.call()).await {
        note!(
            "the backup is complete, but the cluster does not know of it, so holdfast_backup_age_seconds is too high: {error}"
        );
    }
}

/// Opens a stream of a node's state. If a node cannot send it, the next one is tried.
async fn open(
    create: &Create,
    global: &Global,
    client: &Client,
    now: jiff::Timestamp,
) -> Result<(StateExport, Source), Failure> {
    let addresses = match &create.node {
        Some(node) => vec![nodes::address_of(client, global, node).await?],
        None => most_suitable_first(&nodes::all(client, global).await?),
    };
    let mut failed: Option<Failure> = None;
    for address in addresses {
        let node = client.node(&address)?;
        let request = v1::ExportStateRequest {
            consistency: None,
            context: create.why.context(),
        };
        let error = match node.export_state(request, &global.call()).await {
            Ok(export) => {
                let source = source(&export.header, now)?;
                return Ok((export, source));
            }
            Err(error) => error,
        };
        let is_old = error.code == tonic::Code::Unimplemented;
        if !is_old && !error.is_retryable() {
            return Err(nodes::unanswered(error, &address));
        }
        // If several nodes fail, report the failure of one that may respond later: a retry can then
        // help.
        if failed.as_ref().is_none_or(|earlier| earlier.exit == Exit::Usage) {
            failed = Some(if is_old {
                Failure::usage(format!("the node at {address} runs a release without backups"))
            } else {
                nodes::unanswered(error, &address)
            });
        }
    }
    Err(failed.unwrap_or_else(|| {
        Failure::new(Exit::Unavailable, "no node responds and serves")
            .hint("check that the cluster is running and that --admin-endpoints is correct")
    }))
}

/// The addresses of the nodes that serve: the followers, then the leader. Of the followers, the
/// most up-to-date one comes first.
fn most_suitable_first(found: &[Found]) -> Vec<String> {
    let serving = found.iter().filter_map(|found| {
        let status = found.status.as_ref().ok()?;
        let serves = status.node.as_ref()?.serving() == v1::ServingState::Serving;
        let shard = status.shards.first()?;
        let leads = shard.role() == v1::ReplicaRole::Leader;
        serves.then_some((leads, Reverse(shard.applied_index), &found.address))
    });
    let mut serving: Vec<_> = serving.collect();
    serving.sort();
    serving.into_iter().map(|(.., address)| address.clone()).collect()
}

fn source(header: &v1::StateHeader, now: jiff::Timestamp) -> Result<Source, Failure> {
    let state_digest = <[u8; 16]>::try_from(&header.state_digest[..])
        .map_err(|_| Failure::new(Exit::Internal, "the node sent no digest of its state"))?;
    Ok(Source {
        create_time: now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
        cluster_id: header.cluster_id.clone(),
        node_id: header.node_id,
        release: header.version.clone(),
        shard: header.shard,
        log_index: header.log_index,
        log_term: header.log_term,
        log_time: header.log_time.map(time_text).unwrap_or_default(),
        feature_level: header.feature_level,
        state_digest,
    })
}

/// Copies the state into the backup.
async fn copy(
    create: &Create,
    global: &Global,
    export: &mut StateExport,
    mut writer: Writer<'_>,
) -> Result<Manifest, Failure> {
    let visible = is_visible(global.output, create.no_progress);
    let progress = CopyProgress::new(export.header.state_bytes, visible);
    let mut pace = create.max_rate.map(Pace::new);
    while let Some(chunk) = export.next_chunk().await? {
        let length = chunk.len();
        writer.add(chunk).await.map_err(failed)?;
        progress.copied(length as u64);
        if let Some(pace) = &mut pace {
            pace.copied(length).await;
        }
    }
    writer.finish().await.map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_up_to_date_follower_is_read_first() {
        use v1::ReplicaRole::{Follower, Leader};
        use v1::ServingState::{Draining, Serving};
        let node = |node_id, role: v1::ReplicaRole, applied_index, serving: v1::ServingState| {
            let status = v1::GetStatusResponse {
                node: Some(v1::NodeStatus {
                    node_id,
                    serving: serving.into(),
                    ..v1::NodeStatus::default()
                }),
                shards: vec![v1::ShardStatus {
                    role: role.into(),
                    applied_index,
                    ..v1::ShardStatus::default()
                }],
                ..v1::GetStatusResponse::default()
            };
            Found {
                address: format!("node-{node_id}"),
                node_id: Some(node_id),
                status: Ok(status),
            }
        };
        let found = [
            node(4, Follower, 85, Draining),
            node(1, Leader, 90, Serving),
            node(2, Follower, 70, Serving),
            node(3, Follower, 80, Serving),
        ];
        assert_eq!(most_suitable_first(&found), ["node-3", "node-2", "node-1"]);
        assert!(most_suitable_first(&found[..1]).is_empty());
    }
}
