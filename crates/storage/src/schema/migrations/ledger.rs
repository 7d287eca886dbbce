//! Adds to the erasure ledger the purges and merges from before feature level 3, and the pending
//! deletions and legal holds from before level 4. It needs every account, so it is a part of the
//! first [`visit`](crate::schema::visit).

use bytes::Bytes;
use holdfast_accounts::Versioned;
use holdfast_machine::ExpectedRowState;
use holdfast_types::{AccountId, CaseId, Erasure, Millis, RealmNumber, RowKind, Stamp};

use crate::engine::EngineError;
use crate::proto;
use crate::schema::visit::VisitStep;
use crate::schema::{account, ledger, merge, realm, row};

impl VisitStep<'_> {
    /// Adds a purged or merged account to the ledger, unless it is there.
    pub(in crate::schema) fn backfill_purge_or_merge(
        &mut self,
        key: &Bytes,
        (realm, account): (RealmNumber, AccountId),
        header: &proto::Account,
        stamp: Stamp,
    ) -> Result<(), EngineError> {
        if !self.visit.ledger_complete && ledger::account_purge_entry(self.view, realm, &account)?.is_none() {
            let erasure = match header.merge.clone().map(merge::merge_from_proto).transpose()? {
                Some(merge) => Erasure::Merged {
                    account,
                    survivor: merge.survivor,
                },
                None => Erasure::Purged {
                    account,
                    merged: Vec::new(),
                },
            };
            self.mutation.guards.push(row::guard(
                RowKind::Account,
                key.clone(),
                ExpectedRowState::Stamp(stamp),
            ));
            self.erasures.push((realm, erasure));
        }
        Ok(())
    }

    /// Adds an account's pending deletion and legal holds to the erasure ledger, unless an earlier
    /// scan has already backfilled them.
    pub(in crate::schema) fn backfill_deletion_and_holds(
        &mut self,
        key: &Bytes,
        header: Versioned<proto::Account>,
    ) -> Result<(), EngineError> {
        let (deletion, holds) = (header.value.deletion, header.value.legal_holds);
        if !self.visit.adds_requests || (deletion.is_none() && holds.is_empty()) {
            return Ok(());
        }
        let account::AccountKey { realm, id, .. } = account::decode_key(key)?;
        let Some(rules) = self.realms.get(&realm) else {
            return Ok(());
        };
        let deleted = deletion.map(|one| {
            Erasure::of_deletion_change(Some(id.clone()), Some(account::deletion_from_proto(one)), false)
        });
        let held = holds.iter().map(|hold| Erasure::Held {
            account: id.clone(),
            case: CaseId::of(rules, &hold.case_reference),
            time: Millis(hold.create_time_ms),
        });
        self.erasures.extend(held.chain(deleted).map(|one| (realm, one)));
        let guard = row::guard(
            RowKind::Account,
            key.clone(),
            ExpectedRowState::Stamp(header.stamp),
        );
        self.mutation.guards.push(guard);
        Ok(())
    }

    /// Adds the deleted realms, and records that all accounts have been visited.
    pub(in crate::schema) fn finish_backfill(&mut self) -> Result<(), EngineError> {
        self.visit.ledger_complete = true;
        if !std::mem::take(&mut self.visit.adds_requests) {
            return Ok(());
        }
        self.visit.has_requests = true;
        for found in realm::all(self.view) {
            let found = found?;
            if found.value.deletion.is_some_and(|deletion| !deletion.purged) {
                let deleted = Erasure::of_deletion_change(None, found.value.deletion, false);
                self.erasures.push((found.value.number, deleted));
                self.mutation.guards.push(realm::guard(&found));
            }
        }
        Ok(())
    }
}
