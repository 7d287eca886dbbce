//! The list of *protected* rows, whose data was never copied to their accounts.
//!
//! Such a row is unreadable, soft-deleted, or hidden by the view. It may have a ban, a password or
//! a consent withdrawal that Holdfast does not know, and `put_back` could overwrite that. So the
//! changes of its account are [withheld](crate::withheld).
//!
//! Before the switch, `run` lists the rows that it copies, and `verify` all others. After the
//! switch, clearing the soft-delete flag or changing the account does not end the protection. It
//! ends once the row is gone, equals its account, or has been [settled](crate::settle).

use std::collections::{BTreeMap, BTreeSet};

use tokio_postgres::{Client, Row};

use crate::hidden::{self, PageRange};
use crate::problems::{KIND_DIFFERS, Problem};
use crate::released;
use crate::session::Session;
use crate::state::State;
use crate::view::{User, Users};
use crate::{RetryableResult, queue};

/// Why a row is protected.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProtectionReason {
    /// The source row was soft-deleted or hidden by the view, and `run` has not seen a live account
    /// for this user since.
    SoftDeleted,
    /// The row's data was never copied, so its account has the restriction `source_unreadable`.
    Uncopied,
    /// The account has the row's data, but has inherited `source_unreadable` through a merge.
    Inherited,
}

impl ProtectionReason {
    const ALL: [ProtectionReason; 3] = [
        ProtectionReason::SoftDeleted,
        ProtectionReason::Uncopied,
        ProtectionReason::Inherited,
    ];

    fn name(self) -> &'static str {
        match self {
            ProtectionReason::SoftDeleted => "marked",
            ProtectionReason::Uncopied => "unread",
            ProtectionReason::Inherited => "inherited",
        }
    }
}

/// An entry in the list of protected rows.
#[derive(Clone, Copy)]
pub(crate) struct RowProtection {
    pub(crate) reason: ProtectionReason,
    /// Set by `holdfast move settle`. The account's changes after this revision are replicated to
    /// the source row again.
    pub(crate) settled: Option<u64>,
}

pub(crate) type ProtectionsByUser = BTreeMap<String, RowProtection>;

/// The entries of these users in the list of protected rows.
pub(crate) async fn read_protections(db: &Client, ids: &[String]) -> RetryableResult<ProtectionsByUser> {
    let sql =
        "SELECT user_id, reason, settled_revision FROM holdfast_move.protected WHERE user_id = ANY ($1)";
    let listed = |row: &Row| RowProtection {
        reason: (ProtectionReason::ALL
            .into_iter()
            .find(|one| one.name() == row.get::<_, &str>(1)))
        .unwrap_or(ProtectionReason::SoftDeleted),
        settled: row.get::<_, Option<i64>>(2).map(i64::unsigned_abs),
    };
    let rows = db.query(sql, &[&ids]).await?;
    Ok(rows.iter().map(|row| (row.get(0), listed(row))).collect())
}

/// Adds the users in `listed` to the list of protected rows, each with its reason, and removes the
/// `others`.
pub(crate) async fn update_protected_list(
    db: &Client,
    listed: &BTreeMap<String, ProtectionReason>,
    others: &[String],
) -> RetryableResult<()> {
    let sql = "WITH removed AS (DELETE FROM holdfast_move.protected WHERE user_id = ANY ($3) AND user_id <> ALL ($1))
               INSERT INTO holdfast_move.protected (user_id, reason) SELECT * FROM unnest($1::text[], $2::text[])
               ON CONFLICT (user_id) DO UPDATE SET reason = excluded.reason";
    let (ids, reasons): (Vec<_>, Vec<_>) = listed.iter().map(|(id, reason)| (id, reason.name())).unzip();
    Ok(db.execute(sql, &[&ids, &reasons, &others]).await.map(drop)?)
}

