//! Reads and writes *initial restrictions records*. An initial restrictions record has the
//! restrictions that the accounts of a successor cluster had right after its restore.
//!
//! A restore with `--replace` stores them for every account that a later log entry has changed, and
//! for every account in the start of a replaced successor. All other accounts keep the restrictions
//! of the previous generation.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_backup::{BackupError, InitialRestrictionsWriter};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::account;
use holdfast_types::{AccountId, Realm, Restriction};
use serde::{Deserialize, Serialize};

use super::{AccountHistory, AccountRowKey, Action, SharedRealm, Step};
use crate::support::damaged_row_error;

/// An entry of [`holdfast_backup::InitialRestrictionsRecord`], as JSON.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum StartEntry {
    Account {
        /// The key of the account's row.
        key: Vec<u8>,
        restrictions: Vec<Restriction>,
    },
    OpenEnd {
        open_end: IncompleteLogEnd,
    },
}

impl StartEntry {
    fn encode(&self) -> Result<Bytes, EngineError> {
        Ok(serde_json::to_vec(self).map_err(damaged_row_error)?.into())
    }
}

/// The end of a log archive that may have been incomplete: the cluster's ID, and the index of the
/// last entry that was read.
pub(crate) type IncompleteLogEnd = (String, u64);

impl AccountHistory {
    /// Adds an entry from the initial restrictions record of the successor whose log has the number
    /// `log`. The records of earlier successors must be added first.
    pub(crate) fn load_initial_restrictions_entry(
        &mut self,
        log: usize,
        json: &[u8],
    ) -> Result<(), EngineError> {
        let (key, restrictions) = match serde_json::from_slice(json).map_err(damaged_row_error)? {
            StartEntry::Account { key, restrictions } => (key, restrictions),
            StartEntry::OpenEnd { open_end } => {
                self.open_ends.push((log, open_end));
                return Ok(());
            }
        };
        self.tables
            .initial_restrictions()
            .update(&AccountRowKey(key.into()), |all| {
                all.retain(|(earlier, _)| *earlier != log);
                all.push((log, restrictions));
            })
    }

    /// Notes that a cluster's archived log ends at `index`. This invalidates the initial
    /// restrictions record of each successor whose restore saw only a shorter, possibly incomplete
    /// version of that log.
    pub(crate) fn note_log_end(&mut self, cluster_id: &str, index: u64) {
        for (log, (cluster, seen)) in &self.open_ends {
            if cluster == cluster_id && index > *seen {
                self.stored_starts = self.stored_starts.min(log - 1);
            }
        }
    }

    /// Whether all successors up to the one whose log is being read have an initial restrictions
    /// record.
    pub(super) fn knows_all_initial_restrictions(&self) -> bool {
        self.log <= self.stored_starts
    }

    /// The restrictions that an account began with in a successor cluster, according to the
    /// initial restrictions record. `None` if none are recorded, or a later log entry has changed
    /// them.
    pub(super) fn initial_restrictions(
        &self,
        realm: &Realm,
        id: &AccountId,
    ) -> Result<Option<Vec<Restriction>>, EngineError> {
        let all = self
            .tables
            .initial_restrictions()
            .get(&AccountRowKey::of(realm, id))?;
        let Some((log, restrictions)) = all.into_iter().flatten().rfind(|(log, _)| *log <= self.log) else {
            return Ok(None);
        };
        let steps = self.steps(realm, id)?;
        let is_written = |step: &Step| step.log >= log && matches!(step.action, Action::Write { .. });
        Ok((!steps.iter().any(is_written)).then_some(restrictions))
    }

    /// Writes the initial restrictions record of the new cluster: the restrictions that its
    /// accounts have in `view`. `open_end`, the end of a possibly incomplete log archive, becomes
    /// the first entry.
    pub(crate) async fn write_initial_restrictions(
        &self,
        view: &Arc<dyn View>,
        open_end: Option<IncompleteLogEnd>,
        writer: &mut InitialRestrictionsWriter<'_>,
    ) -> Result<(), BackupError> {
        if let Some(open_end) = open_end {
            writer.add(StartEntry::OpenEnd { open_end }.encode()?).await?;
        }
        let tables = &self.tables;
        let changed = tables
            .account_rows()
            .accounts()
            .chain(tables.credential_rows().accounts());
        for key in changed.chain(tables.initial_restrictions().accounts()) {
            for entry in self.initial_restriction_entries_for(view, &key?)? {
                writer.add(entry.encode()?).await?;
            }
        }
        Ok(())
    }

    /// The initial restrictions record's entries for the account with this key, and for the
    /// accounts that it is merged into, which receive its restrictions.
    fn initial_restriction_entries_for(
        &self,
        view: &Arc<dyn View>,
        key: &AccountRowKey,
    ) -> Result<Vec<StartEntry>, EngineError> {
        let owner = key.decode()?;
        let is_same = |realm: &&SharedRealm| AccountRowKey::of(&realm.value, &owner.id) == *key;
        let Some(realm) = self.realms.get(&owner.realm).filter(is_same) else {
            return Ok(Vec::new());
        };
        let holders = self.follow_merges(Some(view), realm, &owner.id)?;
        let holders = holders.map_or(vec![owner.id], |(_, holders)| holders);
        let entry = |id: &AccountId| {
            Ok(StartEntry::Account {
                key: account::key(&realm.value, id).to_vec(),
                restrictions: self.restrictions_in_view(view, realm, id)?,
            })
        };
        holders.iter().map(entry).collect()
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::Millis;

    use super::*;

    #[test]
    fn an_entry_keeps_its_form() {
        let stored = r#"{"key":[0,1,97],"restrictions":[{"code":"fraud","create_time":1,"expire_time":2,"case_reference":"c","actor":"kim"}]}"#;
        let restriction = Restriction {
            code: "fraud".into(),
            create_time: Millis(1),
            expire_time: Some(Millis(2)),
            case_reference: "c".into(),
            actor: "kim".into(),
        };
        let entry = StartEntry::Account {
            key: vec![0, 1, 97],
            restrictions: vec![restriction],
        };
        assert_eq!(serde_json::from_str::<StartEntry>(stored).unwrap(), entry);
        let end = serde_json::from_str::<StartEntry>(r#"{"open_end":["c",7]}"#).unwrap();
        assert_eq!(
            end,
            StartEntry::OpenEnd {
                open_end: ("c".into(), 7)
            }
        );
    }
}
