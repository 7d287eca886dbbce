//! `holdfast backup list`

use std::collections::{BTreeMap, BTreeSet, btree_map};

use clap::Args;
use holdfast_backup::{
    Backup, ContiguousLogSuffix, Generations, Keys, LogArchive, LogFile, Manifest, Place, Role, Summary,
    time_text,
};
use serde_json::{Value, json};

use super::{backup_failure, retry_policy};
use crate::terminal::args::Global;
use crate::terminal::exit::Failure;
use crate::terminal::output::{self, Format, format_bytes, format_table};
use crate::terminal::progress::thousands;

/// List the backups in a folder or a bucket, the newest last.
///
/// With the archived log, each backup can be restored to any point in time up to LOG UNTIL. KEY is
/// the fingerprint of the backup's encryption key. ROOT KEY is the root key that its secrets need.
/// A later point in time may need a later root key, which `holdfast backup verify` names.
///
/// After a restore, a second table shows which cluster has replaced which, and which is a copy.
#[derive(Debug, Args)]
pub(crate) struct List {
    /// Backup location: DIR, or BUCKET/PREFIX after s3://, gs:// or az://.
    #[arg(value_name = "PLACE")]
    place: String,
}

/// A backup, and the archived log that follows it.
struct BackupEntry {
    backup: Backup,
    log: Option<ContiguousLogSuffix>,
}

impl BackupEntry {
    /// The last file of the log that continues the backup without a gap.
    fn last_log_file(&self) -> Option<&LogFile> {
        self.log.as_ref()?.files.last()
    }

    fn is_incomplete(&self) -> bool {
        self.backup.manifest.is_none() && self.backup.problem.is_none()
    }

    fn table_row(&self) -> Vec<String> {
        let name = self.backup.name.clone();
        let Some(manifest) = &self.backup.manifest else {
            let state = if self.is_incomplete() {
                "not complete"
            } else {
                "not readable"
            };
            return vec![name, state.into()];
        };
        let shard = manifest.shards.first();
        vec![
            name,
            shard.map_or_else(String::new, |shard| shard.log_time.clone()),
            self.last_log_file()
                .map_or_else(String::new, |last| time_text(last.time)),
            shard.map_or_else(String::new, |shard| shard.log_index.to_string()),
            thousands(manifest.shards.iter().map(|shard| shard.rows).sum()),
            format_bytes(manifest.bytes()),
            manifest.cluster_id.clone(),
            match &manifest.encryption {
                Some(encryption) => encryption.key_fingerprint.clone().unwrap_or("unknown".into()),
                None => "not encrypted".into(),
            },
            match shard.and_then(|shard| shard.root_key.as_deref()) {
                Some("") => "not sealed".into(),
                name => name.unwrap_or("unknown").into(),
            },
        ]
    }

    fn to_json(&self) -> Value {
        let manifest = self.backup.manifest.as_ref();
        let until = |last: &LogFile| json!({ "log_index": last.last, "log_time": time_text(last.time) });
        let gap = self.log.as_ref().and_then(|log| log.gap);
        json!({
            "name": self.backup.name,
            "complete": manifest.is_some(),
            "encrypted": manifest.map(|manifest| manifest.encryption.is_some()),
            "problem": self.backup.problem,
            "bytes": manifest.map(Manifest::bytes),
            "log_until": self.last_log_file().map(until),
            "log_gap": gap.map(|(first, last)| json!({ "first": first, "last": last })),
            "backup": manifest,
        })
    }
}

