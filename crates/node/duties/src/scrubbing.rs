//! Reads all stored rows periodically, to find damage while other nodes still have the data.
//!
//! Rows that no request reads could otherwise be damaged for years, and on several nodes. The reads
//! are spread evenly over `automation.scrub_interval_s`, so they cost little. A damaged row stops
//! the node, as in any other read.

use std::ops::Bound::Unbounded;
use std::time::Duration;

use bytes::Bytes;
use holdfast_markers::reached;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::metric_definitions::SCRUBBED_BYTES_TOTAL;
use holdfast_storage::engine::{Direction, EngineError, View};
use holdfast_types::Family;
use holdfast_wire::status::Reason;

use super::runner::Task;

/// How many bytes of rows one scrub step reads.
const STEP_BYTES: u64 = 1 << 20;
/// The assumed upper bound on the ratio of uncompressed row size to size on disk.
const COMPRESSION_RATIO: u64 = 2;
/// The shortest pause between two steps. It limits the rate to 50 MiB per second.
const PAUSE_MIN: Duration = Duration::from_millis(20);

/// Reads all rows once, from a random position around to the same position.
pub async fn scrub(task: &Task) -> Result<(), Failure> {
    let shard = &task.shard;
    let interval = Duration::from_secs(shard.node.config.automation.scrub_interval_s);
    if interval.is_zero() {
        return Ok(());
    }
    // The engine has reported the failure, and the node stops.
    let failed = |error: EngineError| Failure::new(Reason::NodeNotServing, error.to_string());
    // All scrubs in one process begin at the same position, so that each row is read once per
    // interval.
    let [random @ .., _, _, _] = shard
        .node
        .started_wall
        .0
        .wrapping_mul(0x9e37_79b9_7f4a_7c15)
        .to_be_bytes();
    let first = ScrubPosition::random(&*shard.engine.view(), random).map_err(failed)?;
    let (mut position, mut families) = (first.clone(), 0);
    while (families, &position.key) < (Family::ALL.len(), &first.key) {
        let row_bytes = shard.engine.usage().map_err(failed)?.disk_bytes * COMPRESSION_RATIO;
        task.pause(step_pause(interval, row_bytes)).await;
        let _step_permit = task.acquire_step_permit().await;
        let checked = shard
            .engine
            .check_rows(position.family(), position.key.clone(), STEP_BYTES)
            .await
            .map_err(failed)?;
        reached!("scrubbing.rows-read");
        metrics::counter!(SCRUBBED_BYTES_TOTAL).increment(checked.bytes);
        task.count_step(None);
        families += usize::from(checked.next.is_none());
        position.advance(checked.next);
    }
    Ok(())
}

/// The pause between two scrub steps, chosen so that reading all rows takes `interval`. Each column
/// family needs at least one step.
fn step_pause(interval: Duration, row_bytes: u64) -> Duration {
    let steps = row_bytes / STEP_BYTES + Family::ALL.len() as u64;
    (interval / u32::try_from(steps).unwrap_or(u32::MAX)).max(PAUSE_MIN)
}

/// The column family and the key at which the next scrub step begins.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ScrubPosition {
    /// The position of the family in [`Family::ALL`].
    family: usize,
    key: Bytes,
}

impl ScrubPosition {
    /// A random position. A node that restarts often would otherwise never get beyond the first
    /// rows.
    fn random(view: &dyn View, [family, share @ ..]: [u8; 5]) -> Result<Self, EngineError> {
        let family = usize::from(family) % Family::ALL.len();
        let outermost = |direction| {
            let row = view
                .scan(Family::ALL[family], Unbounded, Unbounded, direction)
                .next();
            Ok::<_, EngineError>(row.transpose()?.unwrap_or_default().0)
        };
        let (first, last) = (outermost(Direction::Forward)?, outermost(Direction::Backward)?);
        let key = key_between(&first, &last, u32::from_be_bytes(share));
        Ok(ScrubPosition { family, key })
    }

    fn family(&self) -> Family {
        Family::ALL[self.family]
    }

    /// Moves the position to the key `next`, or else to the next column family.
    fn advance(&mut self, next: Option<Bytes>) {
        match next {
            Some(key) => self.key = key,
            None => {
                self.family = (self.family + 1) % Family::ALL.len();
                self.key = Bytes::new();
            }
        }
    }
}

/// The key at this fraction of the way from `first` to `last`. The keys of a column family share a
/// prefix, so a fully random key would sort before or after all of them.
fn key_between(first: &[u8], last: &[u8], share: u32) -> Bytes {
    let same = first.iter().zip(last).take_while(|(a, b)| a == b).count();
    let number = |key: &[u8]| {
        let bytes = std::array::from_fn(|at| key.get(same + at).copied().unwrap_or(0));
        u64::from(u32::from_be_bytes(bytes))
    };
    let (from, to) = (number(first), number(last));
    let at = from + ((to.saturating_sub(from) * u64::from(share)) >> 32);
    [&first[..same], &at.to_be_bytes()[4..]].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_steps_together_take_one_interval() {
        let week = Duration::from_secs(7 * 86_400);
        let families = Family::ALL.len() as u32;
        assert_eq!(step_pause(week, 0), week / families);
        let steps = 100 * 1_024;
        let pause_of_100_gib = step_pause(week, 100 << 30);
        assert_eq!(pause_of_100_gib, week / (steps + families));
        assert!(pause_of_100_gib > Duration::from_secs(5));
        assert_eq!(step_pause(Duration::from_secs(1), 1 << 40), PAUSE_MIN);
    }

    #[test]
    fn a_node_begins_anywhere_among_the_accounts() {
        let (first, last) = (b"\0\0\x00\x01ann", b"\0\0\xff\xffzoe");
        for (share, slot) in [(0, 0), (u32::MAX / 4, 0x40), (u32::MAX, 0xff)] {
            assert_eq!(key_between(first, last, share)[..3], [0, 0, slot]);
        }
        assert_eq!(key_between(b"", b"", 7)[..], [0; 4]);
    }

    #[test]
    fn after_the_last_family_comes_the_first() {
        let mut position = ScrubPosition {
            family: Family::ALL.len() - 1,
            key: Bytes::from_static(b"k"),
        };
        position.advance(Some(Bytes::from_static(b"l")));
        assert_eq!(
            (position.family, &position.key[..]),
            (Family::ALL.len() - 1, &b"l"[..])
        );
        position.advance(None);
        assert_eq!((position.family, &position.key[..]), (0, &b""[..]));
    }
}
