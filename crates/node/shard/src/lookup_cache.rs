//! Caches the responses to lookups by key, because a session is checked many times between two
//! changes. Without the cache, each check hashes five keys, decodes four rows and decrypts one.
//!
//! Writes do not invalidate entries. Instead, each read validates its entry: none of the source
//! rows has been written, the realm's rules are unchanged, and the item has not expired. So an
//! entry is used only if reading the rows would give the same response.

use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use foldhash::fast::RandomState;
use holdfast_markers::{planted, reached, unlucky};
use holdfast_storage::engine::ReadFootprint;
use holdfast_types::{ItemPlace, Millis, RealmNumber, Stamp};
use holdfast_wire::v1::LookupItemResponse;
use prost::{Message, encoding};
use prost_types::Timestamp;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{Equivalent, Weighter};

use crate::Shard;
use crate::rows::FreshRows;

/// How often the cache is cleared, because a stale entry may still hold erased data.
const CACHE_CLEAR_INTERVAL: Duration = Duration::from_secs(60);
/// How many entries are freed before yielding to other tasks.
const ENTRIES_FREED_PER_YIELD: usize = 128;
/// Memory used by a cache entry besides the bytes of its key and its response.
const ENTRY_OVERHEAD_BYTES: usize = size_of::<CacheEntry>() + 224;
/// Larger responses are not cached, because each would evict many others.
const RESPONSE_BYTES_MAX: usize = 4 << 10;
/// The number of the field `consistency_token` in [`LookupItemResponse`].
const CONSISTENCY_TOKEN_FIELD: u32 = 4;
/// The number of the field `check_time`.
const CHECK_TIME_FIELD: u32 = 7;

#[derive(PartialEq, Eq, Hash)]
struct CacheKey<P>(RealmNumber, P);

impl Equivalent<CacheKey<ItemPlace>> for CacheKey<&ItemPlace> {
    fn equivalent(&self, other: &CacheKey<ItemPlace>) -> bool {
        self.0 == other.0 && *self.1 == other.1
    }
}

struct CacheEntry {
    /// The encoded response, without the account, the consistency token and the check time.
    answer: Vec<u8>,
    /// Whether the item is a session.
    has_session: bool,
    end: Option<Millis>,
    rows: ReadFootprint,
    realm: Stamp,
    bytes: usize,
}

#[derive(Clone)]
struct EntryWeigher;

impl Weighter<CacheKey<ItemPlace>, Arc<CacheEntry>> for EntryWeigher {
    fn weight(&self, _: &CacheKey<ItemPlace>, entry: &Arc<CacheEntry>) -> u64 {
        entry.bytes as u64
    }
}

/// The encoded fields of a response that are not cached: the consistency token and the check time.
/// All reads of a batch share them.
pub struct UncachedResponseFields {
    both: Vec<u8>,
    token_bytes: usize,
}

impl UncachedResponseFields {
    /// Encodes the fields.
    pub fn new(token: &Bytes, check_time: &Timestamp) -> Self {
        let token_bytes = encoding::bytes::encoded_len(CONSISTENCY_TOKEN_FIELD, token);
        let time_bytes = encoding::message::encoded_len(CHECK_TIME_FIELD, check_time);
        let mut both = Vec::with_capacity(token_bytes + time_bytes);
        encoding::bytes::encode(CONSISTENCY_TOKEN_FIELD, token, &mut both);
        encoding::message::encode(CHECK_TIME_FIELD, check_time, &mut both);
        UncachedResponseFields { both, token_bytes }
    }

    /// The encoded fields. The check time is included only if the item is a session.
    fn encoded(&self, has_session: bool) -> &[u8] {
        match has_session {
            true => &self.both,
            false => &self.both[..self.token_bytes],
        }
    }
}

/// The cache of responses to recent lookups.
pub struct LookupCache(Cache<CacheKey<ItemPlace>, Arc<CacheEntry>, EntryWeigher, RandomState>);

impl LookupCache {
    /// Creates a cache of about `bytes`.
    pub(crate) fn new(bytes: usize) -> Self {
        let (expected, hasher) = (bytes / (3 * ENTRY_OVERHEAD_BYTES), RandomState::default());
        LookupCache(Cache::with(
            expected,
            bytes as u64,
            EntryWeigher,
            hasher,
            DefaultLifecycle::default(),
        ))
    }

    /// The cached response, completed with the fields of this call, and the expiry of its item.
    /// `None`: there is no entry that is valid for these rows at the log clock `clock`.
    pub fn get<'c>(
        &self,
        fresh: &FreshRows<'_>,
        place: &ItemPlace,
        clock: Millis,
        call_fields: impl FnOnce() -> &'c UncachedResponseFields,
    ) -> Option<(Bytes, Option<Millis>)> {
        let entry = self.0.get(&CacheKey(fresh.realm().number, place))?;
        let is_valid = (fresh.view.is_unchanged(&entry.rows) || planted!("lookup-outlives-its-rows"))
            && (entry.realm == fresh.realm_row_stamp() || planted!("lookup-outlives-its-realm"))
            && entry.end.is_none_or(|end| clock < end);
        // Simulated stores are too small for evictions, so the simulation injects them.
        if !is_valid || unlucky!("lookups.entry-was-pushed-out") {
            return None;
        }
        reached!("lookups.answer-was-known");
        let fields = call_fields().encoded(entry.has_session);
        Some(([&entry.answer[..], fields].concat().into(), entry.end))
    }

    /// Caches a response that depends only on the realm and `rows`, and is valid until `end`.
    pub fn put(
        &self,
        fresh: &FreshRows<'_>,
        place: &ItemPlace,
        answer: &LookupItemResponse,
        end: Option<Millis>,
        rows: ReadFootprint,
    ) {
        let bytes = answer.encoded_len();
        if bytes > RESPONSE_BYTES_MAX {
            return;
        }
        let session = answer.item.as_ref().and_then(|item| item.session.as_ref());
        let entry = CacheEntry {
            answer: answer.encode_to_vec(),
            has_session: session.is_some(),
            end: end.filter(|_| !planted!("lookup-outlives-its-item")),
            rows,
            realm: fresh.realm_row_stamp(),
            bytes: ENTRY_OVERHEAD_BYTES + place.collection.len() + place.key.len() + bytes,
        };
        self.0
            .insert(CacheKey(fresh.realm().number, place.clone()), Arc::new(entry));
    }
}

/// Clears the cache periodically, as long as the node runs.
pub async fn clear_periodically(shard: Arc<Shard>) {
    loop {
        tokio::time::sleep(CACHE_CLEAR_INTERVAL).await;
        // In chunks, because freeing a large cache at once would block all lookups.
        let mut entries = shard.lookups.0.drain();
        while entries.by_ref().take(ENTRIES_FREED_PER_YIELD).count() > 0 {
            tokio::task::yield_now().await;
        }
    }
}
