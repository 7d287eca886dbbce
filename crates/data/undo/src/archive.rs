//! A full backup of a running cluster, and its archived log up to the present.
//!
//! An archived entry may have had no effect, so each entry is replayed through the state machine.
//! The replay needs only the rows of the `Meta` column family, and is verified against the archived
//! digests.

use std::time::Duration;

use bytes::Bytes;
use holdfast_backup::{
    BackupError, ContiguousLogSuffix, KeyPrefix, Keys, Ledger, LogArchive, LogFile, Manifest, Place, Reader,
    Rows, search,
};
use holdfast_client::v1;
use holdfast_consensus::{PointInTime, ReplayError, archived_command};
use holdfast_keys::RootKeys;
use holdfast_machine::{ApplyError, SequencedRow, State, Tables, apply, layout};
use holdfast_storage::engine::{Row, View};
use holdfast_storage::schema::ledger;
use holdfast_types::{ConsistencyToken, Corrections, Family, Millis, RealmNumber, ShardId};
use tokio::time::{Instant, sleep};

use crate::{Cluster, Error};

/// How often the end of the archived log is polled.
const LOG_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// From this feature level on, credentials, restrictions and imports have etags, and change events
/// name their import. It describes archived logs, so it stays when the floor rises.
const LEVEL_WITH_UNDO: u32 = 4;

/// The backup location, and the keys that decrypt its contents.
pub struct Backups {
    /// The location of the cluster's scheduled backups.
    pub place: Place,
    /// The keys that decrypt the backup files.
    pub keys: Keys,
    /// The root keys, which are needed to read credentials and items.
    pub root: Option<RootKeys>,
    /// How long to wait for the archived log to catch up with the cluster.
    pub wait: Duration,
}

pub(crate) struct Archive {
    pub(crate) backups: Backups,
    pub(crate) manifest: Manifest,
    pub(crate) realm: RealmNumber,
    /// The rows of the full backup's `Meta` column family, which has the realms and the keys.
    pub(crate) meta: Rows,
    pub(crate) files_read: u64,
    reader: Reader,
    log: Vec<LogFile>,
}

impl Archive {
    /// Opens the newest backup taken at or before `time`. Without a time, opens the oldest backup
    /// from which the archived log has no gap.
    pub(crate) async fn open(
        cluster: &Cluster,
        backups: Backups,
        time: Option<Millis>,
    ) -> Result<Self, Error> {
        let (id, present) = current_position(cluster).await?;
        let manifest = choose_backup(&backups, &id, time).await?;
        let mut archive = Archive {
            reader: Reader::new(&backups.place, &manifest, &backups.keys)?,
            log: await_archived_log(&backups, &manifest, present.index).await?,
            realm: present.realm,
            meta: Rows::default(),
            files_read: 0,
            backups,
            manifest,
        };
        let mut meta = Rows::default();
        let take = |_, (key, value): &Row| meta.set(key, Some(value));
        archive.scan_backup(&[(Family::Meta, [0; 4])], take).await?;
        Ok(Archive { meta, ..archive })
    }

    /// The corrections that were made to the cluster's clock since the full backup.
    pub(crate) async fn clock_corrections(&self) -> Result<Corrections, Error> {
        let archive = LogArchive::new(&self.backups.place, &self.manifest.cluster_id);
        let found = archive
            .read_clock_corrections(&self.log, &self.backups.keys)
            .await?;
        Ok(found.corrections)
    }

    /// Calls `take` for each row of the full backup whose column family and key prefix are in
    /// `heads`. `heads` must be sorted.
    pub(crate) async fn scan_backup(
        &mut self,
        heads: &[KeyPrefix],
        take: impl FnMut(Family, &Row),
    ) -> Result<(), Error> {
        let files = self.manifest.shard()?.files.len();
        self.files_read += search(&self.reader, files, heads, take).await?;
        Ok(())
    }

