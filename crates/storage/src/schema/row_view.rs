//! Typed reads for the account rules, on a snapshot of one realm's rows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use holdfast_accounts::{self as accounts, RequestKey, Row, RowKey, Versioned};
use holdfast_keys::Keyring;
use holdfast_machine::State;
use holdfast_types::{Account, AccountId, CanonicalIdentifier, Family, Realm};
use parking_lot::Mutex;

use super::account::{AccountDecodeLevel, AccountHeader};
use super::creation::CreationRecordContext;
use super::{account, claim, clock, decode, inhabited, key, row};
use crate::engine::{EngineError, View};
use crate::reading::INITIAL_ROWS_CAPACITY;

/// One realm's rows in a frozen view of the store. A request is evaluated on these rows, and the
/// resulting writes (its plan) are then encoded with the same view.
pub struct RowView {
    view: Arc<dyn View>,
    realm: Arc<Versioned<Realm>>,
    /// The storage keys of the identifier claims (uniqueness index rows) that were found under an
    /// older HMAC key. A planned write refers to a claim by its identifier, but its precondition
    /// must name the row that was actually read.
    older_claims: Mutex<BTreeMap<Vec<u8>, Bytes>>,
    /// Whether the realm is known to have had an account.
    inhabited: Arc<AtomicBool>,
    /// The cache of computed storage keys, if this view has one.
    keys: Option<Mutex<KeyCache>>,
    /// The state for idempotency records that are embedded in account rows. It is set only if this
    /// view evaluates a write request.
    creations: Option<CreationRecordContext>,
    /// The cluster's feature level. It is set only if this view evaluates a write request.
    feature_level: u32,
    /// The keyring that decrypts sealed rows.
    keyring: Option<Arc<Keyring>>,
    /// How much of each account is decoded.
    detail: AccountDecodeLevel,
}

/// Storage keys by row. There are only a few, so a list is the fastest map.
type KeyCache = Vec<(RowKey, (Family, Bytes))>;

impl RowView {
    /// The rows of `realm` in `view`.
    pub fn new(view: Arc<dyn View>, realm: Arc<Versioned<Realm>>) -> Self {
        RowView {
            view,
            realm,
            older_claims: Mutex::default(),
            inhabited: Arc::default(),
            keys: None,
            creations: None,
            feature_level: holdfast_types::LEVEL_MIN,
            keyring: None,
            detail: AccountDecodeLevel::Whole,
        }
    }

    /// Sets how much of each account the view decodes.
    pub fn with_account_decode_level(self, detail: AccountDecodeLevel) -> Self {
        RowView { detail, ..self }
    }

    /// Lets the view read sealed rows. Otherwise such a read fails with [`EngineError::Locked`].
    pub fn with_decryption_keys(self, keyring: &Arc<Keyring>) -> Self {
        let keyring = Some(keyring.clone());
        RowView { keyring, ..self }
    }

    /// Prepares this view for evaluating a write request, whose result is a *plan*. `state`
    /// determines where idempotency records are stored. `unconfirmed_ms` is how far the log clock
    /// (the replicated time) may be ahead, and extends the validity of those records.
    ///
    /// The view caches the storage keys of the rows that are read. A plan guards and writes most of
    /// them, and computing a key needs hashing.
    pub fn for_write_evaluation(self, state: &State, unconfirmed_ms: u64) -> Self {
        RowView {
            keys: Some(Mutex::new(Vec::with_capacity(INITIAL_ROWS_CAPACITY))),
            creations: Some(CreationRecordContext::new(state, self.realm(), unconfirmed_ms)),
            feature_level: state.feature_level,
            detail: AccountDecodeLevel::Whole,
            ..self
        }
    }

    /// Declares that no account has this ID, so that evaluating a write does not look it up. The ID
    /// is a placeholder that only determines where the request's idempotency record is stored.
    pub fn with_placeholder_account_id(self, id: &AccountId) -> Self {
        self.creations
            .iter()
            .for_each(|creations| creations.cache_account(id, &None));
        self
    }

    /// Sets the flag, shared with other views, that caches whether this realm has ever had an
    /// account. The flag never returns to false, so once it is set, its row need not be read again.
    pub fn with_has_had_accounts_flag(self, inhabited: Arc<AtomicBool>) -> Self {
        RowView { inhabited, ..self }
    }

    /// Whether the realm has had an account, according to this view or to one that
    /// [shares](Self::with_has_had_accounts_flag) the answer with it.
    pub(super) fn realm_has_had_account(&self) -> Result<bool, EngineError> {
        let known =
            self.inhabited.load(Ordering::Relaxed) || inhabited::read(&*self.view, self.realm().number)?;
        self.inhabited.fetch_or(known, Ordering::Relaxed);
        Ok(known)
    }

    /// The realm.
    pub fn realm(&self) -> &Realm {
        &self.realm.value
    }

    /// The storage key of a row. For an identifier claim, it is derived from the newest HMAC key.
    /// If this view caches keys, each is computed once.
    pub(super) fn key(&self, row: &RowKey) -> (Family, Bytes) {
        let Some(keys) = &self.keys else {
            return key(self.realm(), row);
        };
        let mut keys = keys.lock();
        if let Some((_, kept)) = keys.iter().find(|(known, _)| known == row) {
            return kept.clone();
        }
        let key = key(self.realm(), row);
        keys.push((row.clone(), key.clone()));
        key
    }

    /// Reads the row `name`, which has this storage key.
    fn read_row(&self, name: &RowKey, key: &[u8]) -> Result<Option<Versioned<Row>>, EngineError> {
        let value = self.view.get(name.kind().family(), key)?;
        let open = |value| {
            row::unseal(self.keyring.as_deref(), name.kind(), (key, &value), |record| {
                decode(name, record)
            })
        };
        let mut row = value.map(open).transpose()?;
        if let Some(row) = &mut row {
            clock::correct_expiries(&*self.view, self.realm(), name, row)?;
        }
        Ok(row)
    }

