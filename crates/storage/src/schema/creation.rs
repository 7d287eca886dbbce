//! The request records of account creations. They are embedded in the account's row, which saves
//! one row per new account.
//!
//! A retry is recognised by the request's key, as with any other record. Later changes of the
//! account keep the record until its request id is below the request floor
//! ([`State::request_floor`]). This is transparent to the account rules: [`RowView`] finds the
//! embedded record, and encoding a plan embeds it.

use bytes::Bytes;
use holdfast_accounts::{Outcome, Plan, RequestKey, RequestRecord, Row, RowKey, Versioned};
use holdfast_machine::{State, layout};
use holdfast_types::{AccountId, Bucket, Family, Millis, Realm};
use parking_lot::Mutex;

use super::account::AccountHeader;
use super::{Damaged, RowView, request, to_array};
use crate::proto;

/// The per-request state for reading and writing creation records: idempotency records that are
/// embedded in the row of the account that they created.
pub(super) struct CreationRecordContext {
    /// Request ids created before this time are refused permanently.
    floor: Millis,
    /// The idempotency records of request IDs created before this time are ignored. Like separately
    /// stored records, they stay valid a little longer than the realm's request window.
    oldest: Millis,
    /// A cache of the account headers that were read, so that each account is read only once.
    read: Mutex<Vec<(AccountId, Option<AccountHeader>)>>,
}

impl CreationRecordContext {
    /// Prepares for reading and writing creation records in one view. `state` may be slightly older
    /// than the view's rows.
    pub(super) fn new(state: &State, realm: &Realm, unconfirmed_ms: u64) -> Self {
        let window_ms = realm.config.request_window_ms;
        CreationRecordContext {
            floor: state.request_floor,
            oldest: state
                .stamp
                .millis()
                .minus(unconfirmed_ms + window_ms + window_ms / 10),
            read: Mutex::default(),
        }
    }

    /// The cached result of reading this account. Returns `None` if the account was not read yet,
    /// and `Some(None)` if it does not exist.
    pub(super) fn cached_account(&self, id: &AccountId) -> Option<Option<AccountHeader>> {
        let read = self.read.lock();
        let found = read.iter().find(|(known, _)| known == id);
        found.map(|(_, account)| account.clone())
    }

    /// Remembers an account that was read.
    pub(super) fn cache_account(&self, id: &AccountId, account: &Option<AccountHeader>) {
        let mut read = self.read.lock();
        read.push((id.clone(), account.clone()));
    }

    /// The idempotency record that is embedded in `account`, if the request `key` created that
    /// account and the record has not expired.
    pub(super) fn embedded_request_record(
        &self,
        key: &RequestKey,
        request_key: &Bytes,
        account: AccountHeader,
    ) -> Result<Option<Versioned<RequestRecord>>, Damaged> {
        if key.request.birth() < self.oldest {
            return Ok(None);
        }
        let creation = account.value.creation;
        let Some(creation) = creation.filter(|creation| creation.request_key == *request_key) else {
            return Ok(None);
        };
        let outcome = Outcome::Done {
            account: key.home.clone(),
            revision: 1,
            action: request::action_from_proto(creation.action()),
        };
        let digest = to_array(Family::Account, "the digest of its creation", &creation.digest)?;
        Ok(Some(Versioned {
            value: RequestRecord { digest, outcome },
            stamp: account.stamp,
        }))
    }

    /// The idempotency record to embed in the new account's row, if `plan` creates an account and
    /// embedding is allowed. No separate row is then written for the record.
    pub(super) fn creation_to_embed(&self, view: &RowView, plan: &Plan) -> Option<proto::Creation> {
        let creates = |id: &AccountId| {
            let mut rows = plan.writes.iter().filter_map(|(_, row)| row.as_ref());
            rows.any(|row| matches!(row, Row::Account(new) if new.revision == 1 && new.id == *id))
        };
        let (name, key, record) = plan.writes.iter().find_map(|write| match write {
            (name @ RowKey::Request(key), Some(Row::Request(record))) => Some((name, key, record)),
            _ => None,
        })?;
        let Outcome::Done { action, .. } = &record.outcome else {
            return None;
        };
        creates(&key.home).then(|| proto::Creation {
            request_key: view.key(name).1,
            digest: Bytes::copy_from_slice(&record.digest),
            action: request::action_to_proto(*action).into(),
        })
    }

    /// The idempotency record of the request that created this account, if a rewrite of the
    /// account's row must preserve it.
    pub(super) fn retained_creation_record(&self, id: &AccountId) -> Option<proto::Creation> {
        let creation = self.cached_account(id)??.value.creation?;
        let is_needed = !is_created_before(&creation.request_key, self.floor);
        is_needed.then_some(creation)
    }
}

/// Whether the request id in this key was created before this time.
fn is_created_before(request_key: &[u8], time: Millis) -> bool {
    let Some(bucket) = request_key.first_chunk::<2>() else {
        return true;
    };
    request_key < &layout::first_request_key_since(Bucket(u16::from_be_bytes(*bucket)), time)[..]
}
