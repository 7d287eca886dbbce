//! A plan under construction. It records a guard for each row that is read, and collects writes.

mod losses;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_types::{
    Account, AccountId, CanonicalIdentifier, Credential, Erasure, ExpectedRowState, Feature, IdentifierKind,
    Item, LoginActivity, Millis, Refusal, Rejection, RequestId, Stamp, Usage, UsageOwner,
};

use crate::check::Check;
use crate::items::ItemWorkingSet;
use crate::limits::RECORD_BYTES_MAX;
use crate::{
    ChangeKind, Claim, Context, ItemKey, ItemStepResults, Kind, Lifecycle, Operation, Outcome, Plan, Request,
    RequiredRight, Row, RowKey, Versioned, View, kind,
};

pub(crate) use losses::OtherAccountChange;

/// The initial capacity for guards. Most plans read no more rows than this.
const GUARDS_CAPACITY: usize = 8;

/// Why an operation ends without an effect.
pub(crate) enum OperationError<E> {
    Refused(Refusal),
    Rejected(Rejection),
    View(E),
    Inconsistent(String),
}

/// The result of an operation, or of one of its steps, on the view `V`.
pub(crate) type OpResult<T, V> = Result<T, OperationError<<V as View>::Error>>;

impl<E> From<Refusal> for OperationError<E> {
    fn from(refusal: Refusal) -> Self {
        OperationError::Refused(refusal)
    }
}

impl<E> From<Rejection> for OperationError<E> {
    fn from(rejection: Rejection) -> Self {
        OperationError::Rejected(rejection)
    }
}

/// The effect of an operation on its account. `evaluate` then sets the revision and the update
/// time.
pub(crate) struct AccountEffect {
    /// The account as it was read. `None` if the operation creates the account or leaves it
    /// unchanged.
    pub(crate) before: Option<Account>,
    /// The account after the operation.
    pub(crate) after: Account,
    /// The kind of change. `None` if an import skips the account because it exists.
    pub(crate) kind: Option<ChangeKind>,
    /// The reason to write to the change log, for a change that Holdfast makes itself. `None`: the
    /// request's reason is used.
    pub(crate) reason: Option<&'static str>,
    /// The kind of identifier that the change event names, if the change concerns an identifier but
    /// leaves the account's identifier list unchanged.
    pub(crate) about: Option<IdentifierKind>,
    /// What a transaction did with items.
    pub(crate) items: Option<ItemStepResults>,
    /// Set if part of the request was refused. The rest still takes effect.
    pub(crate) refusal: Option<Refusal>,
}

impl AccountEffect {
    pub(crate) fn new(kind: ChangeKind, before: Option<Account>, after: Account) -> Self {
        AccountEffect {
            before,
            after,
            kind: Some(kind),
            reason: None,
            about: None,
            items: None,
            refusal: None,
        }
    }

    /// Sets the reason for the change log.
    pub(crate) fn with_reason(self, reason: &'static str) -> Self {
        AccountEffect {
            reason: Some(reason),
            ..self
        }
    }

    /// A change that concerns an identifier of this kind, but leaves the account's record as it is.
    pub(crate) fn for_identifier_event(
        kind: ChangeKind,
        account: Account,
        identifier: IdentifierKind,
    ) -> Self {
        AccountEffect {
            about: Some(identifier),
            ..AccountEffect::new(kind, Some(account.clone()), account)
        }
    }

    pub(crate) fn unchanged_account(account: Account) -> Self {
        AccountEffect {
            before: None,
            after: account,
            kind: None,
            reason: None,
            about: None,
            items: None,
            refusal: None,
        }
    }
}

/// The credentials of an account before and after a plan.
pub(crate) struct CredentialChange {
    pub(crate) account: AccountId,
    pub(crate) before: Vec<Credential>,
    pub(crate) after: Vec<Credential>,
}

