//! Determines which rows to latch for a request, before anything is read. Requests that need the
//! latch of the same row are evaluated one after the other. The leader also uses these keys to read
//! the rows of many requests together.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_types::{IdentifierKind, RealmConfig};

use crate::normalize::canonicalize;
use crate::{IdentifierChange, IdentifierOperation, Lifecycle, NewAccount, Operation, Request, RowKey};

/// The rows to latch before a request is evaluated: the accounts and the claims on the identifiers
/// that it names. Sorted and without duplicates.
///
/// Latches only reduce the number of failed guards, so rows may be missing here. The request
/// record, deadlines, credentials, logins and verification codes are left out, because the
/// account's latch covers them. Also left out are claims on identifiers that only the account's
/// record contains. An invalid identifier has no claim.
pub fn latch_keys(request: &Request, config: &RealmConfig) -> Vec<RowKey> {
    let mut accounts = BTreeSet::from([request.account.clone()]);
    let mut claims = BTreeMap::new();
    let mut name = |kind: IdentifierKind, value: &str, issuer: &str| {
        if let Ok(canonical) = canonicalize(kind, value, issuer, config) {
            claims.insert(canonical.claim_bytes(), canonical);
        }
    };
    match &request.operation {
        Operation::Create(account)
        | Operation::Import { account, .. }
        | Operation::Restore { account, .. } => {
            let NewAccount { identifiers, .. } = account;
            identifiers
                .iter()
                .for_each(|new| name(new.kind, &new.value, &new.issuer));
        }
        Operation::ChangeIdentifiers(change) => {
            for change in &change.changes {
                match change {
                    IdentifierChange::Add(new) => name(new.kind, &new.value, &new.issuer),
                    IdentifierChange::Remove(old) => name(old.kind, &old.value, &old.issuer),
                    IdentifierChange::Replace { old, new } => {
                        name(old.kind, &old.value, &old.issuer);
                        name(new.kind, &new.value, &new.issuer);
                    }
                    IdentifierChange::Move { from, identifier } => {
                        accounts.insert(from.clone());
                        name(identifier.kind, &identifier.value, &identifier.issuer);
                    }
                }
            }
        }
        Operation::Identifier(IdentifierOperation::Release(identifier)) => {
            name(identifier.kind, &identifier.value, &identifier.issuer);
        }
        Operation::Lifecycle(Lifecycle::MergeAccount { merged, .. }) => {
            accounts.insert(merged.clone());
        }
        Operation::Update(_)
        | Operation::Delete { .. }
        | Operation::Undelete { .. }
        | Operation::Purge { .. }
        | Operation::AddCredential { .. }
        | Operation::ReplaceCredential(_)
        | Operation::RevokeCredential { .. }
        | Operation::RecordLogin(_)
        | Operation::Identifier(IdentifierOperation::CreateCode(_) | IdentifierOperation::RedeemCode(_))
        | Operation::Lifecycle(_)
        | Operation::Transact(_)
        | Operation::Tidy(_)
        | Operation::Expire(_)
        | Operation::ExpireSession { .. }
        | Operation::Mirror(_)
        | Operation::Privacy(_) => {}
    }
    let accounts = accounts.into_iter().map(RowKey::Account);
    accounts.chain(claims.into_values().map(RowKey::Claim)).collect()
}
