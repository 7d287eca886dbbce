//! The parameters of a load, and its progress reports.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::v1;
use holdfast_consensus::NewCluster;
use holdfast_keys::RootKeys;
use holdfast_storage::engine::Engine;
use holdfast_types::Realm;
use tokio::runtime::Handle;

/// The parameters of a load, including the cluster to create.
pub struct LoadParams {
    /// The engine on the data directory of the cluster's first node.
    pub engine: Arc<dyn Engine>,
    /// A folder for temporary files on the same disk. The load creates and removes it.
    pub folder: PathBuf,
    /// The cluster's ID and its first node.
    pub cluster: NewCluster,
    /// The root keys. `None`: the cluster does not encrypt secrets.
    pub root: Option<RootKeys>,
    /// The new realm. A resumed load keeps the keys that it began with.
    pub realm: Realm,
    /// The actor and reason that are recorded with restrictions.
    pub context: Option<v1::RequestContext>,
    /// The resource limits of the load.
    pub limits: Limits,
    /// Receives progress reports.
    pub observer: Arc<dyn Observer>,
    /// Runs the async calls to the engine, to the key service, and to a migration's source
    /// database.
    pub runtime: Handle,
}

/// The resource limits and batch sizes of a load. They do not affect its result.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The number of threads.
    pub threads: usize,
    /// The memory of each sorting thread.
    pub sort_bytes: usize,
    /// The target number of input bytes per key range. Each range's rows are sorted separately.
    pub range_bytes: u64,
    /// The maximum number of lines that a thread takes at once.
    pub batch_lines: usize,
    /// The minimum interval between two checkpoints.
    pub round: Duration,
}

impl Limits {
    /// The maximum number of sorting threads. They share a memory budget, so more threads would
    /// write too many small tables.
    const SORT_THREADS_MAX: usize = 8;

    pub(crate) fn sort_threads(&self) -> usize {
        self.threads.min(Self::SORT_THREADS_MAX)
    }
}

impl Default for Limits {
    fn default() -> Self {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        Limits {
            threads,
            sort_bytes: (448 << 20) / threads.clamp(4, Self::SORT_THREADS_MAX),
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

/// Receives the progress of a load, from any thread.
pub trait Observer: Send + Sync {
    /// A stage begins. `done` of about `total` units are already complete.
    fn begin(&self, stage: Stage, done: u64, total: Option<u64>);

    /// Another `units` units are complete.
    fn advance(&self, units: u64);

    /// A message for the operator.
    fn say(&self, text: &str);
}
