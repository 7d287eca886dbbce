//! Deletes all secrets after the loss of their root key, and keeps the accounts. The leader and a
//! restore run the same steps.
//!
//! While [`Keys::giving_up`](keys::Keys::giving_up) is set, no node has the current data key, so no
//! new secret can be written where the steps have already passed. Reading a sealed row fails until
//! a step has restricted its account. The steps are idempotent, so a new leader simply starts over.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_accounts::{
    self as accounts, ClaimState, Context, EvaluateError, Evaluation, Operation, Outcome, Privacy, Request,
    UndecryptableData, Versioned, View as _,
};
use holdfast_machine::{ExpectedRowState, Mutation, State};
use holdfast_types::{
    AccountId, Actor, Caller, Family, IdentifierNamespace, Realm, RealmNumber, RowKind, Usage, UsageOwner,
};

use super::cursor::Cursor;
use super::{Damaged, RowView, account, claim, encode_plan, item, keys, realm, row, usage};
use crate::engine::{EngineError, Row, View};

/// The row kinds, in the order in which their secrets are discarded. The undo data of merges comes
/// first, so that undoing a merge cannot restore only some of an account's authentication factors.
/// No step alters an account twice, because a step handles one kind, and at most one row of each
/// kind alters a given account.
const DISCARD_ORDER: [RowKind; 11] = [
    RowKind::Remains,
    RowKind::VerificationCodes,
    RowKind::Credentials,
    RowKind::Retired,
    RowKind::Consents,
    RowKind::Inventory,
    RowKind::Item,
    RowKind::Expiry,
    RowKind::SessionDue,
    RowKind::Claim,
    RowKind::Usage,
];
/// A step ends once it has read this many rows, has this many writes, or has read this many bytes.
const STEP_ROWS_MAX: usize = 4_096;
const STEP_WRITES_MAX: usize = 256;
const STEP_BYTES_MAX: u64 = 1024 * 1024;

/// The progress of discarding the secrets.
#[derive(Debug, Clone, Default)]
pub struct Progress {
    kind: usize,
    after: Option<Bytes>,
}

/// The next step of discarding the secrets, and the progress after it. `state` must be read from
/// `view`. `None`: no secrets are being discarded.
pub fn step(
    view: &Arc<dyn View>,
    state: &State,
    progress: &Progress,
) -> Result<Option<(Mutation, Progress)>, EngineError> {
    let mut keys = keys::read(&**view)?;
    if !keys.value.giving_up {
        return Ok(None);
    }
    let Some(&kind) = DISCARD_ORDER.get(progress.kind) else {
        keys.value.giving_up = false;
        return Ok(Some((keys.mutation(), Progress::default())));
    };
    let mut step = SecretDiscardStep {
        view,
        state,
        // Make the step conditional on the row of the cluster's keys. Otherwise a delayed step
        // could delete secrets that were written after the discarding finished.
        mutation: Mutation {
            guards: keys.mutation().guards,
            ..Mutation::default()
        },
        growth: BTreeMap::new(),
        bytes: 0,
    };
    let mut next = Progress {
        kind: progress.kind + 1,
        after: None,
    };
    let from = progress.after.clone().map_or(Bound::Unbounded, Bound::Excluded);
    for (count, found) in (1..).zip(Cursor::new(&**view, kind.family(), from, Bound::Unbounded)) {
        let found = found?;
        if kind.has_key(&found.0) {
            step.discard_row(kind, &found)?;
        }
        step.bytes += found.1.len() as u64;
        if count >= STEP_ROWS_MAX
            || step.mutation.writes.len() >= STEP_WRITES_MAX
            || step.bytes >= STEP_BYTES_MAX
        {
            next = Progress {
                kind: progress.kind,
                after: Some(found.0),
            };
            break;
        }
    }
    for (realm, by) in step.growth {
        step.mutation.extend(usage::adjust_usage(&**view, realm, by)?);
    }
    Ok(Some((step.mutation, next)))
}

/// The account that the account `id` was merged into, if any. The merge stays in effect after the
/// secrets are discarded.
pub fn survivor_of(view: &dyn View, realm: &Realm, id: &AccountId) -> Result<Option<AccountId>, EngineError> {
    let decode = |record| account::decode(id.clone(), record);
    let found = row::get(view, RowKind::Account, &account::key(realm, id), decode)?;
    Ok(found.and_then(|row| row.value.merge).map(|merge| merge.survivor))
}

struct SecretDiscardStep<'s> {
    view: &'s Arc<dyn View>,
    state: &'s State,
    mutation: Mutation,
    growth: BTreeMap<RealmNumber, Usage>,
    bytes: u64,
}

