//! Rows that are marked as deleted, and which side has marked them.
//!
//! If the source did, the mirror has taken the identifiers and credentials of the account, so only
//! the row has them. If `put_back` did, the account has all that the row has. An account may not
//! show the difference, so `holdfast_move.inactive` lists the rows that `put_back` may have marked.

use std::collections::BTreeSet;

use holdfast_client::v1;
use holdfast_client::v1::AccountState::{Active, Deleted, PendingDeletion, Suspended};
use holdfast_client::v1::ChangeKind::{Created, DeletionRequested, MergeUndone, Undeleted};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use crate::session::Session;
use crate::unread::has_restriction;
use crate::view::{User, Users};
use crate::{Attempt, refusal, told};

/// The SQL of release 0.4.0 lacks the table and `with_rows`. Every mark that the view shows then
/// counts as the source's.
async fn is_set_up(db: &Client) -> Attempt<bool> {
    let sql = "SELECT to_regclass('holdfast_move.inactive') IS NOT NULL";
    Ok(db.query_one(sql, &[]).await?.get(0))
}

/// The users that a table has but the view hides, as with `WHERE deleted_at IS NULL`.
pub(crate) async fn hidden_among(db: &Client, users: &Users) -> Attempt<BTreeSet<String>> {
    let ids: Vec<&String> = users.keys().filter(|id| !users[*id].has_row()).collect();
    if ids.is_empty() || !is_set_up(db).await? {
        return Ok(BTreeSet::new());
    }
    let sql = "SELECT id FROM holdfast_move.with_rows($1) id WHERE id = ANY ($1)";
    match db.query(sql, &[&ids]).await {
        Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => Err(refusal(
            told(&error.into()),
            "give the function holdfast_move.with_rows an owner that may read all rows of the tables",
        )),
        rows => Ok(rows?.iter().map(|row| row.get(0)).collect()),
    }
}

/// Whether the account lives, although the source has deleted it. One that is still deleted must
/// reach its row, because a standby may have missed the deletion.
fn is_revived(account: &v1::Account) -> bool {
    account.state() == Suspended && has_restriction(account, "source_deleted")
}

/// Whether the account was missing, deleted or merged before this change.
fn was_gone(change: &v1::AccountChange) -> bool {
    match change.kind() {
        Created | Undeleted | MergeUndone => true,
        DeletionRequested => false,
        _ => change.account.as_ref().map(v1::Account::state) == Some(PendingDeletion),
    }
}

impl Session<'_> {
    /// The changed users whose rows the source has marked, even if a person has cleared the mark.
    pub(crate) async fn marked_by_source(&self, changes: &[v1::AccountChange]) -> Attempt<Vec<String>> {
        let Session { db, view, .. } = self;
        let ids = changes.iter().map(|change| self.user_of(change)).collect();
        let users = Box::pin(view.users(db, &ids)).await?;
        let hidden = hidden_among(db, &users).await?;
        let is_marked = |change: &&v1::AccountChange| {
            let id = self.user_of(change);
            let is_revived = change.account.as_ref().is_some_and(is_revived);
            match users[&id] {
                User::Present(_) | User::Unreadable(_) => is_revived,
                User::Absent { has_row: true } => true,
                // The view may hide a living user for another reason, which this change may end.
                User::Absent { .. } => hidden.contains(&id) && (is_revived || was_gone(change)),
            }
        };
        let marked = changes.iter().filter(is_marked);
        let marked: Vec<String> = marked.map(|change| self.user_of(change)).collect();
        if marked.is_empty() || !is_set_up(db).await? {
            return Ok(marked);
        }
        let sql = "SELECT id FROM unnest($1::text[]) id
                   WHERE NOT EXISTS (SELECT FROM holdfast_move.inactive WHERE user_id = id)";
        let rows = db.query(sql, &[&marked]).await?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }
}

/// What some changes add to the list, and what they remove.
#[derive(Default)]
pub(crate) struct Marks {
    inactive: Vec<String>,
    purged: Vec<String>,
}

impl Marks {
    pub(crate) fn of(session: &Session<'_>, changes: &[v1::AccountChange]) -> Self {
        let mut marks = Marks::default();
        for change in changes {
            match change.account.as_ref().map(v1::Account::state) {
                // The user stays listed, because only a later change may clear the row's mark.
                None | Some(Active) => {}
                Some(Deleted) => marks.purged.push(session.user_of(change)),
                Some(_) => marks.inactive.push(session.user_of(change)),
            }
        }
        marks
    }

    /// Belongs into the transaction that puts the changes back.
    pub(crate) async fn store(&self, db: &Client) -> Attempt<()> {
        if self.inactive.is_empty() && self.purged.is_empty() || !is_set_up(db).await? {
            return Ok(());
        }
        let sql = "INSERT INTO holdfast_move.inactive SELECT unnest($1::text[]) ON CONFLICT DO NOTHING";
        db.execute(sql, &[&self.inactive]).await?;
        let sql = "DELETE FROM holdfast_move.inactive WHERE user_id = ANY ($1)";
        db.execute(sql, &[&self.purged]).await?;
        Ok(())
    }
}
