//! The leader's part of an import: stores the position. [`super::items`] executes the items.
//!
//! A request ID contains the time of its creation, its *birth*. It is valid only for the request
//! window after that time, but an import may take longer. So the items are divided into *segments*,
//! and the request IDs of a segment's items have the same birth. The import's progress row holds
//! the segments, so a retried item gets the same request ID again. A new segment begins above the
//! highest index that may have been tried (`reserved_through_index`), so no item changes its
//! segment while its request record exists.
//!
//! There is one exception: an import that is slow or was interrupted, so that its segment has
//! become nearly as old as the request window. The items above its position get new request IDs,
//! because the old ones expire soon. Their account IDs do not depend on the birth. So no account is
//! created twice, but an item that was tried before may be rejected because its account exists.

use std::sync::Arc;

use crate::Calls;
use crate::call::Call;
use crate::router::ExecuteOnLeader;
use holdfast_machine::ExpectedRowState;
use holdfast_markers::reached;
use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::realms;
use holdfast_node_shard::write::change::{ReadFreshness, WriteDecision};
use holdfast_storage::schema::import::{self as row, ImportProgress, ImportSegment};
use holdfast_types::{Millis, RequestId};
use holdfast_wire::convert::import;
use holdfast_wire::internal::{self, ImportCheckpoint, ImportState};
use holdfast_wire::v1;

use crate::streams::Streams;

/// Maximum number of stored segments. The oldest are dropped first. Their request IDs expired long
/// ago, because segments begin at least half a request window apart.
const STORED_INDEX_SEGMENTS_MAX: usize = 64;

impl ExecuteOnLeader<Streams> for ImportCheckpoint {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        _permit: Option<Arc<Permit>>,
    ) -> Result<ImportState, Failure> {
        let options = import::options(v1::ImportOptions {
            parent: self.parent.clone(),
            import_id: self.import_id.clone(),
            mode: v1::ImportMode::Create.into(),
            ..v1::ImportOptions::default()
        })?;
        let mode = import::mode(self.mode());
        let change = calls
            .writer
            .change("the position of this import", ReadFreshness::Applied, |view| {
                let realm = &realms::by_name(&calls.shard, view, &options.realm)?.value;
                let found = row::read(&**view, realm, options.import_id, &call.caller);
                let found = found.map_err(|error| calls.shard.stop_on_unreadable_row(&error))?;
                let now = calls
                    .node
                    .clock
                    .now()
                    .max(calls.shard.group.state().stamp.millis());
                let window_ms = realm.config.request_window_ms;
                let before = found.as_ref().map(|found| &found.value);
                import::require_unchanged_mode(before.and_then(|before| before.mode), mode)?;
                import::require_unchanged_restore_flag(
                    before.and_then(|before| before.restore),
                    self.restore,
                )?;
                let progress = apply_checkpoint(before, options.import_id, &self, now, window_ms);
                if before.is_some_and(|before| is_same_progress(before, &progress)) {
                    return Ok(WriteDecision::keep(progress));
                }
                let expect = found.as_ref().map_or(ExpectedRowState::Absent, |found| {
                    ExpectedRowState::Stamp(found.stamp)
                });
                let mutation = row::mutation(realm, options.import_id, &call.caller, &progress, expect);
                Ok(WriteDecision::write(mutation, progress))
            });
        Ok(progress_to_message(&change.await?.value))
    }
}

/// The import's progress row after a checkpoint is applied to it.
fn apply_checkpoint(
    before: Option<&ImportProgress>,
    import: RequestId,
    checkpoint: &ImportCheckpoint,
    now: Millis,
    window_ms: u64,
) -> ImportProgress {
    let Some(before) = before else {
        // Import IDs contain a creation time. If it is recent, use it for the request IDs of the
        // first items too.
        let young = import.birth().plus(window_ms / 2) > now && import.birth() <= now;
        let birth = if young { import.birth() } else { now };
        return ImportProgress {
            resume_after_index: checkpoint.resume_after_index,
            reserved_through_index: checkpoint.reserve_through_index,
            segments: vec![ImportSegment { from_index: 1, birth }],
            update_time: now,
            mode: import::mode(checkpoint.mode()),
            restore: checkpoint.restore,
        };
    };
    let mut progress = ImportProgress {
        resume_after_index: before.resume_after_index.max(checkpoint.resume_after_index),
        reserved_through_index: before
            .reserved_through_index
            .max(checkpoint.reserve_through_index),
        segments: before.segments.clone(),
        update_time: now,
        mode: before.mode,
        restore: before.restore,
    };
    let age_ms =
        |segment: Option<&ImportSegment>| now.0.saturating_sub(segment.map_or(0, |segment| segment.birth.0));
    let in_use = progress
        .segments
        .iter()
        .rev()
        .find(|segment| segment.from_index <= progress.resume_after_index + 1);
    // Items in a segment (a range of indexes) share the timestamp in their request IDs. Replace a
    // segment once it is three quarters as old as the request window, even if its unfinished items
    // were already tried. Otherwise a slow import's remaining request IDs would expire.
    let from_index = if age_ms(in_use) >= window_ms / 4 * 3 {
        Some(progress.resume_after_index + 1)
    } else if age_ms(progress.segments.last()) >= window_ms / 2 {
        Some(before.reserved_through_index + 1)
    } else {
        None
    };
    if let Some(from_index) = from_index {
        reached!("import.new-segment");
        progress
            .segments
            .retain(|segment| segment.from_index < from_index);
        progress.segments.push(ImportSegment {
            from_index,
            birth: now,
        });
        let surplus = progress.segments.len().saturating_sub(STORED_INDEX_SEGMENTS_MAX);
        progress.segments.drain(..surplus);
    }
    progress
}

