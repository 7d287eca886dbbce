//! The stores that can be measured.
//!
//! A store is one implementation of [`System`], and one entry in [`ALL`]. It says how its nodes are
//! set up and started. Its *driver* implements the load generator's [`holdfast_bench::Store`], and
//! does what an application would do with that store.

pub(crate) mod holdfast;
pub(crate) mod postgres;

mod etcd;
mod install;
mod mongodb;

use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use holdfast_local::LocalNode;
use serde::{Deserialize, Deserializer};

use crate::cluster::Site;
use crate::steps::job::{Done, Job};
use crate::task::Signals;

/// The shortest time for which Holdfast keeps the records of requests.
const REQUEST_WINDOW_MIN: Duration = Duration::from_secs(60);

/// The stores that scenarios can name.
static ALL: [&dyn System; 6] = [
    &holdfast::Holdfast::Measured,
    &etcd::Etcd,
    &postgres::Schema::Bare,
    &postgres::Schema::Equivalent,
    &mongodb::MongoDb::Majority,
    &mongodb::MongoDb::Linearizable,
];

/// A kind of store. A majority of its nodes syncs each write before it is acknowledged.
pub(crate) trait System: Debug + Sync {
    /// The name in scenarios and tables.
    fn name(&self) -> &'static str;

    /// Whether its nodes are Holdfast's, whichever program they run.
    fn is_holdfast(&self) -> bool {
        false
    }

    /// The program of its server, which answers `--version`. The error says how to install it.
    /// `holdfast` is the program that the command line names.
    fn program(&self, holdfast: &Path) -> Result<PathBuf>;

    /// Creates the files of a new node. The nodes with lower ids have been started.
    fn lay_out(&self, site: &Site, node: &LocalNode) -> Result<()>;

    /// The command that runs a node until it gets SIGTERM.
    fn server(&self, site: &Site, node: &LocalNode) -> Command;

    /// Makes a cluster of the founders, which have just been started, unless their files do that.
    fn introduce_nodes(&self, _site: &Site) -> Result<()> {
        Ok(())
    }

    /// Succeeds if the node serves requests and has caught up. This tries only once.
    fn check_node(&self, site: &Site, node: u64) -> Result<()>;

    /// The id of the leader. This tries only once.
    fn leader(&self, site: &Site) -> Result<u64>;

    /// Calls [`Job::run`] with the store's driver.
    fn drive(&self, site: &Site, job: Job<'_>) -> Result<Done>;

    /// Whether its driver stores all fields of realistic accounts.
    fn has_realistic_accounts(&self) -> bool {
        true
    }

    /// The leader's term, if the store tells it.
    fn term(&self, _site: &Site) -> Result<Option<u64>> {
        Ok(None)
    }

    /// Prepares an empty cluster for accounts.
    fn create_schema(&self, _site: &Site) -> Result<()> {
        Ok(())
    }

    /// Prepares a cluster for items, unless it is prepared.
    fn declare_items(&self, _site: &Site) -> Result<()> {
        bail!("its driver has no items")
    }

    /// Makes new sessions expire after this time, and request records too, or after
    /// [`REQUEST_WINDOW_MIN`]. It follows the first logins.
    fn shorten_lives(&self, _site: &Site, _lifetime: Duration) -> Result<()> {
        bail!("its driver has no sessions")
    }

    /// Deletes what expires until it is stopped, if the store does not do that by itself.
    fn expire(&self, _site: &Site, _signals: &Signals) -> Result<()> {
        Ok(())
    }

    /// The number of sessions that have a row, even if they have expired.
    fn stored_sessions(&self, _site: &Site) -> Result<u64> {
        bail!("its driver has no sessions")
    }

    /// Writes what is only in memory and in the log to the data files, if the store would otherwise
    /// do that much later.
    fn flush(&self, _site: &Site) -> Result<()> {
        Ok(())
    }

    /// How much of a node's directory is logs for recovery and replication, which do not grow with
    /// the data. `None` if that is not known.
    fn log_files_bytes(&self, _node: &LocalNode) -> Result<Option<u64>> {
        Ok(None)
    }

    /// Sets the size of a node's cache for its next start.
    fn resize_cache(&self, _node: &LocalNode, _mib: u64) -> Result<()> {
        bail!("its cache cannot be resized")
    }

    /// The signal that ends a node at once, if SIGKILL would leave some of its processes running.
    fn crash_signal(&self) -> Option<&'static str> {
        None
    }
}

/// The programs of Holdfast that the command line names.
pub(crate) struct Programs {
    pub(crate) measured: PathBuf,
    pub(crate) baseline: Option<PathBuf>,
}

impl Programs {
    /// The argument of this store's [`System::program`].
    pub(crate) fn of(&self, store: &dyn System) -> &Path {
        match &self.baseline {
            Some(baseline) if store.name() == holdfast::Holdfast::Baseline.name() => baseline,
            _ => &self.measured,
        }
    }
}

/// The store with this name.
pub(crate) fn named(name: &str) -> Result<&'static dyn System> {
    let found = ALL.into_iter().find(|store| store.name() == name);
    let names = ALL.map(System::name).join(", ");
    found.with_context(|| format!("there is no store `{name}`; the stores are {names}"))
}

impl PartialEq for dyn System {
    fn eq(&self, other: &Self) -> bool {
        self.name() == other.name()
    }
}

impl<'de> Deserialize<'de> for &'static dyn System {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        named(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}

/// The output of a command that must succeed.
pub(crate) fn output_of(command: &mut Command) -> Result<String> {
    let output = command
        .output()
        .with_context(|| format!("cannot run {command:?}"))?;
    let why = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "{command:?} ended with {}: {}",
        output.status,
        why.trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
