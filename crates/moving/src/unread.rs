//! Rows that their accounts never got, because they were unreadable or marked as deleted.
//!
//! Such a row may have a ban, a password or a withdrawal that Holdfast does not know. Putting any
//! change back could remove it. So the row stays as it is, until its account is equal to it or is
//! purged. The user's problem records that, and keeps its kind for as long.

use std::collections::BTreeSet;

use holdfast_client::v1;
use holdfast_sinks::Trouble;
use tokio_postgres::Client;

use crate::Attempt;
use crate::problems::{COLLISION, DIFFERS, HELD, Problem, UNREADABLE};
use crate::session::Session;

/// The restriction that a mirror gives such an account. A person can lift it.
const RESTRICTION: &str = "source_unreadable";

/// The words of a collision that rejects the whole row, and not just an identifier.
const PASSKEY_TAKEN: &str = "has a passkey with this id";

const NEVER_GOT: &str = "the account never got this row";

/// Begins the difference of a row that was readable at the switch.
const SPOILED: &str = "the row no longer makes an account";

/// What a held problem of such a row means.
pub(crate) const MAY_BE_NEWER: &str =
    "the row may lack later changes of the account, such as a ban, so repeat them in the row";

/// SQL for whether a problem is that of such a row.
pub(crate) fn is_unread() -> String {
    format!("(kind = '{UNREADABLE}' OR kind = '{COLLISION}' AND strpos(detail, '{PASSKEY_TAKEN}') > 0)")
}

async fn among(db: &Client, ids: &[String]) -> Attempt<BTreeSet<String>> {
    let sql = format!(
        "SELECT user_id FROM holdfast_move.problems WHERE user_id = ANY ($1) AND {}",
        is_unread()
    );
    Ok(db
        .query(&sql, &[&ids])
        .await?
        .iter()
        .map(|row| row.get(0))
        .collect())
}

/// Corrects the kinds that a comparison has `found`, which cannot know what an account once got.
pub(crate) async fn keep_kinds(db: &Client, found: &mut [Problem], is_switched: bool) -> Attempt<()> {
    if found.is_empty() {
        return Ok(());
    }
    let ids: Vec<String> = found.iter().map(|one| one.user_id.clone()).collect();
    let unread = among(db, &ids).await?;
    for Problem {
        user_id,
        kind,
        detail,
    } in found
    {
        let is_rejected = kind == UNREADABLE || kind == COLLISION && detail.contains(PASSKEY_TAKEN);
        (*kind, *detail) = match unread.contains(user_id) {
            true if kind == DIFFERS => (UNREADABLE.into(), format!("{NEVER_GOT} (differs: {detail})")),
            false if is_rejected && is_switched => (DIFFERS.into(), format!("{SPOILED}: {detail}")),
            _ => continue,
        };
    }
    Ok(())
}

/// Opens a problem for each user whose change was `withheld`. Of the `changed` users, it also
/// reopens those with spoiled rows, because no comparison shows whether these took the change.
pub(crate) async fn reopen(db: &Client, changed: &[String], withheld: &[String]) -> Attempt<()> {
    let sql = format!(
        "WITH spoiled AS (UPDATE holdfast_move.problems SET accepted = false
                          WHERE user_id = ANY ($1) AND user_id <> ALL ($2) AND starts_with(detail, $5))
         INSERT INTO holdfast_move.problems (user_id, kind, detail, try_time)
         SELECT DISTINCT unnest($2::text[]), $3::text, $4::text, {HELD}
         ON CONFLICT (user_id) DO UPDATE SET kind = excluded.kind, accepted = false, try_time = {HELD}"
    );
    db.execute(&sql, &[&changed, &withheld, &UNREADABLE, &NEVER_GOT, &SPOILED])
        .await?;
    Ok(())
}

pub(crate) fn has_restriction(account: &v1::Account, code: &str) -> bool {
    account.restrictions.iter().any(|one| one.code == code)
}

fn is_restricted(account: &v1::Account) -> bool {
    has_restriction(account, RESTRICTION)
}

impl Session<'_> {
    /// Restricts the accounts that these changes bring to life, because their rows may have a ban.
    /// If one has been merged since, its survivor gets the restriction.
    pub(crate) async fn restrict_revived(&self, withheld: &[v1::AccountChange]) -> Attempt<()> {
        use v1::AccountState::{Active, Suspended};
        use v1::ChangeKind::{Created, MergeUndone, Undeleted};
        for change in withheld {
            let (Created | MergeUndone | Undeleted, Some(account)) = (change.kind(), &change.account) else {
                continue;
            };
            let survivors = Box::pin(self.line_from(account.merged_into.clone())).await?;
            let account = survivors.accounts.last().unwrap_or(account);
            if !matches!(account.state(), Active | Suspended) || is_restricted(account) {
                continue;
            }
            let request = v1::AddRestrictionRequest {
                name: account.name.clone(),
                code: RESTRICTION.into(),
                ..Default::default()
            };
            match Box::pin(self.of.client.add_restriction(request, &self.of.call)).await {
                // `back` has closed the realm. The user's problem stops it.
                Err(error) if error.reason == "REALM_MIRRORED" => {}
                // The next attempt reads the account again.
                Err(error) if ["STATE_FORBIDS", "ACCOUNT_PURGED"].contains(&error.reason.as_str()) => {
                    let why = format!("{} has changed before it could be restricted", account.name);
                    return Err(Trouble::Passing(why));
                }
                added => drop(added?),
            }
        }
        Ok(())
    }

    /// Removes the changes that must not reach their rows, and returns them.
    pub(crate) async fn withhold(
        &self,
        changes: &mut Vec<v1::AccountChange>,
    ) -> Attempt<Vec<v1::AccountChange>> {
        let ids: Vec<String> = changes.iter().map(|change| self.user_of(change)).collect();
        let mut unread = among(self.db, &ids).await?;
        unread.extend(self.marked_by_source(changes).await?);
        // A standby may have missed the problem. The survivor of a merge has none yet.
        for (change, id) in changes.iter().zip(ids) {
            unread.extend(change.account.as_ref().is_some_and(is_restricted).then_some(id));
        }
        let withheld = changes.extract_if(.., |change| {
            let lives = |account: &v1::Account| account.state() != v1::AccountState::Deleted;
            change.account.as_ref().is_some_and(lives) && unread.contains(&self.user_of(change))
        });
        Ok(withheld.collect())
    }
}
