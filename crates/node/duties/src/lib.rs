//! The background tasks of a node, called *duties* in metrics and in the status.
//! `background` schedules them, `runner` runs them, and `observe` reports on the whole node.
//!
//! The leader creates the default realm (`bootstrap`), advances the `log_clock`, executes scheduled
//! changes (`due`), deletes old records (`expiry`, `retention`), removes and moves items
//! (`item_cleanup`), builds search indexes (`indexing`), purges `realms`, and migrates old data
//! (`migrations`). These tasks change data only through the log, and only in the term in which this
//! node leads. So a deposed node that still believes that it leads does no harm.
//!
//! Every node looks for damaged rows (`scrubbing`), reloads its `certificates`, and takes part in
//! `backups`, also when it is `stopping`. The tasks in `privacy` complete erasures and keep secrets
//! encrypted.
#![forbid(unsafe_code)]

pub mod background;
pub mod backups;
pub mod bootstrap;
pub mod certificates;
pub mod due;
pub mod expiry;
pub mod fence;
pub mod indexing;
pub mod item_cleanup;
pub mod log_clock;
pub mod migrations;
pub mod observe;
pub mod privacy;
pub mod realms;
pub mod retention;
pub mod runner;
pub mod scrubbing;
pub mod stopping;

use std::time::Duration;

use holdfast_accounts::Versioned;
use holdfast_machine::Body;
use holdfast_markers::reached;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::Shard;
use holdfast_node_shard::write::proposal;
use holdfast_storage::schema;
use holdfast_types::{AccountId, Realm};

/// The timeout of a background task's proposal.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(30);
/// The log clock advances at least this often.
pub(crate) const LOG_CLOCK_TICK: Duration = Duration::from_secs(1);

/// Proposes `body` as a Raft log entry of its own, bypassing the sequencer that batches writes.
async fn propose(shard: &Shard, body: Body) -> Result<(), Failure> {
    let (term, deadline) = (proposal::leader_term(shard)?, Deadline::after(PROPOSAL_TIMEOUT));
    let proposed = proposal::propose_entry(shard, body, term, deadline).await;
    proposed.map(drop).map_err(|error| {
        reached!("background.proposal-failed");
        Failure::no_leader(error)
    })
}

/// Reads all realms from the applied state.
fn all_realms(shard: &Shard) -> Result<Vec<Versioned<Realm>>, Failure> {
    shard.read_applied(|view| schema::realm::all(view).collect())
}

/// The fraction of a realm's accounts that sort before this one, estimated from its hash slot.
fn fraction_of_accounts_before(realm: &Realm, account: &AccountId) -> f64 {
    f64::from(schema::account::slot(realm, account).0) / 65_536.0
}
