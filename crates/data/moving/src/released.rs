//! Supports migrations whose setup SQL is from release 0.4.0 or 0.5.0, and upgrades their stored
//! state.
//!
//! Only the owner of the tables can run the new SQL, so such a move must continue without it. It
//! has no list of [protected](crate::protected) rows, and only a problem's `detail` tells its
//! cause. This module infers both. No other module may parse `detail`.

use std::collections::BTreeSet;

use holdfast_client::v1;
use holdfast_client::v1::AccountState::{Active, Deleted, PendingDeletion, Suspended};
use holdfast_client::v1::ChangeKind::{Created, DeletionRequested, MergeUndone, Undeleted};
use tokio_postgres::Client;

use crate::problems::{self, ProblemCause, ProblemColumnsSql};
use crate::session::Session;
use crate::view::User;
use crate::withheld::{SOURCE_DELETED_CODE, has_restriction};
use crate::{RetryableResult, hidden};

pub(crate) const OLD_SETUP_WARNING: &str = "warning: the setup is that of an earlier release, which protects deleted \
     rows only while they are soft-deleted; run the SQL of `holdfast move setup` again, and verify";

/// The release whose setup SQL was run in the source.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SetupVersion {
    /// Release 0.4.0. Its setup cannot find hidden rows, and every soft delete counts as made by
    /// the application.
    Release4,
    /// Release 0.5.0. Its table `inactive` lists the users whose rows `put_back` may have
    /// soft-deleted.
    Release5,
    Current,
}

impl SetupVersion {
    pub(crate) async fn detect(db: &Client) -> RetryableResult<Self> {
        let sql = "SELECT to_regclass('holdfast_move.protected') IS NOT NULL,
                          to_regclass('holdfast_move.inactive') IS NOT NULL";
        let row = db.query_one(sql, &[]).await?;
        Ok(match (row.get(0), row.get(1)) {
            (true, _) => SetupVersion::Current,
            (false, true) => SetupVersion::Release5,
            (false, false) => SetupVersion::Release4,
        })
    }
}

/// SQL expressions that derive the columns `cause`, `paths` and `vanished` from `detail`, for old
/// setups that lack them. The matched phrases must not change while this module exists.
pub(crate) fn problem_columns_from_detail() -> ProblemColumnsSql {
    let causes = [
        (ProblemCause::ViewFails, "the view fails for this user%"),
        (ProblemCause::Merged, "its account is merged into another%"),
        (
            ProblemCause::BecameUnreadable,
            "the row no longer makes an account%",
        ),
        (ProblemCause::PasskeyTaken, "%has a passkey with this id%"),
    ];
    let cases = causes.map(|(cause, words)| format!("WHEN detail LIKE '{words}' THEN '{}'", cause.name()));
    ProblemColumnsSql {
        cause: format!("CASE {} END", cases.join(" ")),
        paths: "string_to_array(detail, ', ')",
        vanished: "substring(detail FROM '^([0-9]+) users have vanished')::bigint",
    }
}

/// Fills the columns `cause`, `paths` and `vanished` of the problems that an earlier release stored
/// without them.
pub(crate) async fn migrate_problems(db: &Client) -> RetryableResult<()> {
    let ProblemColumnsSql {
        cause,
        paths,
        vanished,
    } = problem_columns_from_detail();
    let sql = format!(
        "UPDATE holdfast_move.problems
         SET cause = {cause}, paths = CASE kind WHEN 'differs' THEN {paths} END, vanished = {vanished}"
    );
    Ok(db.batch_execute(&sql).await?)
}

/// Corrects a newly built list of protected rows, using the problems and the table `inactive` that
/// an earlier release has stored.
pub(crate) async fn correct_protected_list_from_old_setup(db: &Client) -> RetryableResult<()> {
    let sql = format!(
        "-- A person may have cleared the mark of a row whose account is still deleted.
         INSERT INTO holdfast_move.protected (user_id)
         SELECT user_id FROM holdfast_move.problems WHERE 'deletion' = ANY (paths) ON CONFLICT DO NOTHING;
         DO $$ BEGIN
             IF to_regclass('holdfast_move.inactive') IS NOT NULL THEN
                 DELETE FROM holdfast_move.protected WHERE user_id IN (TABLE holdfast_move.inactive);
             END IF;
         END $$;
         INSERT INTO holdfast_move.protected (user_id, reason)
         SELECT user_id, 'unread' FROM holdfast_move.problems WHERE {}
         ON CONFLICT (user_id) DO UPDATE SET reason = excluded.reason",
        ProblemColumnsSql::for_current_setup().is_uncopied_sql()
    );
    Ok(db.batch_execute(&sql).await?)
}