/// Whether two progress rows differ only in details that need not be stored.
fn is_same_progress(before: &ImportProgress, after: &ImportProgress) -> bool {
    (
        before.resume_after_index,
        before.reserved_through_index,
        &before.segments,
    ) == (
        after.resume_after_index,
        after.reserved_through_index,
        &after.segments,
    )
}

fn progress_to_message(progress: &ImportProgress) -> ImportState {
    ImportState {
        resume_after_index: progress.resume_after_index,
        reserved_through_index: progress.reserved_through_index,
        segments: progress
            .segments
            .iter()
            .map(|segment| internal::ImportSegment {
                from_index: segment.from_index,
                birth_ms: segment.birth.0,
            })
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: u64 = 1_000;

    fn checkpoint(resume_after_index: u64, reserve_through_index: u64) -> ImportCheckpoint {
        ImportCheckpoint {
            resume_after_index,
            reserve_through_index,
            ..ImportCheckpoint::default()
        }
    }

    fn segment_births(progress: &ImportProgress) -> Vec<(u64, u64)> {
        progress
            .segments
            .iter()
            .map(|segment| (segment.from_index, segment.birth.0))
            .collect()
    }

    #[test]
    fn no_item_changes_segment_while_its_record_exists() {
        let import = RequestId::from_parts(Millis(10_000), [0; 10]);
        // The import begins immediately, so its items' request IDs have the creation time of the
        // import's ID.
        let first = apply_checkpoint(None, import, &checkpoint(0, 100), Millis(10_100), WINDOW);
        assert_eq!(segment_births(&first), [(1, 10_000)]);
        // The stored position never decreases.
        let second = apply_checkpoint(Some(&first), import, &checkpoint(50, 20), Millis(10_200), WINDOW);
        assert_eq!(
            (second.resume_after_index, second.reserved_through_index),
            (50, 100)
        );
        assert_eq!(segment_births(&second), [(1, 10_000)]);
        // Half a window later a new segment begins above everything that may have been tried.
        let third = apply_checkpoint(
            Some(&second),
            import,
            &checkpoint(60, 200),
            Millis(10_600),
            WINDOW,
        );
        assert_eq!(segment_births(&third), [(1, 10_000), (101, 10_600)]);
        // The request records of earlier attempts have expired. So the new segment begins after
        // the position, and not after everything that may have been tried.
        let fourth = apply_checkpoint(Some(&third), import, &checkpoint(0, 300), Millis(99_000), WINDOW);
        assert_eq!(segment_births(&fourth), [(1, 10_000), (61, 99_000)]);
    }

    #[test]
    fn a_slow_import_never_uses_an_expired_birth() {
        let import = RequestId::from_parts(Millis(0), [0; 10]);
        let mut progress = apply_checkpoint(None, import, &checkpoint(0, 20_000), Millis(0), WINDOW);
        for item in 1..100_u64 {
            let now = Millis(item * WINDOW / 10);
            let segment = progress
                .segments
                .iter()
                .rev()
                .find(|segment| segment.from_index <= item);
            let age_ms = now.0 - segment.unwrap().birth.0;
            assert!(
                age_ms < WINDOW,
                "item {item} would be tried with an id of {age_ms} ms"
            );
            progress = apply_checkpoint(
                Some(&progress),
                import,
                &checkpoint(item, item + 20_000),
                now,
                WINDOW,
            );
        }
    }

    #[test]
    fn an_import_with_an_old_id_gets_a_new_birth() {
        let import = RequestId::from_parts(Millis(5), [0; 10]);
        let begun = apply_checkpoint(None, import, &checkpoint(0, 100), Millis(10_000), WINDOW);
        assert_eq!(segment_births(&begun), [(1, 10_000)]);
    }

    #[test]
    fn the_number_of_segments_is_limited() {
        let import = RequestId::from_parts(Millis(0), [0; 10]);
        let mut progress = apply_checkpoint(None, import, &checkpoint(0, 1), Millis(0), WINDOW);
        for round in 1..500_u64 {
            let moved = checkpoint(round * 10, round * 10 + 5);
            progress = apply_checkpoint(Some(&progress), import, &moved, Millis(round * 600), WINDOW);
        }
        assert_eq!(progress.segments.len(), STORED_INDEX_SEGMENTS_MAX);
        assert!(progress.segments.is_sorted_by(|a, b| a.from_index < b.from_index));
    }
}
