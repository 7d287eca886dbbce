//! Starts and finishes a load, and stores the checkpoint from which it resumes after a crash.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_client::{new_request_id, v1};
use holdfast_consensus::BulkLoadTarget;
use holdfast_import::Summary;
use holdfast_machine::{FEATURE_LEVEL, State, Write};
use holdfast_storage::engine::Batch;
use holdfast_storage::schema::bootstrap;
use holdfast_types::Stamp;
use holdfast_wire::convert::{accounts, import};
use holdfast_wire::status::Problem;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::evaluator::{Evaluator, SHARD, now, shard_state_at};
use crate::initial_state::InitialState;
use crate::spill::{SpillFiles, SpillLayout};
use crate::{Error, LoadParams, Result, blocks};

/// The settings and inputs that must not change when a load resumes, keyed by their names in error
/// messages.
pub(crate) type ResumeParameters = BTreeMap<String, String>;

/// The durable progress of a load. Only the release that wrote it can resume from it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    facts: ResumeParameters,
    pub(crate) import_id: String,
    pub(crate) initial_state: InitialState,
    /// The encryption key of the temporary files. It is itself encrypted with the cluster's data
    /// key, if there is one.
    key: Vec<u8>,
    pub(crate) layout: SpillLayout,
    /// The durable length of each temporary file.
    pub(crate) lengths: Vec<u64>,
    pub(crate) read: InputPosition,
    /// Whether the input has been read to its end.
    pub(crate) is_read: bool,
    /// The number of rows that were written to staged tables from the temporary files whose sorting
    /// is complete.
    pub(crate) sorted_rows: u64,
    /// The load's summary as JSON. Set once all rows are stored.
    summary: Option<String>,
}

/// How far the input has been read.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct InputPosition {
    /// The index of the last line.
    pub(crate) index: u64,
    /// The progress: bytes of a file, or users of a database view.
    pub(crate) units: u64,
    /// Opaque data with which the reader of the file or view resumes at this position.
    pub(crate) bookmark: Option<Vec<u8>>,
}

/// A data directory that a load may fill.
pub(crate) struct LoadDirectory<'o> {
    params: &'o LoadParams,
    target: BulkLoadTarget,
    earlier: Option<Checkpoint>,
}

/// A load in progress.
pub(crate) struct Load<'o> {
    pub(crate) params: &'o LoadParams,
    target: BulkLoadTarget,
    pub(crate) checkpoint: Mutex<Checkpoint>,
    pub(crate) evaluator: Evaluator,
    pub(crate) spill: SpillFiles,
    pub(crate) layout: SpillLayout,
}

const CURRENT_RELEASE: &str = env!("CARGO_PKG_VERSION");
/// The associated data with which the key of the temporary files is encrypted.
const SPILL_KEY_ASSOCIATED_DATA: &[u8] = b"load";

impl<'o> LoadDirectory<'o> {
    pub(crate) fn open(params: &'o LoadParams) -> Result<Self> {
        let (target, noted) = BulkLoadTarget::open(params.engine.clone(), SHARD)?;
        let decode = |noted: Vec<u8>| match blocks::decode::<&str>(&noted)? {
            (CURRENT_RELEASE, rest) => Ok(blocks::decode::<Checkpoint>(rest)?.0),
            (other, _) => Err(Error::Changed(format!("the release (it was {other})"))),
        };
        // Ignore a checkpoint without progress. That load may have failed because of a wrong
        // option, so the operator must be able to change the options.
        let earlier = noted
            .map(decode)
            .transpose()?
            .filter(|earlier| earlier.read.bookmark.is_some());
        Ok(LoadDirectory {
            params,
            target,
            earlier,
        })
    }

