//! The cursor of WatchAccounts and the page token of ListAccountChanges. Both are opaque,
//! checksummed positions in the format of the module `opaque`.
//!
//! The digest of a cursor is that of the filter. Its position has these parts, with big-endian
//! numbers:
//!
//! | part | bytes |
//! |---|---|
//! | start of the cluster's id | 8 |
//! | realm, shard | 4 each |
//! | stamp after which the stream has had every purge | 8 |
//! | log index and sequence of the next change | 8 and 4 |
//! | which changes follow: 0 all, 1 those of delivered accounts, 2 those since a time | 1 |
//! | 0: nothing, 1: the last account delivered, 2: the time in milliseconds | the rest |
//!
//! Releases up to 0.3.0 wrote the shard's epoch in place of the stamp, and never read it. So their
//! nodes and programs can use today's cursors. An epoch reads as a stamp of 1970, so their cursors
//! count as having missed no purge.
//!
//! The digest in a page token covers the account's name, and its position is that of the next older
//! change.

use bytes::Bytes;
use holdfast_types::{
    AccountId, Millis, PreviousChangeLocation, RealmNumber, ShardId, SnapshotDelivery, Stamp, StreamPosition,
};

use super::changes::Filter;
use super::opaque::{self, take_bytes};

/// The position of a change stream, with the cluster, realm and shard that it belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cursor {
    /// The first 8 bytes of the cluster's id.
    pub cluster: [u8; 8],
    /// The realm that the stream follows.
    pub realm: RealmNumber,
    /// The shard whose change log the stream reads.
    pub shard: ShardId,
    /// The stream has delivered every purge between this log timestamp and `position`.
    pub purges_after: Stamp,
    /// The position up to which the stream has delivered.
    pub position: StreamPosition,
}

impl Cursor {
    /// Encodes the cursor of a stream with this filter.
    pub fn encode(&self, filter: &Filter) -> Bytes {
        let StreamPosition {
            index,
            sequence,
            accounts,
        } = &self.position;
        let mut bytes = self.cluster.to_vec();
        bytes.extend_from_slice(&self.realm.0.to_be_bytes());
        bytes.extend_from_slice(&self.shard.0.to_be_bytes());
        bytes.extend_from_slice(&self.purges_after.0.to_be_bytes());
        bytes.extend_from_slice(&index.to_be_bytes());
        bytes.extend_from_slice(&sequence.to_be_bytes());
        match accounts {
            SnapshotDelivery::All => bytes.push(0),
            SnapshotDelivery::Through(last) => {
                bytes.push(1);
                bytes.extend_from_slice(last.as_ref().map_or("", AccountId::as_str).as_bytes());
            }
            SnapshotDelivery::Since(time) => {
                bytes.push(2);
                bytes.extend_from_slice(&time.0.to_be_bytes());
            }
        }
        opaque::encode(filter.digest(), &bytes).into()
    }

    /// Decodes the cursor of a stream with this filter. The error says what is wrong with it.
    pub fn decode(filter: &Filter, bytes: &[u8]) -> Result<Self, &'static str> {
        const WRONG_SCOPE_ERROR: &str =
            "belongs to a stream with another filter; `kinds`, `fields` and `states` must be the same";
        let mut rest = opaque::decode(filter.digest(), bytes, INVALID_CURSOR, WRONG_SCOPE_ERROR)?;
        decode_cursor(&mut rest).ok_or(INVALID_CURSOR)
    }

    /// Decodes the cursor of a stream with any filter.
    pub fn decode_for_any_filter(bytes: &[u8]) -> Result<Self, &'static str> {
        let (_, mut rest) = opaque::decode_with_digest(bytes).ok_or(INVALID_CURSOR)?;
        decode_cursor(&mut rest).ok_or(INVALID_CURSOR)
    }
}

const INVALID_CURSOR: &str = "is not a valid cursor; pass the cursor of an earlier message unchanged";

fn decode_cursor(rest: &mut &[u8]) -> Option<Cursor> {
    let cluster = take_bytes(rest)?;
    let realm = RealmNumber(u32::from_be_bytes(take_bytes(rest)?));
    let shard = ShardId(u32::from_be_bytes(take_bytes(rest)?));
    let purges_after = Stamp(u64::from_be_bytes(take_bytes(rest)?));
    let index = u64::from_be_bytes(take_bytes(rest)?);
    let sequence = u32::from_be_bytes(take_bytes(rest)?);
    let accounts = match take_bytes::<1>(rest)? {
        [0] if rest.is_empty() => SnapshotDelivery::All,
        [1] if rest.is_empty() => SnapshotDelivery::Through(None),
        [1] => {
            let id = std::str::from_utf8(rest).ok()?;
            SnapshotDelivery::Through(Some(AccountId::new(id).ok()?))
        }
        [2] => SnapshotDelivery::Since(Millis(u64::from_be_bytes((*rest).try_into().ok()?))),
        _ => return None,
    };
    Some(Cursor {
        cluster,
        realm,
        shard,
        purges_after,
        position: StreamPosition {
            index,
            sequence,
            accounts,
        },
    })
}

