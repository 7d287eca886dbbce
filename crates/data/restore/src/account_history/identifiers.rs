//! Finds the identifiers that a log entry has removed from an account, or added to it.
//!
//! In the log of a successor, the previous row is unknown. But adding or removing an identifier
//! always writes its claim, so the claims in the entry show which identifiers changed.

use std::collections::BTreeSet;

use bytes::Bytes;
use holdfast_accounts::RowKey;
use holdfast_machine::envelope;
use holdfast_storage::engine::EngineError;
use holdfast_storage::schema::{self, account};
use holdfast_types::{Account, AccountId, Identifier, Realm};

use super::{AccountHistory, AccountRowKey, Action, Author, SharedRealm};
use crate::support::damaged_row_error;

/// The key of the row that reserves an identifier for one account (the identifier's claim).
pub(crate) type ClaimRowKey = Vec<u8>;

pub(crate) fn claim_key(realm: &Realm, identifier: &Identifier) -> ClaimRowKey {
    let (_, key) = schema::key(realm, &RowKey::Claim(identifier.canonical.clone()));
    key.to_vec()
}

fn claim_keys(realm: &Realm, account: &Account) -> BTreeSet<ClaimRowKey> {
    account
        .identifiers
        .iter()
        .map(|one| claim_key(realm, one))
        .collect()
}

impl AccountHistory {
    /// Records which identifiers a log entry added to or removed from the account in `row`.
    /// `written` holds the claim keys that the entry wrote. `authors` is empty for a merge or an
    /// unmerge, because those take no identifier away from a person.
    pub(super) fn record_identifier_step(
        &self,
        realm: &SharedRealm,
        (id, row): (&AccountId, &Bytes),
        written: &BTreeSet<ClaimRowKey>,
        authors: Vec<Author>,
    ) -> Result<(), EngineError> {
        let key = AccountRowKey::of(&realm.value, id);
        let record = envelope::decode(row).map_err(damaged_row_error)?.body;
        let after = claim_keys(&realm.value, &account::decode(id.clone(), record)?);
        let mut ever = match self.tables.identifiers().get(&key)? {
            Some(ever) => ever,
            None => self.restored_identifier_keys(realm, id)?,
        };
        let is_removed = |claim: &&ClaimRowKey| !authors.is_empty() && written.contains(*claim);
        let action = Action::ChangeIdentifiers {
            removed: ever.difference(&after).filter(is_removed).cloned().collect(),
            added: after.intersection(written).cloned().collect(),
        };
        self.add_step(&realm.value, id, action, authors)?;
        ever.extend(after);
        self.tables.identifiers().put(&key, &ever)
    }

    /// The claim keys of the identifiers that the account, or its merge survivor, has in the
    /// restored state.
    fn restored_identifier_keys(
        &self,
        realm: &SharedRealm,
        id: &AccountId,
    ) -> Result<BTreeSet<ClaimRowKey>, EngineError> {
        let found = self.follow_merges(Some(&self.restored), realm, id)?;
        Ok(found.map_or_else(BTreeSet::new, |(account, _)| claim_keys(&realm.value, &account)))
    }
}