/// Runs the command.
pub(super) async fn run(list: &List, global: &Global) -> Result<(), Failure> {
    let place = Place::open(&list.place).map_err(backup_failure)?;
    let place = place.with_retries(retry_policy().with_fail_fast_timeout());
    let backups = place.list().await.map_err(backup_failure)?;
    let entries = with_archived_logs(&place, backups).await?;
    let generations = Generations::read(vec![place.clone()], Keys::default(), None)
        .await
        .map_err(backup_failure)?;
    let clusters = generations.summaries(&place).await.map_err(backup_failure)?;
    if global.output == Format::Json {
        let documents: Vec<Value> = entries.iter().map(BackupEntry::to_json).collect();
        let document = json!({ "place": place.shown(), "keeps_versions": place.keeps_versions(), "backups": documents, "clusters": Vec::from_iter(clusters.iter().map(cluster_json)) });
        return output::print_line(&document.to_string());
    }
    if entries.is_empty() {
        output::print_line(&format!("{} has no backups", place.shown()))?;
        return print_clusters(&clusters);
    }
    output::print_line(&format_table(
        &[
            "NAME",
            "STATE AS OF",
            "LOG UNTIL",
            "LOG INDEX",
            "ROWS",
            "SIZE",
            "CLUSTER",
            "KEY",
            "ROOT KEY",
        ],
        entries.iter().map(BackupEntry::table_row).collect(),
    ))?;
    print_clusters(&clusters)?;
    for problem in entries.iter().filter_map(|entry| entry.backup.problem.as_ref()) {
        note!("{problem}");
    }
    // Report each gap in the archived log once, although it may follow several backups.
    let gaps = entries.iter().filter_map(|entry| entry.log.as_ref()?.gap);
    for (first, last) in gaps.collect::<BTreeSet<_>>() {
        note!(
            "the archived log lacks the entries {first} to {last}, so the points in time among them cannot be restored"
        );
    }
    if entries.iter().any(BackupEntry::is_incomplete) {
        note!(
            "a backup that is not complete is still being written, or was interrupted and can be continued or deleted"
        );
    }
    if place.keeps_versions() {
        note!(
            "the bucket keeps deleted backups as old versions, with the accounts that were purged since, unless a \
             lifecycle rule removes them; for gs:// and az:// this is assumed, unless GOOGLE_DELETES_ARE_FINAL or \
             AZURE_DELETES_ARE_FINAL is true"
        );
    }
    Ok(())
}

fn role_name(role: &Role) -> &'static str {
    match role {
        Role::Current => "current",
        Role::Claimed(_) => "being replaced",
        Role::Replaced(_) => "replaced",
        Role::Copy => "copy",
        Role::Unknown => "not said",
    }
}

/// The ID and the backup location of the restored cluster that has replaced this one, if any.
fn successor_id_and_location(role: &Role) -> (Option<&str>, Option<&str>) {
    match role {
        Role::Claimed(id) => (Some(id), None),
        Role::Replaced(new) => (Some(&new.cluster_id), new.place.as_deref()),
        _ => (None, None),
    }
}

fn cluster_json(one: &Summary) -> Value {
    let (replaced_by, its_place) = successor_id_and_location(&one.role);
    json!({
        "cluster_id": one.cluster_id,
        "generation": one.generation,
        "role": role_name(&one.role).replace(' ', "_"),
        "replaced_by": replaced_by,
        "replacement_place": its_place,
        "restored_from": one.from,
        "restored_state_time": one.from_time.map(time_text),
        "last_seen": one.last_seen.map(time_text),
    })
}

/// Prints a table of the clusters in this backup location, with the cluster that each was restored
/// from. Prints nothing for a single cluster that was never restored.
fn print_clusters(clusters: &[Summary]) -> Result<(), Failure> {
    if clusters.len() < 2
        && clusters
            .iter()
            .all(|one| one.role == Role::Current && one.from.is_none())
    {
        return Ok(());
    }
    let row = |one: &Summary| {
        let (new, place) = successor_id_and_location(&one.role);
        let parts =
            [(" by ", new), (" in ", place)].map(|(word, part)| part.map(|part| format!("{word}{part}")));
        let moment = one.from_time.map(|time| format!(" as of {}", time_text(time)));
        vec![
            one.cluster_id.clone(),
            one.generation.to_string(),
            one.last_seen.map(time_text).unwrap_or_default(),
            one.from.iter().cloned().chain(moment).collect(),
            parts
                .into_iter()
                .flatten()
                .fold(role_name(&one.role).to_owned(), |text, part| text + &part),
        ]
    };
    let head = ["CLUSTER", "GENERATION", "LAST SEEN", "RESTORED FROM", "ROLE"];
    output::print_line(&format!(
        "\n{}",
        format_table(&head, clusters.iter().map(row).collect())
    ))
}

/// Finds the archived log after each backup.
async fn with_archived_logs(place: &Place, backups: Vec<Backup>) -> Result<Vec<BackupEntry>, Failure> {
    let mut logs: BTreeMap<String, Vec<LogFile>> = BTreeMap::new();
    let mut entries = Vec::new();
    for backup in backups {
        let mut log = None;
        if let Some(manifest) = &backup.manifest
            && let Ok(shard) = manifest.shard()
        {
            let files = match logs.entry(manifest.cluster_id.clone()) {
                btree_map::Entry::Occupied(known) => known.into_mut(),
                btree_map::Entry::Vacant(new) => {
                    let archive = LogArchive::new(place, &manifest.cluster_id);
                    new.insert(archive.files().await.map_err(backup_failure)?)
                }
            };
            log = Some(ContiguousLogSuffix::after(shard.log_index, files));
        }
        entries.push(BackupEntry { backup, log });
    }
    Ok(entries)
}