/// Encodes the page token that continues at `place` in the change history of the account `name`.
pub fn encode_history_page_token(name: &str, place: PreviousChangeLocation) -> String {
    let mut bytes = Vec::new();
    match place {
        PreviousChangeLocation::At(stamp) => {
            bytes.push(0);
            bytes.extend_from_slice(&stamp.0.to_be_bytes());
        }
        PreviousChangeLocation::Before { index, sequence } => {
            bytes.push(1);
            bytes.extend_from_slice(&index.to_be_bytes());
            bytes.extend_from_slice(&sequence.to_be_bytes());
        }
    }
    opaque::to_page_token(account_name_digest(name), &bytes)
}

/// Decodes a page token into a position in the change history of the account `name`. The error says
/// what is wrong with the token.
pub fn decode_history_page_token(name: &str, token: &str) -> Result<PreviousChangeLocation, &'static str> {
    const WRONG_SCOPE_ERROR: &str = "belongs to the changes of another account";
    let position = opaque::from_page_token(account_name_digest(name), token, WRONG_SCOPE_ERROR)?;
    decode_position(&position).ok_or(opaque::INVALID_TOKEN)
}

fn decode_position(mut rest: &[u8]) -> Option<PreviousChangeLocation> {
    let place = match take_bytes::<1>(&mut rest)? {
        [0] => PreviousChangeLocation::At(Stamp(u64::from_be_bytes(take_bytes(&mut rest)?))),
        [1] => PreviousChangeLocation::Before {
            index: u64::from_be_bytes(take_bytes(&mut rest)?),
            sequence: u32::from_be_bytes(take_bytes(&mut rest)?),
        },
        _ => return None,
    };
    rest.is_empty().then_some(place)
}

fn account_name_digest(name: &str) -> [u8; 8] {
    opaque::digest(&blake3::hash(name.as_bytes()))
}

#[cfg(test)]
mod tests {
    use holdfast_accounts::ChangeKind;

    use super::*;

    #[test]
    fn cursors_come_back_and_belong_to_one_filter() {
        let filter = Filter::default();
        let accounts = [
            SnapshotDelivery::All,
            SnapshotDelivery::Since(Millis(6)),
            SnapshotDelivery::Through(None),
            SnapshotDelivery::Through(Some(AccountId::new("user-1").unwrap())),
        ];
        for accounts in accounts {
            let cursor = Cursor {
                cluster: [9; 8],
                realm: RealmNumber(1),
                shard: ShardId(2),
                purges_after: Stamp(3),
                position: StreamPosition {
                    index: 44,
                    sequence: 5,
                    accounts,
                },
            };
            let bytes = cursor.encode(&filter);
            assert_eq!(Cursor::decode(&filter, &bytes), Ok(cursor));
            let other = Filter {
                kinds: [ChangeKind::Created].into_iter().collect(),
                ..Filter::default()
            };
            assert!(
                Cursor::decode(&other, &bytes)
                    .unwrap_err()
                    .contains("another filter")
            );
            for at in 0..bytes.len() {
                let mut bad = bytes.to_vec();
                bad[at] ^= 1;
                assert!(Cursor::decode(&filter, &bad).is_err(), "changed at {at}");
            }
        }
        for bad in [&b""[..], b"x", &[0; 50]] {
            assert!(Cursor::decode(&filter, bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_cursor_of_an_earlier_release_has_the_same_form_and_no_gap() {
        let (place, epoch) = (b"cluster!\0\0\0\x01\0\0\0\0", b"\0\0\0\0\0\0\0\x01");
        let position = [&place[..], epoch, b"\0\0\0\0\0\0\0\x2c\0\0\0\x05\0"].concat();
        let released = opaque::encode(Filter::default().digest(), &position);
        let cursor = Cursor::decode_for_any_filter(&released).unwrap();
        assert_eq!(
            (cursor.purges_after.millis(), cursor.position.index),
            (Millis(0), 44)
        );
        assert_eq!(cursor.encode(&Filter::default()), released);
    }

    #[test]
    fn page_tokens_come_back_and_belong_to_one_account() {
        let places = [
            PreviousChangeLocation::At(Stamp(77)),
            PreviousChangeLocation::Before {
                index: 8,
                sequence: 1,
            },
        ];
        for place in places {
            let token = encode_history_page_token("realms/default/accounts/a", place);
            assert_eq!(
                decode_history_page_token("realms/default/accounts/a", &token),
                Ok(place)
            );
            assert!(
                decode_history_page_token("realms/default/accounts/b", &token)
                    .unwrap_err()
                    .contains("another account")
            );
        }
        for bad in ["", "x", "AAAA", "ü"] {
            assert!(
                decode_history_page_token("realms/default/accounts/a", bad).is_err(),
                "{bad:?}"
            );
        }
    }
}
