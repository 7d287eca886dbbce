//! The tables of the account history, in a temporary store.
//!
//! There are two kinds. [`RowCopies`] has rows of the cluster in their stored form, under their own
//! keys, so that the schema can decode them. A [`Table`] has what the history has worked out about
//! each account. Only this file knows where the tables lie in the store.

use std::any::Any;
use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_storage::engine::{Batch, Direction, Engine, EngineError, Row, View};
use holdfast_storage::schema::account;
use holdfast_types::{AccountId, Family, Millis, Realm, Restriction};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{AccountNotes, ClaimRowKey, Step};
use crate::support::damaged_row_error;

/// The column family of all tables but the [`RowCopies`], none of which uses it. It is tuned for
/// point reads. Each key begins with the byte of its [`TableId`].
const TABLES_FAMILY: Family = Family::Activity;
/// How many rows a scan reads at a time.
const SCAN_PAGE_ROWS: usize = 1_000;
/// Follows the account's key in the key of a step. No account ID contains it.
const STEP_KEY_SEPARATOR: &[u8] = b"/";

/// An empty temporary store.
pub struct ScratchStore {
    /// The store.
    pub engine: Arc<dyn Engine>,
    /// Removes the store's files when it is dropped. It must be dropped after the store.
    pub guard: Box<dyn Any + Send>,
}

/// A ledger entry as the plan shows it: the word for the change, and its time.
pub(crate) type LedgerEvent = (String, Millis);

/// For each successor cluster, oldest first: its log number, and the restrictions that an account
/// began with there.
pub(super) type InitialRestrictionsByLog = Vec<(usize, Vec<Restriction>)>;

/// The key of an account's row. All tables are sorted by it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AccountRowKey(pub(super) Bytes);

impl AccountRowKey {
    pub(crate) fn of(realm: &Realm, id: &AccountId) -> Self {
        AccountRowKey(account::key(realm, id))
    }

    /// The account's realm number and ID.
    pub(crate) fn decode(&self) -> Result<account::AccountKey, EngineError> {
        Ok(account::decode_key(&self.0)?)
    }
}

impl AsRef<[u8]> for AccountRowKey {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

#[derive(Clone, Copy)]
enum TableId {
    Steps,
    CreatedLater,
    Notes,
    Identifiers,
    InitialRestrictions,
    LedgerEvents,
}

/// All tables of one history.
pub(crate) struct Tables(ScratchStore);

impl Tables {
    pub(super) fn new(scratch: ScratchStore) -> Self {
        Tables(scratch)
    }

    /// The rows of the meta family that later log entries have written.
    pub(super) fn meta_rows(&self) -> RowCopies<'_> {
        self.rows_of(Family::Meta)
    }

