//! Keeps account changes from being written to [protected](crate::protected) source rows, and
//! stores a migration problem for each affected user.

use std::collections::BTreeMap;

use holdfast_accounts::{LOCKOUT_REASON, is_restriction_code_field};
use holdfast_client::v1;
use holdfast_client::v1::AccountState::{Active, Deleted, Suspended};
use holdfast_client::v1::ChangeKind::{Created, MergeUndone, Snapshot, Undeleted, Updated};
use holdfast_external::AttemptError;
use tokio_postgres::Client;

use crate::problems::{self, KIND_DIFFERS, KIND_UNREADABLE, NEVER_RETRY_TIME_SQL, Problem, ProblemCause};
use crate::protected::{self, ProtectionReason, ProtectionsByUser};
use crate::session::Session;
use crate::view::{User, Users};
use crate::{RetryableResult, restrictions};

/// The restriction code for an account whose source row may have a ban that was never copied. An
/// operator can lift the restriction.
pub(crate) const SOURCE_UNREADABLE_CODE: &str = "source_unreadable";

/// The restriction code that a mirror import gives an account whose user the source has deleted.
pub(crate) const SOURCE_DELETED_CODE: &str = "source_deleted";

const NEVER_COPIED_DETAIL: &str = "the account never got this row";

/// Stores a migration problem for each user whose change was `withheld` from the source. Also
/// reopens the problems of `changed` users whose rows have become unreadable, because no comparison
/// can show that the change arrived.
pub(crate) async fn reopen_problems(
    db: &Client,
    changed: &[String],
    withheld: &[String],
) -> RetryableResult<()> {
    let sql = format!(
        "WITH spoiled AS (UPDATE holdfast_move.problems SET accepted = false
                          WHERE user_id = ANY ($1) AND user_id <> ALL ($2) AND {})
         INSERT INTO holdfast_move.problems (user_id, kind, detail, try_time)
         SELECT DISTINCT unnest($2::text[]), $3::text, $4::text, {NEVER_RETRY_TIME_SQL}
         ON CONFLICT (user_id) DO UPDATE SET kind = excluded.kind, accepted = false, try_time = {NEVER_RETRY_TIME_SQL}",
        ProblemCause::BecameUnreadable.condition_sql()
    );
    db.execute(
        &sql,
        &[&changed, &withheld, &KIND_UNREADABLE, &NEVER_COPIED_DETAIL],
    )
    .await?;
    Ok(())
}

pub(crate) fn has_restriction(account: &v1::Account, code: &str) -> bool {
    account.restrictions.iter().any(|one| one.code == code)
}

/// Whether a change has only added a lockout, or let a restriction expire. Anyone can cause both
/// with wrong passwords, so they must not reopen a problem that the operator has accepted.
pub(crate) fn is_lockout_or_expiry(change: &v1::AccountChange) -> bool {
    let mut restrictions = change.account.iter().flat_map(|account| &account.restrictions);
    let is_lockout = (change.context.as_ref()).is_some_and(|context| context.reason == LOCKOUT_REASON)
        && restrictions.any(restrictions::is_lockout);
    let is_expiry = change.kind() == Updated && change.request_id.is_empty() && change.caller == "holdfast";
    let fields = change
        .fields
        .iter()
        .filter(|field| !is_restriction_code_field(field));
    fields.eq([restrictions::RESTRICTIONS_PATH]) && (is_lockout || is_expiry)
}

/// Whether `move settle` has reconciled the row at `revision`, and the account has since lost the
/// restriction [`SOURCE_UNREADABLE_CODE`].
fn is_settled(account: &v1::Account, revision: Option<u64>) -> bool {
    revision.is_some_and(|revision| account.revision > revision)
        && !has_restriction(account, SOURCE_UNREADABLE_CODE)
}

