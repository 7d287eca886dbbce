//! The background scan that adds claims (uniqueness index rows) for passkeys that were stored
//! before feature level 3. Its progress row has the key shard 0 (4 bytes), `p`, in the meta family,
//! and records the last row visited.
//!
//! From that level on, a passkey gets its claim when it is stored. So each account is visited once.
//! If several accounts have the same passkey, the first gets the claim, and the others keep the
//! passkey without a claim.

use std::collections::BTreeSet;
use std::ops::Bound;

use bytes::Bytes;
use holdfast_accounts::{Claim, ClaimState, Versioned, passkey_claims};
use holdfast_keys::Keyring;
use holdfast_machine::{ExpectedRowState, Mutation};
use holdfast_types::{Credential, Family, RowKind};

use crate::engine::{EngineError, Row, View};
use crate::proto;
use crate::schema::cursor::Cursor;
use crate::schema::{Damaged, SHARD, account, claim, credential, decode_message, encode_message, realm, row};

const KIND: RowKind = RowKind::PasskeySweep;
const FAMILY: Family = KIND.family();
const KEY: [u8; 5] = KIND.prefix(SHARD);
/// The maximum number of rows that a step visits.
const STEP_ROWS_MAX: usize = 256;

fn read_progress(view: &dyn View) -> Result<Option<Versioned<proto::PasskeySweep>>, EngineError> {
    row::get(view, KIND, &KEY, |record| decode_message(FAMILY, record))
}

/// Whether all passkeys have been visited.
pub fn is_complete(view: &dyn View) -> Result<bool, EngineError> {
    Ok(read_progress(view)?.is_some_and(|sweep| sweep.value.complete))
}

/// The mutation for the next step of the passkey scan. It has no effect if a row that the step
/// relies on has changed. `None` if the scan is complete.
pub fn step(view: &dyn View, keys: &Keyring) -> Result<Option<Mutation>, EngineError> {
    let (from, expect) = match read_progress(view)? {
        Some(sweep) if sweep.value.complete => return Ok(None),
        Some(sweep) => (
            Bound::Excluded(sweep.value.last_key),
            ExpectedRowState::Stamp(sweep.stamp),
        ),
        None => (Bound::Unbounded, ExpectedRowState::Absent),
    };
    let rows = Cursor::new(view, Family::Credential, from, Bound::Unbounded).take(STEP_ROWS_MAX);
    let rows: Vec<Row> = rows.collect::<Result<_, _>>()?;
    let sweep = proto::PasskeySweep {
        last_key: rows.last().map(|(key, _)| key.clone()).unwrap_or_default(),
        complete: rows.len() < STEP_ROWS_MAX,
    };
    let mut step = row::put_if(KIND, Bytes::from_static(&KEY), expect, encode_message(&sweep));
    let mut claimed = BTreeSet::new();
    for row in rows {
        if RowKind::Credentials.has_key(&row.0) {
            let credentials = row::unseal(
                Some(keys),
                RowKind::Credentials,
                (&row.0, &row.1),
                credential::decode,
            )?;
            claim_passkeys(view, row.0, &credentials, &mut claimed, &mut step)?;
        }
    }
    Ok(Some(step))
}

/// Adds the missing passkey claims (uniqueness index rows) of one account to `step`. `claimed` has
/// the keys of the claims that `step` already writes.
fn claim_passkeys(
    view: &dyn View,
    key: Bytes,
    credentials: &Versioned<Vec<Credential>>,
    claimed: &mut BTreeSet<Bytes>,
    step: &mut Mutation,
) -> Result<(), EngineError> {
    let passkeys = passkey_claims(&credentials.value);
    if passkeys.is_empty() {
        return Ok(());
    }
    let owner = account::decode_key(&key)?;
    let realm = realm::read(view, owner.realm)?;
    let realm = realm.ok_or_else(|| Damaged::new(Family::Credential, "its realm does not exist"))?;
    let held = claim::encode(&Claim {
        owner: owner.id,
        state: ClaimState::Held { verified: false },
    });
    let writes_before = step.writes.len();
    for passkey in passkeys {
        let keys: Vec<Bytes> = claim::keys(&realm.value, &passkey).collect();
        let found = view.multi_get(
            Family::Claim,
            &keys.iter().map(|key| &key[..]).collect::<Vec<_>>(),
        )?;
        if found.iter().all(Option::is_none) && claimed.insert(keys[0].clone()) {
            step.writes
                .push(row::put(RowKind::Claim, keys[0].clone(), held.clone()));
            step.guards.extend(
                keys.into_iter()
                    .map(|key| row::guard(RowKind::Claim, key, ExpectedRowState::Absent)),
            );
        }
    }
    // Require unchanged credentials only if a claim is added. Logins change credentials all the
    // time, so a needless precondition would make steps fail.
    if step.writes.len() > writes_before {
        step.guards.push(row::guard(
            RowKind::Credentials,
            key,
            ExpectedRowState::Stamp(credentials.stamp),
        ));
    }
    Ok(())
}
