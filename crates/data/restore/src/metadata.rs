//! The meta column family of a state: its realms, keys and erasure stages. It is small, and lies in
//! the last file of a backup, so many checks can use it before the copy.

use std::ops::Bound;

use bytes::Bytes;
use holdfast_backup::{BackupError, ClusterFamily, Keys, Reader, Rows, search};
use holdfast_consensus::LogPosition;
use holdfast_machine::{SequencedRow, State, layout};
use holdfast_storage::engine::{Direction, EngineError, Row, View};
use holdfast_types::{Family, Millis};

use crate::log_reader::{LogReader, RowSink};
use crate::options::Origin;
use crate::support::{SHARD, local_error};

#[derive(Clone)]
pub(crate) struct RestoredStateMetadata {
    pub(crate) meta: Rows,
    pub(crate) state: State,
    /// The last log entry that the restored state has.
    pub(crate) position: LogPosition,
    /// The time of a surviving node's last log entry, which it may not have applied yet.
    pub(crate) log_end: Option<Millis>,
}

impl RestoredStateMetadata {
    pub(crate) async fn read(origin: &Origin, keys: &Keys) -> Result<Self, BackupError> {
        let mut meta = Rows::default();
        let (position, log_end) = match origin {
            Origin::Backup(chosen) => {
                let (reader, shard) = (
                    Reader::new(&chosen.place, &chosen.manifest, keys)?,
                    chosen.manifest.shard()?,
                );
                let take = |_, (key, value): &Row| meta.set(key, Some(value));
                Box::pin(search(
                    &reader,
                    shard.files.len(),
                    &[(Family::Meta, [0; 4])],
                    take,
                ))
                .await?;
                (shard.position(), None)
            }
            Origin::Survivor { survivor, view, .. } => {
                for row in view.scan(
                    Family::Meta,
                    Bound::Unbounded,
                    Bound::Unbounded,
                    Direction::Forward,
                ) {
                    let (key, value) = row?;
                    meta.set(&key, Some(&value));
                }
                (survivor.last_log, Some(survivor.log_time))
            }
        };
        let stored = meta.get(Family::Meta, &layout::state_key(SHARD))?;
        let state = stored.map_or(Ok(State::new(SHARD)), |bytes| State::decode(&bytes));
        Ok(RestoredStateMetadata {
            meta,
            state: state.map_err(local_error)?,
            position,
            log_end,
        })
    }

    /// Replays the archived log on this metadata up to the wanted point in time. `self` is the
    /// metadata of the backup or of the surviving node.
    pub(crate) async fn replayed_to_target_time(
        &self,
        origin: &Origin,
        kin: &ClusterFamily,
    ) -> Result<Self, BackupError> {
        let mut metadata = self.clone();
        if let Origin::Backup(chosen) = origin
            && let Some(until) = chosen.until
        {
            let mut log = LogReader::after(kin, metadata.state, metadata.position);
            log.list_unread_files().await?;
            Box::pin(log.read_into(&mut metadata.meta, until)).await?;
            (metadata.state, metadata.position) = log.into_final_state();
        }
        Ok(metadata)
    }

    pub(crate) fn time(&self) -> Millis {
        self.state.stamp.millis().max(self.log_end.unwrap_or_default())
    }
}

impl RowSink for Rows {
    fn meta(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.get(Family::Meta, key)
    }

    async fn add(&mut self, _: u64, rows: Vec<SequencedRow>) -> Result<(), BackupError> {
        for (_, key, value) in rows.iter().filter(|(family, ..)| *family == Family::Meta) {
            self.set(key, value.as_deref());
        }
        Ok(())
    }
}