    /// Reads an identifier's claim, trying the realm's HMAC keys from newest to oldest.
    fn read_claim(
        &self,
        name: &RowKey,
        identifier: &CanonicalIdentifier,
    ) -> Result<Option<Versioned<Row>>, EngineError> {
        if let Some(claim) = self.read_row(name, &self.key(name).1)? {
            return Ok(Some(claim));
        }
        for key in claim::older_storage_keys(self.realm(), identifier) {
            if let Some(claim) = self.read_row(name, &key)? {
                let mut older = self.older_claims.lock();
                older.insert(identifier.claim_bytes(), key);
                return Ok(Some(claim));
            }
        }
        Ok(None)
    }

    /// Reads a request's idempotency record, which may be embedded in the account that the request
    /// created.
    fn read_request(
        &self,
        name: &RowKey,
        request: &RequestKey,
    ) -> Result<Option<Versioned<Row>>, EngineError> {
        let (_, key) = self.key(name);
        // Check the record that is embedded in the account's row first. The separate row belongs to
        // a different request if the request ID was reused for another account in the same key
        // bucket.
        if let Some(creations) = &self.creations
            && let Some(account) = self.read_account_header(&request.home)?
            && let Some(record) = creations.embedded_request_record(request, &key, account)?
        {
            return Ok(Some(record.map(Row::Request)));
        }
        self.read_row(name, &key)
    }

    /// The state for idempotency records that are embedded in account rows. `None` unless this view
    /// evaluates a write request.
    pub(super) fn creation_records(&self) -> Option<&CreationRecordContext> {
        self.creations.as_ref()
    }

    /// Reads an account's header, and leaves its body encoded. A view that evaluates a write caches
    /// the result, so it reads each account once.
    fn read_account_header(&self, id: &AccountId) -> Result<Option<AccountHeader>, EngineError> {
        let known = self
            .creations
            .as_ref()
            .and_then(|creations| creations.cached_account(id));
        if let Some(account) = known {
            return Ok(account);
        }
        let key = match self.keys {
            Some(_) => self.key(&RowKey::Account(id.clone())).1,
            // The common path, which avoids copying the id.
            None => account::key(self.realm(), id),
        };
        let value = self.view.get(Family::Account, &key)?;
        let account = value
            .map(|value| account::read_header(&key, &value))
            .transpose()?;
        if let Some(creations) = &self.creations {
            creations.cache_account(id, &account);
        }
        Ok(account)
    }

    fn account_at_decode_level(
        &self,
        id: &AccountId,
        detail: AccountDecodeLevel,
    ) -> Result<Option<Versioned<Account>>, EngineError> {
        let read = |header| account::read_body(id.clone(), header, detail);
        Ok(self.read_account_header(id)?.map(read).transpose()?)
    }

    /// The realm, with the stamp that its row had when it was read.
    pub(super) fn versioned_realm(&self) -> &Versioned<Realm> {
        &self.realm
    }

    /// Prefetches a row without decoding it. On a view that defers disk reads ([`crate::reading`]),
    /// the row is then fetched in the same batch as the rows that are needed before it.
    pub fn prefetch_row(&self, name: &RowKey) -> Result<(), EngineError> {
        let (family, key) = self.key(name);
        self.view.get(family, &key).map(drop)
    }

    /// The underlying view, with undecoded rows.
    pub fn stored(&self) -> &dyn View {
        &*self.view
    }

    /// Reads several accounts at once, in the order of the ids.
    pub fn accounts(&self, ids: &[AccountId]) -> Result<Vec<Option<Versioned<Account>>>, EngineError> {
        let keys: Vec<Bytes> = ids.iter().map(|id| account::key(self.realm(), id)).collect();
        let keys: Vec<&[u8]> = keys.iter().map(|key| &key[..]).collect();
        let values = self.view.multi_get(Family::Account, &keys)?;
        let read = |((id, key), value): ((&AccountId, &[u8]), Option<Bytes>)| {
            Ok(value
                .map(|value| account::decode_stored_row(id.clone(), key, &value))
                .transpose()?)
        };
        ids.iter().zip(keys).zip(values).map(read).collect()
    }

    /// The storage key at which this identifier's claim was found, if that key was derived from an
    /// older version of the realm's HMAC key.
    pub(super) fn older_claim_storage_key(&self, identifier: &CanonicalIdentifier) -> Option<Bytes> {
        let older = self.older_claims.lock();
        older.get(&identifier.claim_bytes()).cloned()
    }
}

impl accounts::View for RowView {
    type Error = EngineError;

    fn row(&self, name: &RowKey) -> Result<Option<Versioned<Row>>, EngineError> {
        match name {
            RowKey::Account(id) => Ok(self.account(id)?.map(|account| account.map(Row::Account))),
            RowKey::Claim(identifier) => self.read_claim(name, identifier),
            RowKey::Request(request) => self.read_request(name, request),
            _ => self.read_row(name, &self.key(name).1),
        }
    }

    fn account(&self, id: &AccountId) -> Result<Option<Versioned<Account>>, EngineError> {
        self.account_at_decode_level(id, self.detail)
    }

    fn account_header(&self, id: &AccountId) -> Result<Option<Versioned<Account>>, EngineError> {
        self.account_at_decode_level(id, AccountDecodeLevel::StateOnly)
    }

    fn has_account(&self, id: &AccountId) -> Result<bool, EngineError> {
        Ok(self.read_account_header(id)?.is_some())
    }

    fn feature_level(&self) -> u32 {
        self.feature_level
    }
}
