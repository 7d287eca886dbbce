//! The restrictions with which each successor began.
//!
//! A replacement stores those of every account that a later log entry has changed, and of every
//! account that a replaced successor has stored. It began with all others as the generation before
//! it had them.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_backup::{BackupError, StartWriter};
use holdfast_storage::engine::{Direction, EngineError, View};
use holdfast_storage::schema::account;
use holdfast_types::{AccountId, Family, Realm, Restriction};
use serde::{Deserialize, Serialize};

use super::{Did, SharedRealm, Step, Trail, damaged};

/// An entry of [`holdfast_backup::Start`], as JSON.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Entry {
    Account {
        /// The key of its row.
        key: Vec<u8>,
        restrictions: Vec<Restriction>,
    },
    OpenEnd {
        open_end: OpenEnd,
    },
}

impl Entry {
    fn encode(&self) -> Result<Bytes, EngineError> {
        Ok(serde_json::to_vec(self).map_err(damaged)?.into())
    }
}

/// A cluster whose end was not known to be complete, and its last entry that was read.
pub(in crate::restoring) type OpenEnd = (String, u64);

/// What an account began with, by the numbers of the logs, in order.
type Beginnings = Vec<(usize, Vec<Restriction>)>;

impl Trail {
    fn beginnings(&self, key: &[u8]) -> Result<Beginnings, EngineError> {
        let stored = self.view().get(Family::Audit, key)?;
        stored.map_or(Ok(Vec::new()), |json| {
            serde_json::from_slice(&json).map_err(damaged)
        })
    }

    /// Takes an entry that the successor with this log has stored. Earlier logs come first.
    pub(in crate::restoring) fn note_start(&mut self, log: usize, json: &[u8]) -> Result<(), EngineError> {
        let (key, restrictions) = match serde_json::from_slice(json).map_err(damaged)? {
            Entry::Account { key, restrictions } => (key, restrictions),
            Entry::OpenEnd { open_end } => {
                self.open_ends.push((log, open_end));
                return Ok(());
            }
        };
        let mut all = self.beginnings(&key)?;
        all.retain(|(earlier, _)| *earlier != log);
        all.push((log, restrictions));
        let json = serde_json::to_vec(&all).map_err(damaged)?;
        self.put(Family::Audit, key.into(), json.into())
    }

    /// Takes the last entry of a log. A start says nothing about entries that were archived later.
    pub(in crate::restoring) fn note_end(&mut self, cluster_id: &str, index: u64) {
        for (log, (cluster, seen)) in &self.open_ends {
            if cluster == cluster_id && index > *seen {
                self.stored_starts = self.stored_starts.min(log - 1);
            }
        }
    }

    /// Whether all successors up to the one whose log is being read have stored their starts.
    pub(super) fn knows_starts(&self) -> bool {
        self.log <= self.stored_starts
    }

    /// The restrictions of an account, if a restore has set them and no log entry since.
    pub(super) fn at_start(
        &self,
        realm: &Realm,
        id: &AccountId,
    ) -> Result<Option<Vec<Restriction>>, EngineError> {
        let all = self.beginnings(&account::key(realm, id))?;
        let Some((log, restrictions)) = all.into_iter().rfind(|(log, _)| *log <= self.log) else {
            return Ok(None);
        };
        let steps = self.steps(realm, id)?;
        let is_written = |step: &Step| step.log >= log && matches!(step.did, Did::Write { .. });
        Ok((!steps.iter().any(is_written)).then_some(restrictions))
    }

    /// Stores what the new cluster in `view` begins with. The open end comes first.
    pub(in crate::restoring) async fn store_start(
        &self,
        view: &Arc<dyn View>,
        open_end: Option<OpenEnd>,
        writer: &mut StartWriter<'_>,
    ) -> Result<(), BackupError> {
        if let Some(open_end) = open_end {
            writer.add(Entry::OpenEnd { open_end }.encode()?).await?;
        }
        let later = self.view();
        for family in [Family::Account, Family::Credential, Family::Audit] {
            let mut after = Bound::Unbounded;
            loop {
                // A scan must not be open while the place is written.
                let keys = later.scan(
                    family,
                    after.as_ref().map(Vec::as_slice),
                    Bound::Unbounded,
                    Direction::Forward,
                );
                let keys: Vec<_> = keys
                    .take(1_000)
                    .map(|row| Ok(row?.0.to_vec()))
                    .collect::<Result<_, EngineError>>()?;
                let Some(last) = keys.last() else { break };
                after = Bound::Excluded(last.clone());
                for key in keys {
                    for entry in self.entries_for(view, &key)? {
                        writer.add(entry.encode()?).await?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Those of the account with this key, and of its survivors, which get what it would have got.
    fn entries_for(&self, view: &Arc<dyn View>, key: &[u8]) -> Result<Vec<Entry>, EngineError> {
        let owner = account::decode_key(key)?;
        let is_same = |realm: &&SharedRealm| account::key(&realm.value, &owner.id) == key;
        let Some(realm) = self.realms.get(&owner.realm).filter(is_same) else {
            return Ok(Vec::new());
        };
        let holders = self.survivor(Some(view), realm, &owner.id)?;
        let holders = holders.map_or(vec![owner.id], |(_, holders)| holders);
        let entry = |id: &AccountId| {
            Ok(Entry::Account {
                key: account::key(&realm.value, id).to_vec(),
                restrictions: self.restrictions_in(view, realm, id)?,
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
        let entry = Entry::Account {
            key: vec![0, 1, 97],
            restrictions: vec![restriction],
        };
        assert_eq!(serde_json::from_str::<Entry>(stored).unwrap(), entry);
        let end = serde_json::from_str::<Entry>(r#"{"open_end":["c",7]}"#).unwrap();
        assert_eq!(
            end,
            Entry::OpenEnd {
                open_end: ("c".into(), 7)
            }
        );
    }
}
