//! GetAccount and BatchGetAccounts.
//!
//! Decoding, converting and encoding an account costs several times as much as finding it. So the
//! encoded account stays with its row in the cache, and the next get without a mask copies it.

use bytes::Bytes;
use holdfast_accounts as accounts;
use holdfast_markers::reached;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_shard::legal_holds::HoldRedactor;
use holdfast_node_shard::rows::{FreshRows, fresh_rows};
use holdfast_storage::engine::EngineError;
use holdfast_storage::reading::{READINGS_PER_FETCH, RowExpectation};
use holdfast_storage::schema::{self, RowView};
use holdfast_types::{Account, AccountId, AccountState, Family, Millis, RealmId, Rejection};
use holdfast_wire::convert::read_mask::ReadMask;
use holdfast_wire::convert::reads::{Freshness, GetAccount};
use holdfast_wire::convert::{accounts as messages, reads};
use holdfast_wire::status::Problem;
use holdfast_wire::v1;
use prost::Message;

use super::account::RESPONSE_BYTES_MAX;
use crate::encoded::Encoded;
use crate::leader_reads::Read;
use crate::point_reads::{Found, PointRead, Query, ReadContext, ReadFootprintFn};

impl PointRead for v1::GetAccountRequest {
    type Query = GetAccount;

    fn query(&self) -> Result<GetAccount, Rejection> {
        reads::get_account(self.clone())
    }
}

impl Query for GetAccount {
    type Response = v1::GetAccountResponse;
    type Rows = Option<Account>;
    const UNCACHED_ROW_HINT: RowExpectation = RowExpectation::Present;

    fn scope(&self) -> (RealmId, Freshness) {
        (self.realm.clone(), self.freshness)
    }

    fn mask(&self) -> Option<&ReadMask> {
        Some(&self.mask)
    }

    fn begin(&self, on: &ReadContext<'_>) -> Result<Option<Found<Self::Response>>, Failure> {
        Ok(cached_encoded_account(&on.fresh, &self.account, &self.mask)
            .map(|account| account_response(account, on)))
    }

    fn read(&self, rows: &RowView, _: Millis) -> Result<Self::Rows, EngineError> {
        accounts::read_account(rows, &self.account)
    }

    fn finish(
        &self,
        rows: Self::Rows,
        on: &ReadContext<'_>,
        warm: ReadFootprintFn<'_>,
    ) -> Result<Found<Self::Response>, Failure> {
        let account = require_readable(rows).map_err(Problem::account_not_readable)?;
        let id = account.id.clone();
        let redactor = HoldRedactor::of(&on.calls.shard, &on.call.caller, Some(&self.realm));
        Ok(account_response(
            encode_account(&on.fresh, account, &id, &self.mask, redactor, warm.is_some()),
            on,
        ))
    }
}

fn account_response(account: Bytes, on: &ReadContext<'_>) -> Found<v1::GetAccountResponse> {
    let rest = v1::GetAccountResponse {
        account: None,
        consistency_token: on.token.clone(),
    };
    let accounts = vec![account];
    Found {
        response: Encoded { accounts, rest }.into(),
        end: None,
    }
}

