//! What a node does by itself. `start::background` says how often.
//!
//! The leader creates the default realm (`founding`), makes changes that are `due`, deletes old
//! records (`expiry`, `retention`), removes and moves items (`tidying`), builds search indexes
//! (`indexing`), and counts and purges `realms`. These duties change data only through the log, and
//! only in the term in which this node leads. So a deposed node that still believes that it leads
//! does no harm.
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
pub(crate) mod scrubbing;
pub(crate) mod tidying;

use std::time::Duration;

use holdfast_machine::Body;
use holdfast_markers::reached;

use crate::base::deadline::Deadline;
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
pub(crate) async fn tick(writer: &Writer) {
    let shard = &writer.shard;
    let is_busy = shard.uses_sequencer() && writer.waiting() > 0;
    let behind = shard
        .node
        .clock
        .now()
        .0
        .saturating_sub(shard.group.state().stamp.millis().0);
    if Duration::from_millis(behind) >= if is_busy { TICK_WHILE_BUSY } else { TICK } {
        propose(shard, Body::Tick).await;
    }
}

/// Proposes a log entry. If that fails, the duty tries again in its next round.
async fn propose(shard: &Shard, body: Body) {
    let Ok(term) = proposal::leading(shard) else {
        return;
    };
    if let Err(error) = proposal::propose_entry(shard, body, term, Deadline::after(PROPOSAL_TIMEOUT)).await {
        reached!("background.proposal-failed");
        tracing::debug!(%error, "a background proposal failed");
    }
}