    /// The accounts whose restrictions or merge have changed, as of the last such change.
    pub(crate) fn account_rows(&self) -> RowCopies<'_> {
        self.rows_of(Family::Account)
    }

    /// The credentials that later log entries have written.
    pub(crate) fn credential_rows(&self) -> RowCopies<'_> {
        self.rows_of(Family::Credential)
    }

    /// The changes of each account.
    pub(crate) fn steps(&self) -> StepTable<'_> {
        StepTable(self.table(TableId::Steps))
    }

    /// `true` for an account that was created after the restored state, and has had no merge.
    pub(crate) fn created_later(&self) -> Table<'_, bool> {
        self.table(TableId::CreatedLater)
    }

    pub(super) fn notes(&self) -> Table<'_, AccountNotes> {
        self.table(TableId::Notes)
    }

    /// The claims of all identifiers that an account has had, if they have changed.
    pub(crate) fn identifiers(&self) -> Table<'_, BTreeSet<ClaimRowKey>> {
        self.table(TableId::Identifiers)
    }

    /// The restrictions with which the successors began.
    pub(super) fn initial_restrictions(&self) -> Table<'_, InitialRestrictionsByLog> {
        self.table(TableId::InitialRestrictions)
    }

    /// The later ledger entries about each account. Only a plan fills this table.
    pub(crate) fn ledger_events(&self) -> Table<'_, Vec<LedgerEvent>> {
        self.table(TableId::LedgerEvents)
    }

    /// A view in which the schema finds the [`RowCopies`].
    pub(super) fn view_of_copies(&self) -> Arc<dyn View> {
        self.0.engine.view().into()
    }

    /// The view that has the latest version of a row: that of the copies, or else `restored`.
    /// `None`: the row was deleted.
    pub(super) fn view_with_latest_row(
        &self,
        restored: &Arc<dyn View>,
        family: Family,
        key: &[u8],
    ) -> Result<Option<Arc<dyn View>>, EngineError> {
        let copies = self.view_of_copies();
        Ok(match copies.get(family, key)? {
            Some(row) => (!row.is_empty()).then_some(copies),
            None => Some(restored.clone()),
        })
    }

    fn rows_of(&self, family: Family) -> RowCopies<'_> {
        RowCopies { tables: self, family }
    }

    fn table<V>(&self, id: TableId) -> Table<'_, V> {
        Table {
            tables: self,
            id,
            value: PhantomData,
        }
    }

    fn write(&self, family: Family, key: Bytes, value: Bytes) -> Result<(), EngineError> {
        let mut batch = Batch::default();
        batch.put(family, key, value);
        self.0.engine.write(batch).map(drop)
    }

    /// The rows whose keys begin with `prefix`, in order. They are read in pages, so that no scan
    /// of the store is open while the caller waits for a disk or the backup location.
    fn scan(
        &self,
        family: Family,
        prefix: Bytes,
    ) -> impl Iterator<Item = Result<Row, EngineError>> + use<'_> {
        let (view, mut from) = (self.0.engine.view(), Some(Bound::Included(prefix.clone())));
        // The last byte of a prefix is a table's ID or the separator, so it is not 255.
        let end = prefix
            .split_last()
            .map(|(last, rest)| [rest, &[last + 1]].concat());
        let pages = std::iter::from_fn(move || {
            let start = from.take()?;
            let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            let rows = view.scan(
                family,
                start.as_ref().map(|key| &key[..]),
                end,
                Direction::Forward,
            );
            let page = Vec::from_iter(rows.take(SCAN_PAGE_ROWS));
            if let Some(Ok((last, _))) = page.get(SCAN_PAGE_ROWS - 1) {
                from = Some(Bound::Excluded(last.clone()));
            }
            Some(page)
        });
        pages.flatten()
    }
}

/// The last versions of the cluster's rows of one kind.
pub(crate) struct RowCopies<'t> {
    tables: &'t Tables,
    family: Family,
}

impl<'t> RowCopies<'t> {
    /// Stores the last version of a row. An empty one means that the row was deleted.
    pub(super) fn put(&self, key: impl AsRef<[u8]>, row: Bytes) -> Result<(), EngineError> {
        self.tables
            .write(self.family, Bytes::copy_from_slice(key.as_ref()), row)
    }

    /// Whether a version of the row is stored, even a deleted one.
    pub(super) fn contains(&self, key: &AccountRowKey) -> Result<bool, EngineError> {
        Ok(self.tables.0.engine.view().get(self.family, &key.0)?.is_some())
    }

    /// The accounts that have a row here.
    pub(crate) fn accounts(&self) -> impl Iterator<Item = Result<AccountRowKey, EngineError>> + use<'t> {
        let rows = self.tables.scan(self.family, Bytes::new());
        rows.map(|row| Ok(AccountRowKey(row?.0)))
    }
}

/// One value for each account.
pub(crate) struct Table<'t, V> {
    tables: &'t Tables,
    id: TableId,
    value: PhantomData<V>,
}

impl<'t, V: Serialize + DeserializeOwned> Table<'t, V> {
    pub(crate) fn get(&self, account: &AccountRowKey) -> Result<Option<V>, EngineError> {
        let view = self.tables.0.engine.view();
        let stored = view.get(TABLES_FAMILY, &self.stored_key(&account.0))?;
        stored.map(|json| decode(&json)).transpose()
    }

    pub(super) fn put(&self, account: &AccountRowKey, value: &V) -> Result<(), EngineError> {
        self.write(&account.0, value)
    }

    /// Changes an account's value, which begins as the default.
    pub(crate) fn update(
        &self,
        account: &AccountRowKey,
        change: impl FnOnce(&mut V),
    ) -> Result<(), EngineError>
    where
        V: Default,
    {
        let mut value = self.get(account)?.unwrap_or_default();
        change(&mut value);
        self.put(account, &value)
    }