/// Whether the account was missing, deleted or merged before this change.
fn account_was_absent_before(change: &v1::AccountChange) -> bool {
    match change.kind() {
        Created | Undeleted | MergeUndone => true,
        DeletionRequested => false,
        _ => change.account.as_ref().map(v1::Account::state) == Some(PendingDeletion),
    }
}

impl Session<'_> {
    /// Infers which of the changed users have protected rows. This is for old setups, which store
    /// no list of protected rows.
    pub(crate) async fn infer_protected_users(
        &self,
        changes: &[v1::AccountChange],
    ) -> RetryableResult<BTreeSet<String>> {
        let Session { db, view, .. } = self;
        let ids: Vec<String> = changes.iter().map(|change| self.source_user_id(change)).collect();
        let users = Box::pin(view.read_users(db, &ids.iter().cloned().collect())).await?;
        let hidden = hidden::ids_hidden_by_view(db, &users).await?;
        let mut marked = BTreeSet::new();
        for (change, id) in changes.iter().zip(&ids) {
            // A row that is not soft-deleted is protected only if its account was undeleted.
            // Changes of a still deleted account must reach the row, because a promoted standby may
            // have missed the deletion.
            let is_revived = (change.account.as_ref()).is_some_and(|account| {
                account.state() == Suspended && has_restriction(account, SOURCE_DELETED_CODE)
            });
            let is_soft_deleted = match users[id] {
                User::Present(_) | User::Unreadable(..) => is_revived,
                User::Absent { has_row: true } => true,
                // The view may also hide a user who is not deleted, and this change may make the
                // row visible again. So a hidden row counts only if the account was deleted or
                // missing.
                User::Absent { .. } => {
                    hidden.contains(id) && (is_revived || account_was_absent_before(change))
                }
            };
            marked.extend(is_soft_deleted.then(|| id.clone()));
        }
        if !marked.is_empty() && SetupVersion::detect(db).await? == SetupVersion::Release5 {
            let sql = "SELECT user_id FROM holdfast_move.inactive WHERE user_id = ANY ($1)";
            for row in db.query(sql, &[&ids]).await? {
                marked.remove::<str>(row.get(0));
            }
        }
        marked.extend(problems::uncopied_user_ids(db, &ids).await?);
        Ok(marked)
    }
}

/// The users that a batch of changes adds to the table `inactive`, and those that it removes.
#[derive(Default)]
pub(crate) struct InactiveUsersUpdate {
    inactive: Vec<String>,
    purged: Vec<String>,
}

impl InactiveUsersUpdate {
    pub(crate) fn from_changes(session: &Session<'_>, changes: &[v1::AccountChange]) -> Self {
        let mut inactive_update = InactiveUsersUpdate::default();
        for change in changes {
            match change.account.as_ref().map(v1::Account::state) {
                // An active user stays in the table `inactive`, because only a later change may
                // undelete the row.
                None | Some(Active) => {}
                Some(Deleted) => inactive_update.purged.push(session.source_user_id(change)),
                Some(_) => inactive_update.inactive.push(session.source_user_id(change)),
            }
        }
        inactive_update
    }

    /// Updates the table `inactive`. Must run in the transaction that passes the changes to
    /// `put_back`.
    pub(crate) async fn store(&self, db: &Client) -> RetryableResult<()> {
        let sql = "INSERT INTO holdfast_move.inactive SELECT unnest($1::text[]) ON CONFLICT DO NOTHING";
        db.execute(sql, &[&self.inactive]).await?;
        let sql = "DELETE FROM holdfast_move.inactive WHERE user_id = ANY ($1)";
        db.execute(sql, &[&self.purged]).await?;
        Ok(())
    }
}
