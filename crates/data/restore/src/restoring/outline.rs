//! The meta family of a state: its realms, keys and stages. It is small, and a backup has it in its
//! last file, so it answers many questions before the copy.

use std::ops::Bound;

use bytes::Bytes;
use holdfast_backup::{BackupError, Keys, Reader, Rows, search};
use holdfast_consensus::LogPosition;
use holdfast_machine::{SequencedRow, State, layout};
use holdfast_storage::engine::{Direction, EngineError, Row, View};
use holdfast_types::{Family, Millis};

use super::log::{Log, Sink};
use super::{Asked, Origin, SHARD, local};

#[derive(Clone)]
pub(super) struct Outline {
    pub(super) meta: Rows,
    pub(super) state: State,
    /// The last log entry that the restored state has.
    pub(super) position: LogPosition,
    /// When a survivor's log ends. It may not have applied its last entries.
    pub(super) log_end: Option<Millis>,
}

impl Outline {
    pub(super) async fn of(origin: &Origin, keys: &Keys) -> Result<Self, BackupError> {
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
        Ok(Outline {
            meta,
            state: state.map_err(local)?,
            position,
            log_end,
        })
    }

    pub(super) fn time(&self) -> Millis {
        self.state.stamp.millis().max(self.log_end.unwrap_or_default())
    }
}

impl Asked<'_> {
    /// Reads the archived log from the backup up to the wanted moment.
    pub(super) async fn outline_of_moment(&self) -> Result<Outline, BackupError> {
        let mut outline = self.outline.clone();
        if let Origin::Backup(chosen) = &self.origin
            && let Some(until) = chosen.until
        {
            let mut log = Log::after(&self.kin, outline.state, outline.position);
            log.find().await?;
            Box::pin(log.read_into(&mut outline.meta, until)).await?;
            (outline.state, outline.position) = log.end();
        }
        Ok(outline)
    }
}

impl Sink for Rows {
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
