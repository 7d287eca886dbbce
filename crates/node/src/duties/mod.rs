//! What a node does by itself. `start::background` says how often, and the `runner` runs it.
//!
//! The leader creates the default realm (`founding`), makes changes that are `due`, deletes old
//! records (`expiry`, `retention`), removes and moves items (`tidying`), builds search indexes
//! (`indexing`), purges `realms`, and completes `upgrades`. These duties change data only through
//! the log, and only in the term in which this node leads. So a deposed node that still believes
//! that it leads does no harm.
//!
//! Every node looks for damaged rows (`scrubbing`), reads its `certificates` again, and takes part
//! in `backups`. The duties in `privacy` finish erasures and keep secrets sealed.

pub(crate) mod backups;
pub(crate) mod certificates;
pub(crate) mod due;
pub(crate) mod expiry;
pub(crate) mod founding;
pub(crate) mod indexing;
pub(crate) mod privacy;
pub(crate) mod realms;
pub(crate) mod retention;
pub(crate) mod runner;
pub(crate) mod scrubbing;
pub(crate) mod tidying;
pub(crate) mod upgrades;

use std::time::Duration;

use holdfast_accounts::Versioned;
use holdfast_machine::Body;
use holdfast_markers::reached;
use holdfast_storage::schema;
use holdfast_types::{AccountId, Realm};

use crate::base::deadline::Deadline;
use crate::base::failure::Failure;
use crate::shard::Shard;
use crate::write::{Writer, proposal};

/// How long one proposal of a duty may take.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(30);
/// The log clock advances at least this often.
pub(crate) const TICK: Duration = Duration::from_secs(1);
/// While changes wait, the log clock may be behind by this much before it gets an entry of its own.
const TICK_WHILE_BUSY: Duration = Duration::from_secs(10);

/// Advances the log clock if no write has done so. The log clock is the time that the log has
/// reached. It decides when records expire and when accounts are purged.
///
/// A tick makes the entry fail that the sequencer is building. On a starved machine, where that
/// takes seconds, ticks would keep all large entries from taking effect. So they give way.
pub(crate) async fn tick(writer: &Writer) -> Result<(), Failure> {
    let shard = &writer.shard;
    let is_busy = shard.uses_sequencer() && writer.waiting() > 0;
    let behind = shard
        .node
        .clock
        .now()
        .0
        .saturating_sub(shard.group.state().stamp.millis().0);
    if Duration::from_millis(behind) >= if is_busy { TICK_WHILE_BUSY } else { TICK } {
        propose(shard, Body::Tick).await?;
    }
    Ok(())
}

/// Proposes a log entry of its own.
async fn propose(shard: &Shard, body: Body) -> Result<(), Failure> {
    let (term, deadline) = (proposal::leading(shard)?, Deadline::after(PROPOSAL_TIMEOUT));
    let proposed = proposal::propose_entry(shard, body, term, deadline).await;
    proposed.map(drop).map_err(|error| {
        reached!("background.proposal-failed");
        Failure::no_leader(error)
    })
}

/// All realms.
fn all_realms(shard: &Shard) -> Result<Vec<Versioned<Realm>>, Failure> {
    shard.look(|view| schema::realm::all(view).collect())
}

/// The part of a realm's accounts that comes before this one. Their slots are evenly distributed.
fn ratio_before(realm: &Realm, account: &AccountId) -> f64 {
    f64::from(schema::account::slot(realm, account).0) / 65_536.0
}