pub(crate) struct PlanDraft<'a, V: View> {
    view: &'a V,
    pub(crate) ctx: &'a Context<'a>,
    pub(crate) request: &'a Request,
    pub(crate) check: Check<'a>,
    guards: Vec<(RowKey, ExpectedRowState)>,
    writes: Vec<(RowKey, Option<Row>)>,
    losses: Vec<losses::AccountLosingIdentifiers>,
    /// The credentials of accounts as they were read.
    credentials_read: BTreeMap<AccountId, Vec<Credential>>,
    rights: BTreeSet<RequiredRight>,
    growth: BTreeMap<UsageOwner, Usage>,
    erasures: Vec<Erasure>,
    /// The accounts whose sessions the plan ends explicitly, regardless of how their records
    /// change.
    sessions_ended: BTreeSet<AccountId>,
    pub(crate) working_set: ItemWorkingSet,
    /// See [`Plan::protective_bytes`].
    pub(crate) protective_bytes: i64,
    /// See [`Plan::valid_until`].
    pub(crate) valid_until: Option<Millis>,
    pub(crate) taken: Vec<(ItemKey, Item)>,
    /// See [`Plan::credentials_ignored`].
    pub(crate) credentials_ignored: u32,
}

impl<'a, V: View> PlanDraft<'a, V> {
    pub(crate) fn new(view: &'a V, ctx: &'a Context<'a>, request: &'a Request) -> Self {
        PlanDraft {
            view,
            ctx,
            request,
            check: Check::new(ctx),
            guards: Vec::with_capacity(GUARDS_CAPACITY),
            writes: Vec::new(),
            losses: Vec::new(),
            credentials_read: BTreeMap::new(),
            rights: BTreeSet::new(),
            growth: BTreeMap::new(),
            erasures: Vec::new(),
            sessions_ended: BTreeSet::new(),
            working_set: ItemWorkingSet::default(),
            protective_bytes: 0,
            valid_until: None,
            taken: Vec::new(),
            credentials_ignored: 0,
        }
    }

    /// Whether the cluster has this feature, which it does once the upgrade is final.
    pub(crate) fn has_feature(&self, feature: Feature) -> bool {
        feature.is_available_at(self.view.feature_level())
    }

    /// Reads a stored row, or `None`, and adds a guard for it to the plan.
    pub(crate) fn find_row<K: Kind>(&mut self, key: &K::Key) -> OpResult<Option<K::Value>, V> {
        self.find_row_with_view_error::<K>(key)
            .map_err(OperationError::View)
    }

    /// Like [`Self::find_row`], but an absent row yields the default (empty) value.
    pub(crate) fn read_or_default<K: Kind<Value: Default>>(&mut self, key: &K::Key) -> OpResult<K::Value, V> {
        Ok(self.find_row::<K>(key)?.unwrap_or_default())
    }

    /// Like `read_or_default`, but includes the plan's pending writes.
    pub(crate) fn read_with_pending_writes<K: Kind<Value: Default>>(
        &mut self,
        key: &K::Key,
    ) -> OpResult<K::Value, V> {
        match self.pending_write(&K::key(key.clone())) {
            Some(row) => Ok(row.cloned().map(K::value).unwrap_or_default()),
            None => self.read_or_default::<K>(key),
        }
    }

    /// Like [`Self::find_row`], but returns the view's own error type instead of an operation's.
    pub(crate) fn find_row_with_view_error<K: Kind>(
        &mut self,
        key: &K::Key,
    ) -> Result<Option<K::Value>, V::Error> {
        let key = K::key(key.clone());
        let row = self.view.row(&key)?;
        Ok(self.add_guard(key, row).map(K::value))
    }

    /// The request's account, or its tombstone if it was purged.
    pub(crate) fn account(&mut self) -> OpResult<Option<Account>, V> {
        self.account_by_id(&self.request.account)
    }

    /// The account with this id, or its tombstone if it was purged.
    pub(crate) fn account_by_id(&mut self, id: &AccountId) -> OpResult<Option<Account>, V> {
        self.find_row::<kind::Account>(id)
    }

    /// Reads an account's state and revision, and adds a guard. The result may lack the personal
    /// data.
    pub(crate) fn read_account_for_state(&mut self, id: &AccountId) -> OpResult<Option<Account>, V> {
        let row = self.view.account_header(id).map_err(OperationError::View)?;
        Ok(self.add_guard(RowKey::Account(id.clone()), row))
    }