/// Updates the list with the problems `found` by an import or a comparison of these users. Hidden
/// users must already be [treated as soft-deleted](hidden::mark_hidden_users_soft_deleted).
pub(crate) async fn update_protected_list_from_problems(
    db: &Client,
    users: &Users,
    found: &[Problem],
    is_switched: bool,
) -> RetryableResult<()> {
    if users.is_empty() {
        return Ok(());
    }
    let found: BTreeMap<&String, &Problem> = found.iter().map(|one| (&one.user_id, one)).collect();
    let (mut added, mut removed) = (BTreeMap::new(), Vec::new());
    for (id, user) in users {
        let problem = found.get(id);
        if user.is_soft_deleted() || problem.is_some_and(|one| one.is_uncopied()) {
            // After the cutover, add no rows to the list. A row that becomes soft-deleted or
            // unreadable then was written by `put_back` itself.
            let reason = if user.is_soft_deleted() {
                ProtectionReason::SoftDeleted
            } else {
                ProtectionReason::Uncopied
            };
            added.extend((!is_switched).then(|| (id.clone(), reason)));
        } else if !user.has_row() || problem.is_none_or(|one| one.kind != KIND_DIFFERS) {
            removed.push(id.clone());
        }
    }
    update_protected_list(db, &added, &removed).await
}

impl Session<'_> {
    /// Adds a page's soft-deleted and unreadable rows to the list of protected rows, unless the
    /// migration's epoch is no longer `epoch`.
    pub(crate) async fn protect_uncopied_rows_in_page(
        &self,
        db: &Client,
        page: &Users,
        epoch: i64,
    ) -> RetryableResult<()> {
        let ids = page.keys().filter(|id| !matches!(page[*id], User::Present(_)));
        self.add_to_protected_list(db, ids.cloned().collect(), epoch)
            .await
    }

    /// Adds all rows that the view hides to the list of protected rows, unless the migration's
    /// epoch is no longer `epoch`.
    pub(crate) async fn protect_rows_hidden_by_view(&self, epoch: i64) -> RetryableResult<()> {
        for part in PageRange::list_for_all_tables(self.db).await? {
            let ids_without_rows = self
                .view
                .ids_without_rows(self.db, part.read_user_ids(self.db).await?)
                .await?;
            self.add_to_protected_list(self.db, ids_without_rows, epoch)
                .await?;
        }
        Ok(())
    }

    async fn add_to_protected_list(
        &self,
        db: &Client,
        ids: BTreeSet<String>,
        epoch: i64,
    ) -> RetryableResult<()> {
        if ids.is_empty() {
            return Ok(());
        }
        let sql = "INSERT INTO holdfast_move.protected (user_id)
                   SELECT unnest($1::text[]) FROM holdfast_move.state WHERE epoch = $2
                   ON CONFLICT DO NOTHING RETURNING user_id";
        let new = db.query(sql, &[&Vec::from_iter(ids), &epoch]).await?;
        // A row may have changed before it was added to the list, and `run` may already have
        // handled that change. So reread the new rows, and queue those that are not soft-deleted
        // for a comparison.
        let new = new.iter().map(|row| row.get(0)).collect();
        let mut users = Box::pin(self.view.read_users(db, &new)).await?;
        hidden::mark_hidden_users_soft_deleted(db, &mut users).await?;
        users.retain(|_, user| !user.is_soft_deleted());
        queue::add(db, &Vec::from_iter(users.into_keys()), true).await
    }

    /// Fills the list of protected rows if it is incomplete, because a promoted standby has missed
    /// the switch, or an earlier release has made the switch. This must happen before any change is
    /// passed to `put_back`.
    pub(crate) async fn fill_protected_list(&self, state: &State) -> RetryableResult<()> {
        let Session {
            db, migration, view, ..
        } = self;
        if state.is_listed {
            return Ok(());
        }
        (migration.notify)("looking for rows that were never copied; replication waits until then");
        let mut next = Some(None);
        while let Some(after) = next {
            let (rows, last) = view.read_page_rows_throttled(db, after.as_deref()).await?;
            let page = view.convert_rows(rows).await?;
            self.protect_uncopied_rows_in_page(db, &page, state.epoch).await?;
            next = last.map(Some);
        }
        self.protect_rows_hidden_by_view(state.epoch).await?;
        released::correct_protected_list_from_old_setup(db).await?;
        mark_protected_list_complete(db, state).await
    }
}

/// Marks the list of protected rows as complete, unless the move's epoch has changed. Disabling the
/// fence clears the mark.
pub(crate) async fn mark_protected_list_complete(db: &Client, state: &State) -> RetryableResult<()> {
    let sql = "UPDATE holdfast_move.state SET is_listed = true WHERE epoch = $1";
    Ok(db.execute(sql, &[&state.epoch]).await.map(drop)?)
}
