//! Uses a consumer's cursor to determine the log timestamp up to which it has received every purge.
//!
//! A cursor records a timestamp since which its stream has delivered every purge. If that is later
//! than the consumer's stored position, the erasure ledger shows whether the realm had a purge in
//! between. A merge and its undoing count as purges, because they remove a person's data from an
//! account.

use holdfast_markers::planted;
use holdfast_node_shard::SHARD;
use holdfast_node_shard::purged::LiveOrPurgedRealm;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::consumer::Consumer;
use holdfast_storage::schema::ledger;
use holdfast_storage::schema::{change::ChangeLog, clock};
use holdfast_types::{Erasure, Millis, SnapshotDelivery, Stamp, StreamPosition};
use holdfast_wire::convert::cursor::Cursor;

/// The most erasure ledger entries that one acknowledgement reads. The next acknowledgement
/// continues from there.
const LEDGER_SCAN_MAX: usize = 10_000;

/// How far a consumer has provably received all purges.
pub(super) struct ConfirmedPurgeProgress {
    /// The consumer has received every purge from its registration up to this log timestamp.
    pub(super) through: Stamp,
    /// The purge that the consumer missed, if any. Its position cannot advance past that purge.
    pub(super) missed: Option<MissedPurge>,
}

/// The purges that a consumer was not sent.
pub(super) enum MissedPurge {
    /// The consumer missed the purge with this timestamp.
    Purge(Stamp),
    /// A restore from backup may have lost accounts of this realm, and the consumer got no purge
    /// event for them.
    LostAccounts,
}

pub(super) fn confirmed_purge_progress(
    view: &dyn View,
    realm: &LiveOrPurgedRealm,
    consumer: &Consumer,
    cursor: &Cursor,
) -> Result<ConfirmedPurgeProgress, EngineError> {
    let through = match realm {
        LiveOrPurgedRealm::Present(_) => timestamp_at_position(view, &cursor.position)?,
        LiveOrPurgedRealm::Purged(purged)
            if cursor.position.is_of_purged_realm() && cursor.position.accounts.is_complete() =>
        {
            let is_inherited = purged.entry <= ledger::stages(view)?.value.inherited;
            if is_inherited && consumer.acknowledged_stamp < purged.stamp.0 {
                return Ok(ConfirmedPurgeProgress {
                    through: stamp_before(purged.stamp),
                    missed: Some(MissedPurge::LostAccounts),
                });
            }
            purged.stamp
        }
        // The change log has no event for the purge of a realm, so a cursor proves progress only up
        // to just before that purge.
        LiveOrPurgedRealm::Purged(purged) => {
            timestamp_at_position(view, &cursor.position)?.min(stamp_before(purged.stamp))
        }
    };
    // Start at the consumer's registration time, because an erasure receipt must not say that a
    // consumer has acknowledged an earlier purge.
    let registered = stamp_before(clock::corrections(view)?.stamp_at(Millis(consumer.create_time_ms + 1)));
    let known = registered.max(Stamp(consumer.acknowledged_stamp));
    let doubtful = cursor.purges_after.min(through);
    if doubtful > known && !planted!("any-cursor-acknowledges") {
        for (count, entry) in (1..).zip(ledger::entries_after_stamp(view, known)?) {
            let entry = entry?;
            if entry.stamp > doubtful {
                break;
            }
            let empties = matches!(
                entry.erasure,
                Erasure::Purged { .. } | Erasure::Merged { .. } | Erasure::MergeUndone(_)
            );
            let is_missed = entry.realm == cursor.realm && empties;
            if is_missed || count > LEDGER_SCAN_MAX {
                return Ok(ConfirmedPurgeProgress {
                    through: stamp_before(entry.stamp),
                    missed: is_missed.then_some(MissedPurge::Purge(entry.stamp)),
                });
            }
        }
    }
    Ok(ConfirmedPurgeProgress {
        through,
        missed: None,
    })
}

fn stamp_before(stamp: Stamp) -> Stamp {
    Stamp(stamp.0 - 1)
}

/// The timestamp up to which a stream at this position has read the change log, or 0 if unknown.
fn timestamp_at_position(view: &dyn View, position: &StreamPosition) -> Result<Stamp, EngineError> {
    let log = ChangeLog::open(view, SHARD, position.index)?;
    let has_begun = match position.accounts {
        SnapshotDelivery::Since(time) => time <= log.state.stamp.millis(),
        ref delivered => *delivered == SnapshotDelivery::All,
    };
    if !has_begun || position.index < log.state.change_floor {
        return Ok(Stamp(0));
    }
    if planted!("sent-counts-as-acknowledged") {
        return Ok(log.state.stamp);
    }
    log.stamp_before(position.index, position.sequence)
}
