//! The planned changes of one account, and their results.

use std::collections::BTreeMap;

use crate::field::restriction_expiry_sort_key;
use crate::{Field, Value};

/// The changes of one account.
#[derive(Default)]
pub struct Edit {
    /// The account's id.
    pub account: String,
    /// The changes of the account's fields.
    pub changes: Vec<Change>,
    /// Whether an undo ends the account's sessions.
    pub ends_sessions: bool,
    /// Whether someone else added an identifier or a credential after the job had added one. That
    /// later login method may be an attacker's.
    pub(crate) has_later_login_method: bool,
    /// The revision that the account must have when the edit is written.
    pub(crate) revision: u64,
    /// The account's labels at `revision`. They are needed because a request can only replace all
    /// labels at once.
    pub(crate) labels: BTreeMap<String, String>,
}

/// The change of one field.
pub struct Change {
    /// The field that is changed.
    pub field: Field,
    /// The field's value before the change. `None`: it was absent.
    pub from: Option<Value>,
    /// The field's value after the change. `None`: it is absent.
    pub to: Option<Value>,
    /// The result of the change.
    pub outcome: Outcome,
    /// The number of the atomic group that this change is reverted with, if any. Before the groups
    /// are built, it is the index of the change's `ChangesRevertedTogether` instead.
    pub(crate) atomic_group: Option<u64>,
}

/// The result of a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The change has not been sent.
    Planned,
    /// The change was written.
    Done,
    /// The field is left unchanged because of a conflict.
    Left(Conflict),
}

/// Why a field is left unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum Conflict {
    #[error("another change has touched it since")]
    Changed,
    #[error("it has changed while this command ran; run it again")]
    Meanwhile,
    #[error("another change is in the same log entry, so the value between them is not known")]
    SameEntry,
    #[error("a merge may have moved it")]
    Merged,
    #[error("it was merged into account {0}, which may have the job's values now")]
    MergedInto(String),
    #[error("the account was purged")]
    Purged,
    #[error("the account waits for its purge")]
    Deleted,
    #[error("the new account has been used since")]
    Used,
    #[error("a taken item never comes back")]
    Taken,
    #[error("account {0} has the identifier now")]
    IdentifierTaken(String),
    #[error("this kind of change is not undone")]
    NotUndone,
    #[error("this would lift or shorten a restriction, which needs --lift-restrictions")]
    LiftsRestriction,
    #[error("this would bring a secret back, which needs --restore-credentials")]
    RestoresSecret,
    #[error("it may stand in for a deletion, restriction or credential that could not be brought back")]
    Replacement,
    #[error("its credentials can go back only after the undeletion; restrict the account first")]
    Unprotected,
    #[error("it can only go back together with a change of account {0}, which stays")]
    Tied(String),
    #[error("its request has also changed account {0}, which --account leaves out")]
    NotSelected(String),
    #[error("its transaction may also have changed the collection {0}, which had no feed")]
    NoFeed(String),
    #[error("it is tied to other changes, and no single request can take all back: {0}")]
    NotAtomic(&'static str),
    #[error("{0}")]
    Refused(String),
}

impl Conflict {
    /// A stable name, for scripts.
    pub fn name(&self) -> &'static str {
        match self {
            Conflict::Changed => "CHANGED",
            Conflict::Meanwhile => "CHANGED_MEANWHILE",
            Conflict::SameEntry => "SAME_ENTRY",
            Conflict::Merged | Conflict::MergedInto(_) => "MERGED",
            Conflict::Purged => "PURGED",
            Conflict::Deleted => "DELETED",
            Conflict::Used => "USED",
            Conflict::Taken => "ITEM_TAKEN",
            Conflict::IdentifierTaken(_) => "IDENTIFIER_TAKEN",
            Conflict::NotUndone => "NOT_UNDONE",
            Conflict::LiftsRestriction => "LIFTS_RESTRICTION",
            Conflict::RestoresSecret => "RESTORES_SECRET",
            Conflict::Replacement => "REPLACEMENT",
            Conflict::Unprotected => "UNPROTECTED",
            Conflict::Tied(_) | Conflict::NotSelected(_) => "TIED",
            Conflict::NoFeed(_) => "NO_FEED",
            Conflict::NotAtomic(_) => "NOT_ATOMIC",
            Conflict::Refused(_) => "REFUSED",
        }
    }
}

impl Change {
    pub(crate) fn planned(field: Field, from: Option<Value>, to: Option<Value>) -> Self {
        Change {
            field,
            from,
            to,
            outcome: Outcome::Planned,
            atomic_group: None,
        }
    }

    /// Whether the change removes or shortens a restriction.
    pub(crate) fn lifts_restriction(&self) -> bool {
        match (&self.from, &self.to) {
            (Some(Value::Restriction(from)), Some(Value::Restriction(to))) => {
                restriction_expiry_sort_key(to) < restriction_expiry_sort_key(from)
            }
            (from, _) => matches!(from, Some(Value::Restriction(_))),
        }
    }

    /// Whether the change sets a restriction without shortening it.
    pub(crate) fn adds_restriction(&self) -> bool {
        matches!(self.to, Some(Value::Restriction(_))) && !self.lifts_restriction()
    }

    /// Applies the change to `labels`, if its field is a label.
    pub(crate) fn apply_to_labels(&self, labels: &mut BTreeMap<String, String>) {
        match (&self.field, &self.to) {
            (Field::Label(name), Some(Value::Text(to))) => drop(labels.insert(name.clone(), to.clone())),
            (Field::Label(name), _) => drop(labels.remove(name)),
            _ => {}
        }
    }

    /// A skipped change that reports only a name and a conflict, without values.
    pub(crate) fn skipped(name: impl Into<String>, conflict: Conflict) -> Self {
        Change {
            outcome: Outcome::Left(conflict),
            ..Change::planned(Field::Other(name.into()), None, None)
        }
    }
}

impl Edit {
    pub(crate) fn planned_changes_mut(&mut self) -> impl Iterator<Item = &mut Change> {
        self.changes
            .iter_mut()
            .filter(|change| change.outcome == Outcome::Planned)
    }

    /// Updates the expected revision and labels after a request wrote the changes at `positions`.
    pub(crate) fn update_expected_state(&mut self, positions: &[usize]) {
        let written = || positions.iter().map(|at| &self.changes[*at]);
        self.revision += u64::from(written().any(|change| !matches!(change.field, Field::Item(..))));
        written().for_each(|change| change.apply_to_labels(&mut self.labels));
    }

    /// Skips the planned changes that match `is_hit`, with `conflict` as the reason.
    pub(crate) fn skip_changes(&mut self, conflict: &Conflict, is_hit: impl Fn(&Change) -> bool) {
        for change in self.planned_changes_mut().filter(|change| is_hit(change)) {
            change.outcome = Outcome::Left(conflict.clone());
        }
    }

    /// Skips the whole account. All values are dropped, because the person may have been erased.
    pub(crate) fn skip_account(&mut self, conflict: Conflict) {
        self.changes = vec![Change::skipped("account", conflict)];
    }
}
