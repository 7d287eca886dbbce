//! What the caller of a load decides, and what it learns.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::v1;
use holdfast_consensus::NewCluster;
use holdfast_keys::RootKeys;
use holdfast_storage::engine::Engine;
use holdfast_types::Realm;
use tokio::runtime::Handle;

/// The cluster to make.
pub struct Order {
    /// Its first node's data directory.
    pub engine: Arc<dyn Engine>,
    /// A folder for temporary files on the same disk. The load creates and removes it.
    pub folder: PathBuf,
    /// Its ID and that node.
    pub cluster: NewCluster,
    /// `None`: the cluster seals no secrets.
    pub root: Option<RootKeys>,
    /// The new realm. A resumed load keeps the keys that it began with.
    pub realm: Realm,
    /// Actor and reason, for restrictions.
    pub context: Option<v1::RequestContext>,
    /// How much of the machine the load takes.
    pub limits: Limits,
    /// Gets the progress.
    pub observer: Arc<dyn Observer>,
    /// Runs the calls of the engine, the root key and a move's source.
    pub runtime: Handle,
}

/// The sizes in which a load works. They have no effect on its result.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The number of threads.
    pub threads: usize,
    /// The memory of one thread that sorts.
    pub sort_bytes: usize,
    /// How much of the input should fall into one range of slots.
    pub range_bytes: u64,
    /// The most lines that a thread takes at once.
    pub batch_lines: usize,
    /// The shortest time between two checkpoints.
    pub round: Duration,
}

impl Limits {
    /// More would have little memory each, and would write too many small tables.
    const SORTERS_MAX: usize = 8;

    pub(crate) fn sorters(&self) -> usize {
        self.threads.min(Self::SORTERS_MAX)
    }
}

impl Default for Limits {
    fn default() -> Self {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        Limits {
            threads,
            sort_bytes: (448 << 20) / threads.clamp(4, Self::SORTERS_MAX),
            range_bytes: 32 << 20,
            batch_lines: 256,
            round: Duration::from_secs(1),
        }
    }
}

/// The stages of a load, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the crate's description explains them")]
pub enum Stage {
    Surveying,
    Reading,
    Comparing,
    Sorting,
    Settling,
}

/// Gets the progress of a load, from any thread.
pub trait Observer: Send + Sync {
    /// A stage begins, with `done` of about `total` units behind it.
    fn begin(&self, stage: Stage, done: u64, total: Option<u64>);

    /// More units are done.
    fn advance(&self, units: u64);

    /// A message for the operator.
    fn say(&self, text: &str);
}
