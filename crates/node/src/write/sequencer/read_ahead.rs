//! Reads the rows of many requests together, before the requests are evaluated.
//!
//! A request that creates an account finds that neither the account nor the claims on its
//! identifiers exist. To be sure of that, the engine has to look into many tables. If an import
//! read these rows one by one, that would take a third of the leader's CPU time. For many rows
//! together, the engine needs less time.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use holdfast_accounts::{Operation, Request, RowKey, Versioned, latch_keys};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::proposed::ProposedView;
use holdfast_storage::schema::KnownKeys;
use holdfast_types::{Family, Realm};

use crate::shard::{Shard, realms};

/// Number of requests whose rows are read together. Their accounts may exist and have a MiB each.
pub(super) const REQUESTS: usize = 32;
/// For fewer requests, this would take more time than it saves.
const REQUESTS_MIN: usize = 8;

/// Reads rows of the next requests in advance, if these may create accounts. Returns the keys of
/// these rows for each request, in order, or nothing. The evaluation needs the same keys.
///
/// Evaluation reads the rows that are missing here when it needs them. So a failure is ignored: the
/// evaluation of the request fails too, and reports it.
pub(super) fn read_rows(
    shard: &Shard,
    applied: &Arc<dyn View>,
    view: &ProposedView,
    requests: &[Request],
) -> Vec<KnownKeys> {
    let next = &requests[..requests.len().min(REQUESTS)];
    let Some(first) = next.first().filter(|_| next.len() >= REQUESTS_MIN) else {
        return Vec::new();
    };
    let read = || {
        let realm = realms::by_number(shard, applied, first.realm).ok()?;
        read_rows_in(&realm, view, next).ok()
    };
    let known = catch_unwind(AssertUnwindSafe(read));
    known.ok().flatten().unwrap_or_default()
}

fn read_rows_in(
    realm: &Arc<Versioned<Realm>>,
    view: &ProposedView,
    requests: &[Request],
) -> Result<Vec<KnownKeys>, EngineError> {
    let mut known: Vec<_> = requests.iter().map(|_| KnownKeys::new(realm.clone())).collect();
    let mut creating: Vec<_> = requests.iter().zip(&mut known).collect();
    creating.retain(|(request, _)| request.realm == realm.value.number && may_create(request));
    let accounts: Vec<Bytes> = creating
        .iter_mut()
        .map(|(request, known)| known.add(RowKey::Account(request.account.clone())))
        .collect();
    view.read_ahead(Family::Account, accounts.clone())?;
    let mut claims = Vec::new();
    for ((request, known), account) in creating.into_iter().zip(accounts) {
        // An account that exists usually keeps its identifiers, or the request is a repetition.
        if view.get(Family::Account, &account)?.is_some() {
            continue;
        }
        let rows = latch_keys(request, &realm.value.config).into_iter();
        let rows = rows.filter(|row| matches!(row, RowKey::Claim(_)));
        claims.extend(rows.map(|row| known.add(row)));
    }
    view.read_ahead(Family::Claim, claims)?;
    Ok(known)
}

fn may_create(request: &Request) -> bool {
    matches!(
        request.operation,
        Operation::Create(_) | Operation::Import { .. } | Operation::Restore { .. }
    )
}