impl Session<'_> {
    /// The users with a change that is not an automatic lockout or expiry. Only those changes can
    /// [reopen a problem](reopen_problems).
    pub(crate) fn users_with_non_automatic_changes(&self, changes: &[v1::AccountChange]) -> Vec<String> {
        let deliberate = changes.iter().filter(|change| !is_lockout_or_expiry(change));
        deliberate.map(|change| self.source_user_id(change)).collect()
    }

    /// Corrects the kinds of the problems `found`. A comparison alone cannot tell a row that was
    /// never copied from one that has changed since.
    pub(crate) async fn correct_problem_kinds(
        &self,
        users: &Users,
        found: &mut [Problem],
        is_switched: bool,
    ) -> RetryableResult<()> {
        if found.is_empty() {
            return Ok(());
        }
        let mut ids: Vec<String> = found.iter().map(|one| one.user_id.clone()).collect();
        let unread = match is_switched {
            true => {
                ids.retain(|id| users[id].has_row());
                protected::read_protections(self.db, &ids)
                    .await?
                    .into_keys()
                    .collect()
            }
            false => problems::uncopied_user_ids(self.db, &ids).await?,
        };
        for problem in found {
            let (id, detail) = (&problem.user_id, &problem.detail);
            *problem = match unread.contains(id) {
                true if problem.kind == KIND_DIFFERS => Problem::new(
                    id,
                    KIND_UNREADABLE,
                    format!("{NEVER_COPIED_DETAIL} (differs: {detail})"),
                ),
                false if problem.is_uncopied() && is_switched => Problem {
                    cause: Some(ProblemCause::BecameUnreadable),
                    ..Problem::new(
                        id,
                        KIND_DIFFERS,
                        format!("the row no longer makes an account: {detail}"),
                    )
                },
                _ => continue,
            };
        }
        Ok(())
    }

    /// Restricts the accounts that these changes create, undelete or unmerge, because their rows
    /// may have a ban. If such an account has been merged since, the surviving account is
    /// restricted. Returns why each user is protected from now on.
    pub(crate) async fn restrict_revived_accounts(
        &self,
        withheld: &[v1::AccountChange],
        protected: &ProtectionsByUser,
    ) -> RetryableResult<BTreeMap<String, ProtectionReason>> {
        let mut reasons = BTreeMap::new();
        for change in withheld {
            let id = self.source_user_id(change);
            let reason = protected
                .get(&id)
                .map_or(ProtectionReason::Inherited, |one| one.reason);
            let lives = |account: &v1::Account| matches!(account.state(), Active | Suspended);
            // A snapshot entry has the account's state, but not how it changed. So treat a live
            // account whose row is soft-deleted as undeleted.
            let is_back =
                reason == ProtectionReason::SoftDeleted && change.account.as_ref().is_some_and(lives);
            reasons.insert(
                id,
                if is_back {
                    ProtectionReason::Uncopied
                } else {
                    reason
                },
            );
            let is_revived = is_back || matches!(change.kind(), Created | MergeUndone | Undeleted);
            let Some(account) = change.account.as_ref().filter(|_| is_revived) else {
                continue;
            };
            let survivors = Box::pin(self.merge_chain(account.merged_into.clone())).await?;
            let account = survivors.accounts.last().unwrap_or(account);
            if !lives(account) || has_restriction(account, SOURCE_UNREADABLE_CODE) {
                continue;
            }
            let request = v1::AddRestrictionRequest {
                name: account.name.clone(),
                code: SOURCE_UNREADABLE_CODE.into(),
                ..Default::default()
            };
            match Box::pin(
                self.migration
                    .client
                    .add_restriction(request, &self.migration.call),
            )
            .await
            {
                // A rollback has closed the realm for writes. This user's open problem will abort
                // that rollback.
                Err(error) if error.reason == "REALM_MIRRORED" => {}
                // The account's state has changed. The retry reads the account again.
                Err(error) if ["STATE_FORBIDS", "ACCOUNT_PURGED"].contains(&error.reason.as_str()) => {
                    let why = format!("{} has changed before it could be restricted", account.name);
                    return Err(AttemptError::Passing(why));
                }
                added => drop(added?),
            }
        }
        Ok(reasons)
    }

    /// The entries in the list of protected rows for the users that these changes affect.
    pub(crate) async fn protections_for_changes(
        &self,
        changes: &[v1::AccountChange],
    ) -> RetryableResult<ProtectionsByUser> {
        if changes.is_empty() {
            return Ok(ProtectionsByUser::new());
        }
        let ids: Vec<String> = changes.iter().map(|change| self.source_user_id(change)).collect();
        let mut protected = protected::read_protections(self.db, &ids).await?;
        // Ignore `settle` for rows that are still soft-deleted or hidden. They were never copied,
        // so they must not be overwritten.
        let settled = protected
            .iter()
            .filter_map(|(id, one)| one.settled.map(|_| id.clone()));
        let rows = Box::pin(self.view.read_users(self.db, &settled.collect())).await?;
        for (id, one) in &mut protected {
            one.settled.take_if(|_| matches!(rows[id], User::Absent { .. }));
        }
        Ok(protected)
    }

    /// For users that `move settle` has reconciled, turns each change into a snapshot entry, so
    /// that every differing field is written to the row.
    pub(crate) fn treat_settled_as_snapshot(
        &self,
        changes: &mut [v1::AccountChange],
        protected: &ProtectionsByUser,
    ) {
        for change in changes {
            let revision = protected
                .get(&self.source_user_id(change))
                .and_then(|one| one.settled);
            if (change.account.as_ref()).is_some_and(|account| is_settled(account, revision)) {
                change.set_kind(Snapshot);
            }
        }
    }

    /// Removes the changes that must not reach their rows, and returns them.
    pub(crate) fn withhold_changes_to_protected_rows(
        &self,
        changes: &mut Vec<v1::AccountChange>,
        protected: &ProtectionsByUser,
    ) -> Vec<v1::AccountChange> {
        let withheld = changes.extract_if(.., |change| {
            let Some(account) = change.account.as_ref().filter(|one| one.state() != Deleted) else {
                return false;
            };
            match protected.get(&self.source_user_id(change)) {
                Some(one) => !is_settled(account, one.settled),
                // The survivor of a merge inherits this restriction, but is not yet in the list of
                // protected rows.
                None => has_restriction(account, SOURCE_UNREADABLE_CODE),
            }
        });
        withheld.collect()
    }
}
