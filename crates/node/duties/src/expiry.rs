//! Deletes the records of requests whose IDs are older than the request window.

use std::ops::Bound;
use std::time::Duration;

use holdfast_machine::{Body, layout};
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::Shard;
use holdfast_storage::engine::{Direction, EngineError, View};
use holdfast_types::{Bucket, Family, Millis};

use super::runner::Task;
use super::{all_realms, propose};

/// The pause between two steps that delete expired request records. All buckets are visited once in
/// `EXPIRE_INTERVAL * STEPS_PER_EXPIRY_SCAN`.
pub(crate) const EXPIRE_INTERVAL: Duration = Duration::from_secs(4);

/// A scan for expired request records covers all buckets in this many steps.
const STEPS_PER_EXPIRY_SCAN: u16 = 16;

/// Deletes the expired records that deduplicate retried requests, a range of buckets at a time.
pub(crate) async fn delete_expired_records(task: &Task) -> Result<(), Failure> {
    let width = Bucket::COUNT / STEPS_PER_EXPIRY_SCAN;
    let step = (task.rounds() % u64::from(STEPS_PER_EXPIRY_SCAN)) as u16;
    let (first, last) = (Bucket(step * width), Bucket(step * width + width - 1));
    if let Some(before) = request_expiry_cutoff(&task.shard)?
        && task
            .read(move |input| has_request_record_before(&*input.view, before, first, last))
            .await?
    {
        let expiry = propose(&task.shard, Body::ExpireRequests { before, first, last });
        task.writer.with_sequencer_paused(expiry).await?;
        task.count_step(None);
    }
    Ok(())
}

/// Whether these buckets have a deduplication record for a request ID created before `before`. If
/// not, the leader proposes no deletion, because a deletion also makes replicas refuse all request
/// IDs of that age.
fn has_request_record_before(
    view: &dyn View,
    before: Millis,
    first: Bucket,
    last: Bucket,
) -> Result<bool, EngineError> {
    for bucket in (first.0..=last.0).map(Bucket) {
        let from = layout::first_request_key_since(bucket, Millis(0));
        let to = layout::first_request_key_since(bucket, before);
        let (from, to) = (Bound::Included(&from[..]), Bound::Excluded(&to[..]));
        let oldest = view.scan(Family::Request, from, to, Direction::Forward).next();
        if oldest.transpose()?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The creation time before which request IDs are too old to be retried in any realm, so that their
/// deduplication records can be deleted. It includes a margin, so that a retry at the very end of
/// the request window still finds its record. `None` if there is no realm yet, or the log clock has
/// not passed the first request window.
fn request_expiry_cutoff(shard: &Shard) -> Result<Option<Millis>, Failure> {
    let windows = all_realms(shard)?
        .into_iter()
        .map(|realm| realm.value.config.request_window_ms);
    let safe_time = shard.safe_time(&*shard.group.view())?;
    let horizon = windows
        .max()
        .map(|window_ms| safe_time.minus(window_ms + window_ms / 10));
    Ok(horizon.filter(|horizon| *horizon > Millis(0)))
}

#[cfg(test)]
mod tests {
    use holdfast_storage::engine::{Batch, Engine};
    use holdfast_storage_testing::faulty::FaultyDisk;

    use super::*;

    #[test]
    fn expiry_finds_old_requests_only_in_its_buckets() {
        let engine = FaultyDisk::new(1).open().unwrap();
        let (first, last) = (Bucket(16), Bucket(31));
        let any = |before| has_request_record_before(&*engine.view(), Millis(before), first, last).unwrap();
        assert!(!any(1_000));
        let mut batch = Batch::default();
        for (bucket, birth) in [(15, 1), (32, 1), (20, 500)] {
            let key = layout::first_request_key_since(Bucket(bucket), Millis(birth));
            batch.put(Family::Request, key, vec![1]);
        }
        engine.write(batch).unwrap();
        assert!(!any(500), "the other buckets are not asked about");
        assert!(any(501));
    }
}