impl SecretDiscardStep<'_> {
    fn discard_row(&mut self, kind: RowKind, (key, value): &Row) -> Result<(), EngineError> {
        match kind {
            RowKind::Credentials => self.discard_secret(kind, key, UndecryptableData::Credentials)?,
            RowKind::Consents => self.discard_secret(kind, key, UndecryptableData::Consents)?,
            RowKind::Inventory => {
                let inventory = row::open(kind, key, value, item::decode_inventory)?.value;
                if !inventory.collections.is_empty() || inventory.moving.is_some() {
                    self.discard_secret(kind, key, UndecryptableData::Items)?;
                }
            }
            RowKind::Claim => self.delete_non_identifier_claim(key, value)?,
            RowKind::Usage => self.mutation.extend(usage::reset_item_usage(&**self.view, key)?),
            _ => self.mutation.writes.push(row::delete(kind, key.clone())),
        }
        Ok(())
    }

    /// A view of a realm's rows. `None` if the realm is being purged.
    fn realm_view(&self, number: RealmNumber) -> Result<Option<RowView>, EngineError> {
        let stays = |realm: &Versioned<Realm>| realm.value.deletion.is_none_or(|one| !one.purged);
        let realm = realm::read(&**self.view, number)?.filter(stays);
        Ok(realm.map(|realm| {
            RowView::new(self.view.clone(), Arc::new(realm)).for_write_evaluation(self.state, 0)
        }))
    }

    /// Runs the account rules to discard the secret row with this key.
    fn discard_secret(
        &mut self,
        kind: RowKind,
        key: &Bytes,
        lost: UndecryptableData,
    ) -> Result<(), EngineError> {
        let suffix_bytes = if lost == UndecryptableData::Credentials {
            0
        } else {
            kind.suffix().len()
        };
        let owner = account::decode_key(&key[..key.len() - suffix_bytes])?;
        let Some(rows) = self.realm_view(owner.realm)? else {
            self.mutation.writes.push(row::delete(kind, key.clone()));
            return Ok(());
        };
        let request = Request {
            realm: owner.realm,
            caller: Caller::new("holdfast"),
            actor: Actor::default(),
            request_id: None,
            account: owner.id,
            operation: Operation::Privacy(Privacy::GiveUp(lost)),
        };
        let log_clock = self.state.stamp.millis();
        let context = Context {
            realm: rows.realm(),
            now: log_clock,
            log_clock,
            doubt: Default::default(),
        };
        let plan = match accounts::evaluate(&rows, &context, &request) {
            Ok(Evaluation::Propose(plan)) if !matches!(plan.outcome, Outcome::Refused { .. }) => plan,
            Err(EvaluateError::View(error)) => return Err(error),
            _ => {
                let what = format!("it does not fit the account {}", request.account);
                return Err(Damaged::new(kind.family(), what).into());
            }
        };
        if let Some(by) = plan.growth.get(&UsageOwner::Realm) {
            let sum = self.growth.entry(owner.realm).or_default();
            *sum = *sum + *by;
        }
        self.bytes += plan.account_after.as_ref().map_or(0, accounts::record_bytes);
        let mut change = encode_plan(&rows, &plan)?;
        self.mutation.events.append(&mut change.events);
        self.mutation.extend(change);
        Ok(())
    }

    /// Deletes a claim (a uniqueness index row) if it belongs to a passkey or an item's unique key.
    /// Such claims look like those of external identifiers, but are not among their owner's
    /// identifiers.
    fn delete_non_identifier_claim(&mut self, key: &Bytes, value: &Bytes) -> Result<(), EngineError> {
        const KIND: RowKind = RowKind::Claim;
        let Some(&[_, _, _, _, a, b, c, d, namespace]) = key.first_chunk::<9>() else {
            return Err(Damaged::new(Family::Claim, "its key has the wrong format").into());
        };
        let Versioned { value: held, stamp } = row::open(KIND, key, value, claim::decode)?;
        if namespace == IdentifierNamespace::External as u8
            && matches!(held.state, ClaimState::Held { .. })
            && let Some(rows) = self.realm_view(RealmNumber(u32::from_be_bytes([a, b, c, d])))?
            && let Some(owner) = rows.account(&held.owner)?
        {
            let mut listed = owner
                .value
                .identifiers
                .iter()
                .flat_map(|one| claim::keys(rows.realm(), &one.canonical));
            if !listed.any(|listed| listed == *key) {
                self.mutation
                    .guards
                    .push(row::guard(KIND, key.clone(), ExpectedRowState::Stamp(stamp)));
                self.mutation.writes.push(row::delete(KIND, key.clone()));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::{Content, Owner};

    use super::*;

    #[test]
    fn every_kind_that_is_sealed_is_given_up() {
        for kind in RowKind::ALL {
            let is_sealed = (kind.owner(), kind.record_sensitivity()) == (Owner::Account, Content::Secret);
            assert!(!is_sealed || DISCARD_ORDER.contains(kind), "{kind:?}");
        }
    }
}