    pub(crate) fn claim(&mut self, identifier: &CanonicalIdentifier) -> OpResult<Option<Claim>, V> {
        self.find_row::<kind::Claim>(identifier)
    }

    /// Whether the plan already writes this claim.
    pub(crate) fn writes_claim(&self, identifier: &CanonicalIdentifier) -> bool {
        let bytes = identifier.claim_bytes();
        let is_it = |key: &RowKey| matches!(key, RowKey::Claim(written) if written.claim_bytes() == bytes);
        self.writes.iter().any(|(key, _)| is_it(key))
    }

    /// Reads the claim on another canonical form of an identifier (from older or newer
    /// normalisation rules), without adding a guard. No guard is needed: an account that takes an
    /// identifier in an older form also writes the claim on the current form. So if two plans take
    /// the same identifier, each has a guard on a claim that the other plan writes.
    pub(crate) fn read_claim_unguarded(&self, form: &CanonicalIdentifier) -> OpResult<Option<Claim>, V> {
        let row = self.view.claim(form).map_err(OperationError::View)?;
        Ok(row.map(|row| row.value))
    }

    /// Reads another account without making the plan depend on it (no guard). It is used only to
    /// inspect the owner of a claim.
    pub(crate) fn read_account_unguarded(&self, id: &AccountId) -> OpResult<Option<Account>, V> {
        let row = self.view.account(id).map_err(OperationError::View)?;
        Ok(row.map(|row| row.value))
    }

    /// The credentials of the request's account.
    pub(crate) fn credentials(&mut self) -> OpResult<Vec<Credential>, V> {
        let request = self.request;
        self.credentials_of(&request.account)
    }

    /// The credentials of this account before the plan, with their last use times filled in.
    pub(crate) fn credentials_of(&mut self, id: &AccountId) -> OpResult<Vec<Credential>, V> {
        let activity = self.read_or_default::<kind::Activity>(id)?;
        self.credentials_with_last_use(id, &activity)
    }

    /// Like [`Self::credentials_of`], but takes the last use time from `activity`, the stored login
    /// activity that the caller has already read.
    pub(crate) fn credentials_with_last_use(
        &mut self,
        id: &AccountId,
        activity: &LoginActivity,
    ) -> OpResult<Vec<Credential>, V> {
        let mut found = self.read_or_default::<kind::Credentials>(id)?;
        activity.fill_password_last_use(&mut found);
        self.credentials_read.insert(id.clone(), found.clone());
        Ok(found)
    }

    /// The credentials before and after the plan, for each account whose credentials were read or
    /// written. Only a new account's credentials are written without being read.
    pub(crate) fn credential_changes(&self) -> Vec<CredentialChange> {
        let written = self.writes.iter().filter_map(|(key, _)| match key {
            RowKey::Credentials(id) => Some(id),
            _ => None,
        });
        let accounts: BTreeSet<&AccountId> = written.chain(self.credentials_read.keys()).collect();
        let change = |account: &AccountId| {
            let before = self.credentials_read.get(account).cloned().unwrap_or_default();
            let after = match self.pending_write(&RowKey::Credentials(account.clone())) {
                Some(Some(Row::Credentials(after))) => after.clone(),
                Some(_) => Vec::new(),
                None => before.clone(),
            };
            CredentialChange {
                account: account.clone(),
                before,
                after,
            }
        };
        accounts.into_iter().map(change).collect()
    }

    /// The version stamp that a row had when the plan read it. `None`: the row does not exist, or
    /// was not read.
    pub(crate) fn row_stamp_when_read(&self, key: &RowKey) -> Option<Stamp> {
        let (_, expect) = self.guards.iter().find(|(guarded, _)| guarded == key)?;
        match expect {
            ExpectedRowState::Stamp(stamp) => Some(*stamp),
            ExpectedRowState::Absent => None,
        }
    }

    /// The maximum size of the account's record, in bytes. The realm's limit does not apply when an
    /// account is restored or unmerged, because it may have been lowered since the account was
    /// created.
    pub(crate) fn record_bytes_max(&self) -> u64 {
        let limit = match self.request.operation {
            Operation::Restore { .. } | Operation::Lifecycle(Lifecycle::UndoMerge) => RECORD_BYTES_MAX,
            _ => self.ctx.realm.config.max_record_bytes,
        };
        u64::from(limit)
    }

