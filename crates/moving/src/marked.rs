//! Rows that are marked as deleted, and which side has marked them.
//!
//! If the source did, the mirror has taken the identifiers and credentials of the account, so only
//! the row has them. If `put_back` did, the account has all that the row has. An account may not
//! show the difference, so `holdfast_move.inactive` lists the rows that `put_back` may have marked.

use std::collections::BTreeSet;

use holdfast_client::v1;
use holdfast_client::v1::AccountState::{Active, Deleted, Suspended};
use tokio_postgres::Client;

use crate::Attempt;
use crate::session::Session;
use crate::view::User;

/// The SQL of release 0.4.0 lacks the table. Every mark then counts as the source's.
async fn has_table(db: &Client) -> Attempt<bool> {
    let sql = "SELECT to_regclass('holdfast_move.inactive') IS NOT NULL";
    Ok(db.query_one(sql, &[]).await?.get(0))
}

/// Whether the account lives, although the source has deleted it. One that is still deleted must
/// reach its row, because a standby may have missed the deletion.
fn is_revived(account: &v1::Account) -> bool {
    account.state() == Suspended
        && account
            .restrictions
            .iter()
            .any(|one| one.code == "source_deleted")
}

impl Session<'_> {
    /// The changed users whose rows the source has marked, even if a person has cleared the mark.
    pub(crate) async fn marked_by_source(&self, changes: &[v1::AccountChange]) -> Attempt<Vec<String>> {
        let ids = changes.iter().map(|change| self.user_of(change)).collect();
        let revived = changes
            .iter()
            .filter(|change| change.account.as_ref().is_some_and(is_revived));
        let revived: BTreeSet<String> = revived.map(|change| self.user_of(change)).collect();
        let mut users = Box::pin(self.view.users(self.db, &ids)).await?;
        users.retain(|id, user| {
            user.has_row() && (matches!(user, User::Absent { .. }) || revived.contains(id))
        });
        let marked: Vec<String> = users.into_keys().collect();
        if marked.is_empty() || !has_table(self.db).await? {
            return Ok(marked);
        }
        let sql = "SELECT id FROM unnest($1::text[]) id
                   WHERE NOT EXISTS (SELECT FROM holdfast_move.inactive WHERE user_id = id)";
        let rows = self.db.query(sql, &[&marked]).await?;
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
        if self.inactive.is_empty() && self.purged.is_empty() || !has_table(db).await? {
            return Ok(());
        }
        let sql = "INSERT INTO holdfast_move.inactive SELECT unnest($1::text[]) ON CONFLICT DO NOTHING";
        db.execute(sql, &[&self.inactive]).await?;
        let sql = "DELETE FROM holdfast_move.inactive WHERE user_id = ANY ($1)";
        db.execute(sql, &[&self.purged]).await?;
        Ok(())
    }
}