    /// All accounts with their values.
    pub(crate) fn all(&self) -> impl Iterator<Item = Result<(AccountRowKey, V), EngineError>> + use<'t, V> {
        self.scan(&[])
            .map(|row| row.map(|(key, value)| (AccountRowKey(key), value)))
    }

    /// The accounts that have a value.
    pub(crate) fn accounts(&self) -> impl Iterator<Item = Result<AccountRowKey, EngineError>> + use<'t, V> {
        self.all().map(|row| Ok(row?.0))
    }

    fn stored_key(&self, key: &[u8]) -> Bytes {
        [&[self.id as u8], key].concat().into()
    }

    fn write(&self, key: &[u8], value: &V) -> Result<(), EngineError> {
        let json = serde_json::to_vec(value).map_err(damaged_row_error)?;
        self.tables
            .write(TABLES_FAMILY, self.stored_key(key), json.into())
    }

    fn scan(&self, prefix: &[u8]) -> impl Iterator<Item = Result<(Bytes, V), EngineError>> + use<'t, V> {
        let rows = self.tables.scan(TABLES_FAMILY, self.stored_key(prefix));
        rows.map(|row| row.and_then(|(key, json)| Ok((key.slice(1..), decode(&json)?))))
    }
}

/// The steps of each account. The key is the account's, the separator, and the step's number.
pub(crate) struct StepTable<'t>(Table<'t, Step>);

impl<'t> StepTable<'t> {
    pub(super) fn add(&self, account: &AccountRowKey, step: &Step) -> Result<(), EngineError> {
        let key = [&account.0[..], STEP_KEY_SEPARATOR, &step.number.to_be_bytes()].concat();
        self.0.write(&key, step)
    }

    /// The steps of one account, oldest first.
    pub(super) fn of(&self, account: &AccountRowKey) -> Result<Vec<Step>, EngineError> {
        let rows = self.0.scan(&[&account.0[..], STEP_KEY_SEPARATOR].concat());
        rows.map(|row| Ok(row?.1)).collect()
    }

    /// All steps with their accounts. Those of one account follow each other, oldest first.
    pub(crate) fn all(&self) -> impl Iterator<Item = Result<(AccountRowKey, Step), EngineError>> + use<'t> {
        self.0.scan(&[]).map(|row| {
            let (key, step) = row?;
            let account = key.slice(..key.len() - STEP_KEY_SEPARATOR.len() - size_of_val(&step.number));
            Ok((AccountRowKey(account), step))
        })
    }
}

fn decode<V: DeserializeOwned>(json: &[u8]) -> Result<V, EngineError> {
    serde_json::from_slice(json).map_err(damaged_row_error)
}

#[cfg(all(test, not(madsim)))]
#[allow(clippy::unwrap_used, reason = "helpers of tests panic, too")]
mod tests {
    use holdfast_storage_testing::faulty::FaultyDisk;

    use super::*;
    use crate::account_history::Action;

    fn empty_tables() -> Tables {
        Tables::new(ScratchStore {
            engine: Arc::new(FaultyDisk::new(1).open().unwrap()),
            guard: Box::new(()),
        })
    }

    fn key(text: &str) -> AccountRowKey {
        AccountRowKey(Bytes::copy_from_slice(text.as_bytes()))
    }

    #[test]
    fn a_scan_has_each_account_of_its_table_once() {
        for count in [0, 1, SCAN_PAGE_ROWS, 2 * SCAN_PAGE_ROWS + 1] {
            let (tables, keys) = (
                empty_tables(),
                Vec::from_iter((0..count).map(|n| key(&format!("{n:05}")))),
            );
            for key in &keys {
                tables.notes().put(key, &AccountNotes::default()).unwrap();
                tables.account_rows().put(key, Bytes::new()).unwrap();
            }
            // These tables lie before and after the notes.
            tables.created_later().put(&key("z"), &true).unwrap();
            tables.identifiers().put(&key("0"), &BTreeSet::new()).unwrap();
            assert_eq!(
                Vec::from_iter(tables.notes().accounts().map(Result::unwrap)),
                keys
            );
            assert_eq!(
                Vec::from_iter(tables.account_rows().accounts().map(Result::unwrap)),
                keys
            );
            assert_eq!(tables.credential_rows().accounts().count(), 0);
        }
    }

    #[test]
    fn accounts_whose_ids_begin_alike_keep_their_own_steps() {
        let tables = empty_tables();
        // The number 47 is the byte of the separator.
        for (account, number) in [("ann", 47), ("ann-2", 48), ("ann0", 49), ("ann", 256)] {
            let step = Step {
                number,
                log: 0,
                index: 1,
                action: Action::Erase,
                authors: Vec::new(),
                is_spared: false,
            };
            tables.steps().add(&key(account), &step).unwrap();
        }
        let own = tables.steps().of(&key("ann")).unwrap();
        assert_eq!(Vec::from_iter(own.iter().map(|step| step.number)), [47, 256]);
        let owners = Vec::from_iter(tables.steps().all().map(|row| row.unwrap().0));
        assert_eq!(owners, ["ann-2", "ann", "ann", "ann0"].map(key));
    }
}