    /// The change-event field names, such as `credentials`, of the account's auxiliary rows that
    /// the plan writes or deletes.
    pub(crate) fn changed_auxiliary_fields(&self, account: &AccountId) -> Vec<&'static str> {
        let name = |(key, _): &(RowKey, _)| match key {
            RowKey::Credentials(of) if of == account => Some("credentials"),
            RowKey::Consents(of) if of == account => Some("consents"),
            _ => None,
        };
        self.writes.iter().filter_map(name).collect()
    }

    /// Records that the caller needs this right for the plan.
    pub(crate) fn add_required_right(&mut self, right: RequiredRight) {
        self.rights.insert(right);
    }

    /// Records a change in storage usage.
    pub(crate) fn add_usage(&mut self, payer: UsageOwner, by: Usage) {
        let sum = self.growth.entry(payer).or_default();
        *sum = *sum + by;
    }

    /// Adds an entry to the erasure ledger.
    pub(crate) fn log_erasure(&mut self, erasure: Erasure) {
        self.erasures.push(erasure);
    }

    /// Ends the sessions of an account that the plan writes.
    pub(crate) fn end_sessions(&mut self, account: &AccountId) {
        self.sessions_ended.insert(account.clone());
    }

    pub(crate) fn ends_sessions(&self, account: &AccountId) -> bool {
        self.sessions_ended.contains(account)
    }

    /// The plan's pending write to this row. `None`: there is none. `Some(None)`: a delete.
    pub(crate) fn pending_write(&self, key: &RowKey) -> Option<Option<&Row>> {
        let write = self.writes.iter().find(|(written, _)| written == key);
        write.map(|(_, row)| row.as_ref())
    }

    pub(crate) fn put(&mut self, key: RowKey, row: Row) {
        self.write(key, Some(row));
    }

    pub(crate) fn delete(&mut self, key: RowKey) {
        self.write(key, None);
    }

    /// Adds a write or delete, replacing any earlier one for this row: a plan writes each row once.
    fn write(&mut self, key: RowKey, row: Option<Row>) {
        match self.writes.iter_mut().find(|(written, _)| *written == key) {
            Some((_, written)) => *written = row,
            None => self.writes.push((key, row)),
        }
    }

    /// Writes or deletes a row that nothing else in the plan writes.
    pub(crate) fn append_write(&mut self, key: RowKey, row: Option<Row>) {
        self.writes.push((key, row));
    }

    /// Discards all pending writes and their side effects, but keeps the guards.
    pub(crate) fn discard_writes(&mut self) {
        self.writes.clear();
        self.losses.clear();
        self.rights.clear();
        self.growth.clear();
        self.protective_bytes = 0;
        self.erasures.clear();
        self.sessions_ended.clear();
        self.working_set = ItemWorkingSet::default();
        self.taken.clear();
    }

    /// Builds the plan. The caller adds the events and the resulting account.
    pub(crate) fn into_plan(mut self, outcome: Outcome) -> Plan {
        self.growth.retain(|_, by| *by != Usage::default());
        Plan {
            guards: self.guards,
            writes: self.writes,
            events: Vec::new(),
            outcome,
            account_after: None,
            request_birth: self.request.request_id.map(RequestId::birth),
            rights: self.rights,
            growth: self.growth,
            protective_bytes: self.protective_bytes,
            erasures: self.erasures,
            valid_until: self.valid_until,
            taken: self.taken,
            credentials_ignored: self.credentials_ignored,
        }
    }

    fn add_guard<T>(&mut self, key: RowKey, row: Option<Versioned<T>>) -> Option<T> {
        let (expect, value) = match row {
            None => (ExpectedRowState::Absent, None),
            Some(Versioned { value, stamp }) => (ExpectedRowState::Stamp(stamp), Some(value)),
        };
        if self.guards.iter().all(|(guarded, _)| *guarded != key) {
            self.guards.push((key, expect));
        }
        value
    }
}