    /// Begins the load, or resumes it. `options` has the mode of the import.
    pub(crate) fn begin(
        self,
        mut facts: ResumeParameters,
        options: v1::ImportOptions,
        input_bytes: Option<u64>,
    ) -> Result<Load<'o>> {
        let LoadDirectory {
            params,
            target,
            earlier,
        } = self;
        facts.extend([
            ("cluster.id".into(), params.cluster.cluster_id.to_string()),
            ("the realm's name".into(), params.realm.id.to_string()),
            ("a rule of the realm".into(), format!("{:?}", params.realm.config)),
            ("--actor or --reason".into(), format!("{:?}", params.context)),
        ]);
        let is_new = earlier.is_none();
        let mut checkpoint =
            earlier.map_or_else(|| Checkpoint::new(params, facts.clone(), input_bytes), Ok)?;
        if let Some((name, _)) = facts
            .into_iter()
            .find(|(name, fact)| checkpoint.facts.get(name) != Some(fact))
        {
            return Err(Error::Changed(name));
        }
        let (ring, key_id) = checkpoint.initial_state.unwrap_data_keys(params)?;
        let mut key = checkpoint.key.clone();
        match key_id {
            Some(id) if is_new => {
                checkpoint.key = ring
                    .seal(id, SPILL_KEY_ASSOCIATED_DATA, &key)
                    .expect("the data key is open")
            }
            Some(id) => {
                key = ring
                    .open(id, SPILL_KEY_ASSOCIATED_DATA, &key)
                    .map_err(Error::damaged)?
            }
            None => {}
        }
        let key = key[..].try_into().map_err(Error::damaged)?;
        let options = import::options(v1::ImportOptions {
            parent: accounts::realm_name(&params.realm.id),
            import_id: checkpoint.import_id.clone(),
            context: params.context.clone(),
            ..options
        });
        let options = options.map_err(|why| holdfast_formats::Error::invalid(Problem::from(why).message))?;
        if is_new {
            checkpoint.store(params, &target)?;
            remove_temporary_files(params)?;
        } else {
            params.observer.say("resuming the load");
        }
        Ok(Load {
            params,
            target,
            evaluator: Evaluator {
                options,
                state: shard_state_at(checkpoint.initial_state.stamp),
                ring: Arc::new(ring),
                key_id,
            },
            spill: SpillFiles::open(params.folder.clone(), key, &checkpoint.lengths)?,
            layout: checkpoint.layout,
            checkpoint: Mutex::new(checkpoint),
        })
    }
}

impl Checkpoint {
    fn new(params: &LoadParams, facts: ResumeParameters, input_bytes: Option<u64>) -> Result<Self> {
        let layout = SpillLayout::new(input_bytes, params.limits.range_bytes);
        Ok(Checkpoint {
            facts,
            import_id: new_request_id().to_string(),
            initial_state: InitialState::new(params, Stamp::earliest_in_first_era(now()))?,
            key: rand::random::<[u8; 32]>().to_vec(),
            layout,
            lengths: vec![0; layout.row_files().end],
            read: InputPosition::default(),
            is_read: false,
            sorted_rows: 0,
            summary: None,
        })
    }

    fn store(&self, params: &LoadParams, target: &BulkLoadTarget) -> Result<()> {
        Ok(params
            .runtime
            .block_on(target.note(blocks::encode(&(CURRENT_RELEASE, self))))?)
    }
}

impl Load<'_> {
    /// Changes the checkpoint durably.
    pub(crate) fn update_checkpoint(&self, change: impl FnOnce(&mut Checkpoint)) -> Result<()> {
        let mut checkpoint = self.checkpoint.lock();
        change(&mut checkpoint);
        checkpoint.store(self.params, &self.target)
    }

    pub(crate) fn write_rows(&self, stamp: Stamp, writes: &[Write]) -> Result<()> {
        let mut batch = Batch::default();
        for write in writes {
            let (family, key) = write.row();
            match write.value(stamp) {
                Some(value) => batch.put(family, key.clone(), value),
                None => batch.delete(family, key.clone()),
            }
        }
        self.params.engine.write(batch)?;
        Ok(())
    }

    /// Discards the progress, so that the next load starts from the beginning.
    pub(crate) fn discard_progress(&self) -> Result<()> {
        self.update_checkpoint(|checkpoint| checkpoint.read = InputPosition::default())?;
        remove_temporary_files(self.params)
    }

    /// Calls `store` to load all rows, unless an earlier run has completed that. Then bootstraps
    /// the cluster in the data directory.
    pub(crate) fn finish(&self, store: impl FnOnce() -> Result<Summary>) -> Result<Summary> {
        let earlier = self.checkpoint.lock().summary.clone();
        let summary = match earlier {
            Some(summary) => serde_json::from_str(&summary).map_err(Error::damaged)?,
            None => store()?,
        };
        self.update_checkpoint(|checkpoint| {
            checkpoint.summary = Some(serde_json::json!(summary).to_string());
            checkpoint.lengths.fill(0);
        })?;
        remove_temporary_files(self.params)?;
        let stamp = self
            .evaluator
            .stamp_for_line(self.checkpoint.lock().read.index)
            .next(now());
        // The stamp (row version) of the bootstrap row marks the time from which the change log is
        // complete.
        self.write_rows(stamp, &[bootstrap::write(FEATURE_LEVEL)])?;
        let state = State {
            digest: rand::random(),
            ..shard_state_at(stamp)
        };
        self.params
            .runtime
            .block_on(self.target.bootstrap(state, &self.params.cluster))?;
        Ok(summary)
    }
}

fn remove_temporary_files(params: &LoadParams) -> Result<()> {
    if params.folder.try_exists()? {
        std::fs::remove_dir_all(&params.folder)?;
        // Sync the parent directory. Otherwise the removed files could reappear after a power
        // failure, with personal data that no erasure would remove.
        if let Some(parent) = params.folder.parent() {
            std::fs::File::open(parent)?.sync_all()?;
        }
    }
    Ok(params.runtime.block_on(params.engine.staging().discard(0))?)
}