impl Read for v1::BatchGetAccountsRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<Self::Response, Failure> {
        self.answer_encoded(calls, call).await.map(Encoded::decoded)
    }

    async fn answer_encoded(self, calls: &Calls, call: &Call) -> Result<Encoded<Self::Response>, Failure> {
        let read = reads::batch_get_accounts(self)?;
        let fresh = fresh_rows(&calls.shard, &read.realm, &read.freshness, call.deadline)
            .await?
            .with_read_mask(Some(&read.mask));
        let redactor = HoldRedactor::of(&calls.shard, &call.caller, Some(&read.realm));
        let name = |id| messages::account_name(&fresh.realm().id, id);
        let mut answer = Encoded::from(v1::BatchGetAccountsResponse {
            consistency_token: fresh.token(),
            ..v1::BatchGetAccountsResponse::default()
        });
        let mut bytes = 0;
        for ids in read.accounts.chunks(READINGS_PER_FETCH) {
            if bytes >= RESPONSE_BYTES_MAX {
                answer.rest.unread_names.extend(ids.iter().map(name));
                continue;
            }
            for (id, account) in ids
                .iter()
                .zip(encoded_accounts(&fresh, ids, &read.mask, redactor).await?)
            {
                let is_full = bytes >= RESPONSE_BYTES_MAX;
                bytes += account.as_ref().map_or(0, Bytes::len);
                match account {
                    Some(account)
                        if !is_full && (bytes <= RESPONSE_BYTES_MAX || answer.accounts.is_empty()) =>
                    {
                        answer.accounts.push(account);
                    }
                    None if !is_full => answer.rest.not_found_names.push(name(id)),
                    _ => answer.rest.unread_names.push(name(id)),
                }
            }
        }
        Ok(answer)
    }
}

/// The encoded accounts with these IDs. `None` for each one that is absent or deleted.
async fn encoded_accounts(
    fresh: &FreshRows<'_>,
    ids: &[AccountId],
    mask: &ReadMask,
    redactor: HoldRedactor<'_>,
) -> Result<Vec<Option<Bytes>>, Failure> {
    let mut all: Vec<_> = ids
        .iter()
        .map(|id| cached_encoded_account(fresh, id, mask))
        .collect();
    let others: Vec<usize> = (0..ids.len()).filter(|at| all[*at].is_none()).collect();
    let found = fresh.read_each(&others, |rows, at| accounts::read_account(rows, &ids[*at]));
    for (found, at) in found.await?.into_iter().zip(others) {
        // Use the ID as requested, because callers match the results by name. A UUID may be stored
        // in a different letter case.
        all[at] = require_readable(found)
            .ok()
            .map(|account| encode_account(fresh, account, &ids[at], mask, redactor, true));
    }
    Ok(all)
}

/// The cached encoding of the account that is stored under exactly this ID, if there is one.
fn cached_encoded_account(fresh: &FreshRows<'_>, id: &AccountId, mask: &ReadMask) -> Option<Bytes> {
    let key = mask
        .selects_all()
        .then(|| schema::account::key(fresh.realm(), id))?;
    let account = fresh.view.attached(Family::Account, &key)?;
    reached!("get.account-copied");
    Some(account)
}

/// Encodes an account, with `id` in its resource name. Caches the encoding if `may_cache` is set
/// and the encoding is the same for all callers.
fn encode_account(
    fresh: &FreshRows<'_>,
    account: Account,
    id: &AccountId,
    mask: &ReadMask,
    redactor: HoldRedactor<'_>,
    may_cache: bool,
) -> Bytes {
    let realm = fresh.realm();
    let is_as_stored = account.id == *id;
    // Do not cache a merged account, which also depends on the account it was merged into, or one
    // under legal hold, which is redacted per caller.
    let is_reusable =
        is_as_stored && mask.selects_all() && account.merge.is_none() && account.legal_holds.is_empty();
    let mut message = mask.apply(messages::to_message(&realm.id, account));
    redactor.redact([&mut message]);
    if !is_as_stored {
        message.name = messages::account_name(&realm.id, id);
    }
    let encoded = Bytes::from(message.encode_to_vec());
    if is_reusable && may_cache {
        let key = schema::account::key(realm, id);
        fresh.view.attach(Family::Account, &key, encoded.clone());
    }
    encoded
}

/// Returns the account if it can be read. Fails with `None` if it does not exist, and with its
/// state if only a tombstone is left.
fn require_readable(found: Option<Account>) -> Result<Account, Option<AccountState>> {
    let account = found.ok_or(None)?;
    if account.state() == AccountState::Deleted {
        reached!("account.tombstone-not-readable");
        return Err(Some(AccountState::Deleted));
    }
    Ok(account)
}