    /// Replays the archived log. For each entry, calls `visit` with its index, the rows that it
    /// writes and the `Meta` rows after it. Returns the final `Meta` rows and state.
    pub(crate) async fn replay(
        &self,
        mut visit: impl FnMut(u64, &[SequencedRow], &Rows) -> Result<(), Error>,
    ) -> Result<(Rows, State), Error> {
        let shard = self.manifest.shard()?;
        let stored = self
            .meta
            .get(Family::Meta, &layout::state_key(ShardId(shard.shard)))?;
        let state = stored.map_or(Ok(State::new(ShardId(shard.shard))), |bytes| {
            State::decode(&bytes)
        });
        let (mut state, mut index) = (state.map_err(Error::damaged)?, shard.log_index);
        let mut tables = WrittenRows {
            meta: self.meta.clone(),
            rows: Vec::new(),
        };
        let archive = LogArchive::new(&self.backups.place, &self.manifest.cluster_id);
        for file in &self.log {
            let content = archive.read(file.clone(), &self.backups.keys).await?;
            for entry in &content.entries {
                let (position, command) = archived_command(entry).map_err(BackupError::from)?;
                // Log files may overlap, so skip entries that were already replayed.
                if position.index != index + 1 {
                    continue;
                }
                index += 1;
                let Some(command) = command else { continue };
                apply(
                    &mut state,
                    &mut tables,
                    index,
                    &without_test_build_checks(command),
                )
                .map_err(|error| match error {
                    ApplyError::Tables(error) => error,
                    other => Error::damaged(other),
                })?;
                visit(index, &tables.rows, &tables.meta)?;
                tables.rows.clear();
                // Yield, so that open connections can answer keepalive pings.
                tokio::task::yield_now().await;
            }
            if index != file.last || content.state_digest.is_some_and(|digest| digest != state.digest) {
                return Err(BackupError::from(ReplayError::Differs { index }).into());
            }
        }
        Ok((tables.meta, state))
    }

    /// Fails if the archived log ends at a feature level that is too low for an undo, or if the
    /// erasure ledger is incomplete.
    pub(crate) async fn check_preconditions(&self, meta: &Rows, state: &State) -> Result<(), Error> {
        if state.feature_level < LEVEL_WITH_UNDO {
            return Err(Error::NotCovered(format!(
                "the archived log ends at feature level {}, which is too old for an undo; upgrade the servers first",
                state.feature_level
            )));
        }
        let kept = Ledger::new(&self.backups.place, &self.manifest.cluster_id);
        match kept
            .first_missing_entry_number(&ledger::stages(meta)?.value)
            .await?
        {
            None => Ok(()),
            Some(number) => Err(Error::NotCovered(format!(
                "the ledger of erasures lacks entry {number}; the leader writes lost entries again, so try later"
            ))),
        }
    }
}

/// Removes the consistency checks that test builds attach to a command, because the replay lacks
/// the rows that they compare.
fn without_test_build_checks(mut command: holdfast_machine::Command) -> holdfast_machine::Command {
    if let holdfast_machine::Body::Sequenced(sequenced) = &mut command.body {
        sequenced.evaluated.clear();
    }
    command
}

/// The cluster's ID, and a consistency token that covers every write acknowledged so far.
async fn current_position(cluster: &Cluster) -> Result<(String, ConsistencyToken), Error> {
    let request = v1::BatchGetAccountsRequest {
        parent: cluster.realm.clone(),
        names: vec![cluster.account_resource_name("any")],
        ..Default::default()
    };
    let read = cluster.client.batch_get_accounts(request, &cluster.call).await?;
    let token = ConsistencyToken::decode(&read.consistency_token).map_err(Error::damaged)?;
    let id = cluster.client.get_status(&cluster.call).await?.cluster_id;
    match uuid::Uuid::parse_str(&id) {
        Ok(parsed) if parsed.as_bytes().starts_with(&token.cluster) => Ok((id, token)),
        _ => Err(Error::Invalid(
            "the client and admin addresses belong to different clusters".into(),
        )),
    }
}

