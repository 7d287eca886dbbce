//! Reads the history of one account from the backups. The running cluster is asked which accounts
//! have been erased since, so that their data is not shown.

use std::collections::BTreeSet;

use holdfast_accounts::{ChangeKind, SESSIONS_FIELD};
use holdfast_client::v1;
use holdfast_formats::json::account_id;
use holdfast_storage::schema::{account, ledger};
use holdfast_types::{AccountId, Millis};
use holdfast_wire::convert::changes;

use crate::archive::Archive;
use crate::blame::event_touches;
use crate::field::is_same_value;
use crate::histories::RowHistories;
use crate::survey::{Event, JobScan};
use crate::timeline::{Entry, Timeline};
use crate::{Backups, Change, Cluster, Error, Field, Job, Outcome};

/// An account at a point in time, and its changes since then.
pub struct ArchivedHistory {
    /// The account at that point in time.
    ///
    /// This is an error if the account did not exist then, or held data of a person who has been
    /// erased since.
    pub account: Result<v1::Account, Error>,
    /// The changes since then, oldest first.
    pub steps: Vec<PastChange>,
    /// The time after which `steps` begins.
    pub since: Millis,
    /// Whether the cluster was restored from a backup. `steps` then begins after the restore.
    pub is_restored: bool,
    /// How many files of the full backup were read.
    pub files_read: u64,
}

/// What one log entry did to an account.
pub struct PastChange {
    /// Who made the change, and why. Item keys are omitted.
    pub events: Vec<v1::AccountChange>,
    /// The changed values. `None`: they are hidden, because some may belong to an erased person.
    pub changes: Option<Vec<Change>>,
}

impl ArchivedHistory {
    /// Reads the history of an account since `moment`, or else since the oldest backup. With
    /// `include_encrypted`, the history includes credentials and items, which are encrypted.
    ///
    /// # Errors
    /// If the person was erased, or the backups do not reach from `moment` to the present.
    pub async fn read(
        cluster: &Cluster,
        backups: Backups,
        id: &str,
        moment: Option<Millis>,
        include_encrypted: bool,
    ) -> Result<Self, Error> {
        let erased = || Error::NotFound(format!("account {id} was purged, so its past is not shown"));
        let live = cluster.account(id).await?.ok_or_else(erased)?;
        let stored = AccountId::of_owner(live.account_id).map_err(|error| Error::Invalid(error.reason))?;
        let mut archive = Archive::open(cluster, backups, moment).await?;
        let job = Job {
            corrections: archive.clock_corrections().await?,
            accounts: [stored.clone()].into(),
            since: moment.unwrap_or_default().plus(1),
            ..Job::default()
        };
        let mut survey = JobScan::scan_log(&archive, &job, include_encrypted).await?;
        survey.wanted.add(&survey.realm.value, &stored);
        let mut histories = RowHistories::read(&mut archive, &survey, Vec::new(), usize::MAX).await?;
        // The ID may name the realm itself, which owns items but has no account row. Its history
        // may then be empty.
        let empty = stored
            .is_realm()
            .then(|| (account::key(&survey.realm.value, &stored).to_vec(), Vec::new()));
        let mut timeline = Timeline::new(
            &survey,
            histories
                .pop()
                .or(empty)
                .ok_or_else(Error::diverged_history_error)?,
        )?;
        let absent = || Error::NotFound(format!("account {id} did not exist at that time"));
        let mut past = ArchivedHistory {
            account: timeline.account.clone().ok_or_else(absent),
            steps: Vec::new(),
            since: moment.or(archive.manifest.shard()?.time()).unwrap_or_default(),
            is_restored: !ledger::stages(&archive.meta)?.value.ancestors.is_empty(),
            files_read: archive.files_read,
        };
        let message = |event: &Event| v1::AccountChange {
            items: Vec::new(),
            ..changes::to_message(&survey.realm.value.id, event.stamp.millis(), event.value.clone())
        };
        while let Some(mut entry) = timeline.next_entry()? {
            if entry.events.is_empty() {
                continue;
            }
            prepare_for_display(&mut entry);
            past.steps.push(PastChange {
                events: entry.events.iter().map(message).collect(),
                changes: Some(entry.changes),
            });
            for event in entry
                .events
                .iter()
                .filter(|event| event.value.kind == ChangeKind::MergeUndone)
            {
                if let Some(other) = &event.value.other_account
                    && is_account_or_survivor_purged(cluster, other.as_str()).await?
                {
                    past.hide_values_since_merge(&cluster.account_resource_name(other.as_str()));
                }
            }
        }
        if timeline
            .account
            .is_none_or(|last| last.create_time != live.create_time)
        {
            return Err(Error::diverged_history_error());
        }
        if is_account_or_survivor_purged(cluster, id).await? {
            return Err(erased());
        }
        Ok(past)
    }

    /// Hides all values since the merge with the account `other`.
    fn hide_values_since_merge(&mut self, other: &str) {
        for step in self.steps.iter_mut().rev() {
            step.changes = None;
            for context in step.events.iter_mut().filter_map(|event| event.context.as_mut()) {
                context.reason.clear();
            }
            let first = step.events.iter().find(|event| event.other_account == other);
            if first.is_some_and(|event| event.kind() == v1::ChangeKind::Merged) {
                return;
            }
        }
        let why = "at that time, the account was merged with one that has been purged since";
        self.account = Err(Error::NotFound(why.into()));
    }
}

/// Drops changes that affect only timestamps, and adds a change if sessions were ended, because no
/// field shows that.
fn prepare_for_display(entry: &mut Entry) {
    entry
        .changes
        .retain(|change| !is_same_value(change.from.as_ref(), change.to.as_ref()));
    let sessions = Field::Other(SESSIONS_FIELD.into());
    if entry.events.iter().any(|event| event_touches(event, &sessions)) {
        entry.changes.push(Change {
            outcome: Outcome::Done,
            ..Change::planned(sessions, None, None)
        });
    }
}

/// Whether an account, or the survivor that it was merged into, has been purged.
async fn is_account_or_survivor_purged(cluster: &Cluster, id: &str) -> Result<bool, Error> {
    let (mut id, mut seen) = (id.to_owned(), BTreeSet::new());
    while seen.insert(id.clone())
        && let Some(account) = cluster.account(&id).await?
    {
        if account.merged_into.is_empty() {
            return Ok(false);
        }
        id = account_id(&account.merged_into);
    }
    Ok(true)
}
