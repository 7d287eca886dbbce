//! Caches the answers to lookups by key, because a session is checked many times between two
//! changes. Without the cache, each check hashes five keys, decodes four rows and decrypts one.
//!
//! Nothing invalidates an entry. Instead, each read judges it anew: none of the rows that it was
//! made from has been written, the realm has the same rules, and the item has not expired. So an
//! entry is used only if reading the rows would give the same answer.

use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use foldhash::fast::RandomState;
use holdfast_markers::{planted, reached, unlucky};
use holdfast_storage::engine::Footprint;
use holdfast_types::{Feature, ItemPlace, Millis, RealmNumber, Stamp};
use holdfast_wire::v1::LookupItemResponse;
use prost::{Message, encoding};
use prost_types::Timestamp;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{Equivalent, Weighter};

use crate::Shard;
use crate::rows::FreshRows;

/// How often the cache is emptied. An entry that is no longer valid may have erased data.
const KEPT_MAX: Duration = Duration::from_secs(60);
/// How many entries are freed before other tasks get a turn.
const FREED_TOGETHER: usize = 128;
/// Memory used by an entry besides the bytes of its key and its answer.
const OVERHEAD_BYTES: usize = size_of::<Entry>() + 224;
/// A larger answer would push out many others.
const ANSWER_BYTES_MAX: usize = 4 << 10;
/// The number of the field `consistency_token` in [`LookupItemResponse`].
const TOKEN_FIELD: u32 = 4;
/// That of `check_time`, and the most bytes that it takes.
const CHECK_TIME_FIELD: u32 = 7;
const CHECK_TIME_BYTES_MAX: usize = 16;

#[derive(PartialEq, Eq, Hash)]
struct Key<P>(RealmNumber, P);

impl Equivalent<Key<ItemPlace>> for Key<&ItemPlace> {
    fn equivalent(&self, other: &Key<ItemPlace>) -> bool {
        self.0 == other.0 && *self.1 == other.1
    }
}

struct Entry {
    /// An encoded response, without an account, a consistency token and the time of the check.
    answer: Vec<u8>,
    /// Whether its item has `session`.
    has_session: bool,
    /// Whether that lacks its ID, because the upgrade was not final.
    lacks_id: bool,
    end: Option<Millis>,
    rows: Footprint,
    realm: Stamp,
    bytes: usize,
}

#[derive(Clone)]
struct Weight;

impl Weighter<Key<ItemPlace>, Arc<Entry>> for Weight {
    fn weight(&self, _: &Key<ItemPlace>, entry: &Arc<Entry>) -> u64 {
        entry.bytes as u64
    }
}

/// The answers to recent lookups.
pub struct Lookups(Cache<Key<ItemPlace>, Arc<Entry>, Weight, RandomState>);

impl Lookups {
    /// A cache of about this size.
    pub(crate) fn new(bytes: usize) -> Self {
        let (expected, hasher) = (bytes / (3 * OVERHEAD_BYTES), RandomState::default());
        Lookups(Cache::with(
            expected,
            bytes as u64,
            Weight,
            hasher,
            DefaultLifecycle::default(),
        ))
    }

    /// The encoded answer that these rows would give when the log clock shows `clock`, with this
    /// consistency token and time of the check, and when its item expires. `None`: it is not known.
    pub fn get(
        &self,
        fresh: &FreshRows<'_>,
        place: &ItemPlace,
        clock: Millis,
        (token, check_time): (&Bytes, impl FnOnce() -> Timestamp),
    ) -> Option<(Bytes, Option<Millis>)> {
        let entry = self.0.get(&Key(fresh.realm().number, place))?;
        let is_valid = (fresh.view.is_unchanged(&entry.rows) || planted!("lookup-outlives-its-rows"))
            && (entry.realm == fresh.realm_stamp() || planted!("lookup-outlives-its-realm"))
            && entry.end.is_none_or(|end| clock < end)
            && !(entry.lacks_id && fresh.shard.has(Feature::WholeSessions));
        // Simulated stores are so small that no entry would ever be pushed out.
        if !is_valid || unlucky!("lookups.entry-was-pushed-out") {
            return None;
        }
        reached!("lookups.answer-was-known");
        let more_bytes = encoding::bytes::encoded_len(TOKEN_FIELD, token) + CHECK_TIME_BYTES_MAX;
        let mut answer = Vec::with_capacity(entry.answer.len() + more_bytes);
        answer.extend_from_slice(&entry.answer);
        encoding::bytes::encode(TOKEN_FIELD, token, &mut answer);
        if entry.has_session {
            encoding::message::encode(CHECK_TIME_FIELD, &check_time(), &mut answer);
        }
        Some((answer.into(), entry.end))
    }

    /// Keeps an answer that was made from nothing but the realm and `rows`, and holds until `end`.
    pub fn put(
        &self,
        fresh: &FreshRows<'_>,
        place: &ItemPlace,
        answer: &LookupItemResponse,
        end: Option<Millis>,
        rows: Footprint,
    ) {
        let bytes = answer.encoded_len();
        if bytes > ANSWER_BYTES_MAX {
            return;
        }
        let session = answer.item.as_ref().and_then(|item| item.session.as_ref());
        let entry = Entry {
            answer: answer.encode_to_vec(),
            has_session: session.is_some(),
            lacks_id: session.is_some_and(|session| session.id.is_empty()),
            end: end.filter(|_| !planted!("lookup-outlives-its-item")),
            rows,
            realm: fresh.realm_stamp(),
            bytes: OVERHEAD_BYTES + place.collection.len() + place.key.len() + bytes,
        };
        self.0
            .insert(Key(fresh.realm().number, place.clone()), Arc::new(entry));
    }
}

/// Empties the cache regularly, as long as the node runs.
pub async fn expire(shard: Arc<Shard>) {
    loop {
        tokio::time::sleep(KEPT_MAX).await;
        // In steps, because freeing a large cache at once would stop all lookups.
        let mut entries = shard.lookups.0.drain();
        while entries.by_ref().take(FREED_TOGETHER).count() > 0 {
            tokio::task::yield_now().await;
        }
    }
}
