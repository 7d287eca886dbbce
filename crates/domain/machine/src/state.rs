//! A shard's own state, apart from its rows.

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_types::{Feature, Millis, ShardEpoch, ShardId, Stamp};

use crate::command::FIRST_LEVEL;
use crate::{Body, Command};

/// A shard's own state. The caller of `apply` keeps it in memory, and saves it in the same batch as
/// the rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct State {
    /// The shard.
    pub shard: ShardId,
    /// The stamp of the last command. Its time is the log clock.
    pub stamp: Stamp,
    /// The shard's epoch.
    pub epoch: ShardEpoch,
    /// The feature level that all replicas support.
    pub feature_level: u32,
    /// Request ids created before this time are refused, because their records may have been
    /// deleted.
    pub request_floor: Millis,
    /// Change events of entries before this index may have been deleted.
    pub change_floor: u64,
    /// The same for login events.
    pub login_floor: u64,
    /// Chained hash (XXH3, 128 bits) of everything applied. It is equal on replicas that applied
    /// the same entries with the same results.
    pub digest: [u8; 16],
    /// The total number of changes minus the number of log entries. One entry can contain many
    /// changes, so the total is the log index plus this number.
    pub extra_changes: u64,
}

/// The saved state cannot be read. The node must stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the shard's saved state is damaged or from a newer release")]
pub struct CorruptState;

/// The storage format of the state as long as no log entry has contained more than one change. It
/// lacks [`State::extra_changes`].
const FORMAT: u8 = 1;
const ENCODED_LEN: usize = 1 + 4 + 8 + 8 + 4 + 8 + 8 + 16;
/// The storage format of the state once a log entry has contained several changes. Older releases
/// can read neither such an entry nor this format.
const FORMAT_WITH_MULTI_CHANGE_ENTRIES: u8 = 2;
const ENCODED_LEN_WITH_MULTI_CHANGE_ENTRIES: usize = ENCODED_LEN + 8;
/// The storage format of the state once login events were trimmed, which needs feature level 8.
const FORMAT_WITH_LOGIN_FLOOR: u8 = 3;
const ENCODED_LEN_WITH_LOGIN_FLOOR: usize = ENCODED_LEN + 16;

impl State {
    /// The state of a shard before its first command.
    pub fn new(shard: ShardId) -> Self {
        State {
            shard,
            stamp: Stamp::default(),
            epoch: ShardEpoch(1),
            feature_level: FIRST_LEVEL,
            request_floor: Millis(0),
            change_floor: 0,
            login_floor: 0,
            digest: [0; 16],
            extra_changes: 0,
        }
    }

    /// Whether the cluster's feature level has this feature.
    pub fn has(&self, feature: Feature) -> bool {
        feature.is_available_at(self.feature_level)
    }

    /// The log clock after this command is applied, whether or not the command has an effect.
    pub fn log_clock_after(&self, command: &Command) -> Stamp {
        match &command.body {
            Body::Sequenced(sequenced) if command.epoch == self.epoch => {
                if sequenced.base == self.digest {
                    sequenced.stamp
                } else {
                    self.stamp
                }
            }
            _ => command.stamp_after(self.stamp),
        }
    }

    /// Encodes the state for storage: format byte, then fixed-width big-endian fields.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(ENCODED_LEN_WITH_LOGIN_FLOOR);
        let format = match (self.extra_changes, self.login_floor) {
            (0, 0) => FORMAT,
            (_, 0) => FORMAT_WITH_MULTI_CHANGE_ENTRIES,
            _ => FORMAT_WITH_LOGIN_FLOOR,
        };
        out.put_u8(format);
        out.put_u32(self.shard.0);
        out.put_u64(self.stamp.0);
        out.put_u64(self.epoch.0);
        out.put_u32(self.feature_level);
        out.put_u64(self.request_floor.0);
        out.put_u64(self.change_floor);
        out.put_slice(&self.digest);
        if format != FORMAT {
            out.put_u64(self.extra_changes);
        }
        if format == FORMAT_WITH_LOGIN_FLOOR {
            out.put_u64(self.login_floor);
        }
        out.freeze()
    }

    /// Decodes a stored state.
    pub fn decode(bytes: &[u8]) -> Result<Self, CorruptState> {
        let number_at = |at: usize| u64::from_be_bytes(to_array(&bytes[at..at + 8]));
        let (extra_changes, login_floor) = match (bytes.first(), bytes.len()) {
            (Some(&FORMAT), ENCODED_LEN) => (0, 0),
            (Some(&FORMAT_WITH_MULTI_CHANGE_ENTRIES), ENCODED_LEN_WITH_MULTI_CHANGE_ENTRIES) => {
                (number_at(ENCODED_LEN), 0)
            }
            (Some(&FORMAT_WITH_LOGIN_FLOOR), ENCODED_LEN_WITH_LOGIN_FLOOR) => {
                (number_at(ENCODED_LEN), number_at(ENCODED_LEN + 8))
            }
            _ => return Err(CorruptState),
        };
        Ok(State {
            shard: ShardId(u32::from_be_bytes(to_array(&bytes[1..5]))),
            stamp: Stamp(u64::from_be_bytes(to_array(&bytes[5..13]))),
            epoch: ShardEpoch(u64::from_be_bytes(to_array(&bytes[13..21]))),
            feature_level: u32::from_be_bytes(to_array(&bytes[21..25])),
            request_floor: Millis(u64::from_be_bytes(to_array(&bytes[25..33]))),
            change_floor: u64::from_be_bytes(to_array(&bytes[33..41])),
            digest: to_array(&bytes[41..57]),
            extra_changes,
            login_floor,
        })
    }
}

fn to_array<const N: usize>(slice: &[u8]) -> [u8; N] {
    let mut out = [0; N];
    out.copy_from_slice(slice);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips() {
        let state = State {
            stamp: Stamp(7),
            digest: [3; 16],
            change_floor: 9,
            ..State::new(ShardId(2))
        };
        assert_eq!(state.encode()[0], 1, "release 0.1.0 reads this");
        for (extra_changes, login_floor) in [(0, 0), (5, 0), (0, 6), (5, 6)] {
            let state = State {
                extra_changes,
                login_floor,
                ..state.clone()
            };
            assert_eq!(State::decode(&state.encode()), Ok(state.clone()));
            assert_eq!(State::decode(&state.encode()[1..]), Err(CorruptState));
            let length = state.encode().len();
            assert_eq!(State::decode(&state.encode()[..length - 1]), Err(CorruptState));
        }
    }
}