async fn choose_backup(backups: &Backups, cluster: &str, time: Option<Millis>) -> Result<Manifest, Error> {
    let place = &backups.place;
    let listed = place
        .list()
        .await?
        .into_iter()
        .filter_map(|backup| backup.manifest);
    let (own, others): (Vec<_>, Vec<_>) = listed.partition(|one| one.cluster_id == cluster);
    let Some(oldest) = own.first() else {
        let other = others
            .first()
            .map(|one| format!(", but one of another cluster, {}", one.cluster_id));
        let (place, other) = (place.shown(), other.unwrap_or_default());
        return Err(Error::NotCovered(format!(
            "{place} has no complete backup of cluster {cluster}{other}"
        )));
    };
    let Some(time) = time else {
        // A manual backup may outlive the log files that follow it, so choose the oldest backup
        // whose log has no gap.
        let log = LogArchive::new(place, cluster).files().await?;
        let is_continued = |one: &&Manifest| {
            one.shard()
                .is_ok_and(|shard| ContiguousLogSuffix::after(shard.log_index, &log).gap.is_none())
        };
        return Ok(own.iter().find(is_continued).unwrap_or(oldest).clone());
    };
    let mut why = format!(
        "that time is before the oldest backup of this cluster, which has the state of {}",
        oldest.shard()?.log_time
    );
    if !others.is_empty() {
        why += "; the other backups in this location are of other clusters, and changes before a restore can only be \
                reverted by another restore";
    }
    let mut moment = PointInTime::Time(time);
    if !own.iter().any(|one| one.is_at_or_before(moment)) {
        // A backup taken while the clock was wrong has a wrong timestamp. So convert `time` to a
        // log index, and choose the backup by that.
        moment = match LogArchive::new(place, cluster)
            .resolve_point_in_time(time, &backups.keys)
            .await
        {
            Err(BackupError::LogEnds { index, .. }) => PointInTime::Index(index),
            found => found?,
        };
    }
    own.into_iter()
        .rfind(|one| one.is_at_or_before(moment))
        .ok_or(Error::NotCovered(why))
}

/// Waits until the archived log reaches `index`, and returns the log files that follow the backup.
async fn await_archived_log(
    backups: &Backups,
    manifest: &Manifest,
    index: u64,
) -> Result<Vec<LogFile>, Error> {
    let archive = LogArchive::new(&backups.place, &manifest.cluster_id);
    let (start, began) = (manifest.shard()?.log_index, Instant::now());
    let mut files = archive.files().await?;
    loop {
        let log = ContiguousLogSuffix::after(start, &files);
        let end = log.files.last().map_or(start, |file| file.last);
        if end >= index {
            return Ok(log.files);
        }
        if let Some((first, last)) = log.gap {
            let why = format!("the archived log has a gap: it lacks the entries {first} to {last}");
            return Err(Error::NotCovered(why));
        }
        if began.elapsed() > backups.wait {
            return Err(Error::Behind(format!(
                "the archived log ends at entry {end}, but the cluster is at {index}"
            )));
        }
        sleep(LOG_POLL_INTERVAL).await;
        let more = match files.last() {
            Some(last) => archive.files_after(last).await?,
            None => archive.files().await?,
        };
        files.extend(more);
    }
}

/// Collects the rows that the state machine writes for one log entry.
struct WrittenRows {
    meta: Rows,
    rows: Vec<SequencedRow>,
}

impl WrittenRows {
    fn write(&mut self, family: Family, key: Bytes, value: Option<Bytes>) {
        if family == Family::Meta {
            self.meta.set(&key, value.as_deref());
        }
        self.rows.push((family, key, value));
    }
}

impl Tables for WrittenRows {
    type Error = Error;

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        match family {
            Family::Meta => Ok(self.meta.get(family, key)?),
            // Only entries of feature level 1 have guards on other rows.
            _ => Err(Error::NotCovered(
                "the archived log has entries in the oldest form, which only a restore can read".into(),
            )),
        }
    }

    fn put(&mut self, family: Family, key: Bytes, value: Bytes) {
        self.write(family, key, Some(value));
    }

    fn delete(&mut self, family: Family, key: Bytes) {
        self.write(family, key, None);
    }

    /// Ignored: range deletions only remove old request records and old events.
    fn delete_range(&mut self, _: Family, _: Bytes, _: Bytes) {}
}
