//! Rows that their accounts never got, because they were unreadable at the switch.
//!
//! Such a row may have a ban, a password or a withdrawal that Holdfast does not know. Putting any
//! change back could remove it. So the row stays as it is, until its account is equal to it or is
//! purged. The user's problem records that, and keeps its kind for as long.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_client::v1;
use tokio_postgres::Client;

use crate::Attempt;
use crate::problems::{COLLISION, DIFFERS, HELD, Problem, UNREADABLE};
use crate::session::Session;

/// The restriction that a mirror gives such an account. A person can lift it.
const RESTRICTION: &str = "source_unreadable";

/// The words of a collision that rejects the whole row, and not just an identifier.
const PASSKEY_TAKEN: &str = "has a passkey with this id";

const NEVER_GOT: &str = "the account never got this row";

/// No change of a merged account reports its erasure, so this detail stays to find its row.
const MERGED: &str = "the account never got this row, and is merged into another";

/// Begins the difference of a row that was readable at the switch.
const SPOILED: &str = "the row no longer makes an account";

/// What a held problem of such a row means.
pub(crate) const MAY_BE_NEWER: &str =
    "the row may lack later changes of the account, such as a ban, so repeat them in the row";

/// The details of problems, by their users.
pub(crate) type Details = BTreeMap<String, String>;

/// SQL for whether a problem is that of such a row.
pub(crate) fn is_unread() -> String {
    format!("(kind = '{UNREADABLE}' OR kind = '{COLLISION}' AND strpos(detail, '{PASSKEY_TAKEN}') > 0)")
}

async fn among(db: &Client, ids: &[String]) -> Attempt<Details> {
    let sql = format!(
        "SELECT user_id, detail FROM holdfast_move.problems WHERE user_id = ANY ($1) AND {}",
        is_unread()
    );
    Ok(db
        .query(&sql, &[&ids])
        .await?
        .iter()
        .map(|row| (row.get(0), row.get(1)))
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
        (*kind, *detail) = match unread.get(user_id) {
            Some(old) if old == MERGED => (UNREADABLE.into(), MERGED.into()),
            Some(_) if kind == DIFFERS => (UNREADABLE.into(), format!("{NEVER_GOT} (differs: {detail})")),
            None if is_rejected && is_switched => (DIFFERS.into(), format!("{SPOILED}: {detail}")),
            _ => continue,
        };
    }
    Ok(())
}

/// Opens a problem for each user whose change was `withheld`. Of the `changed` users, it also
/// reopens those with spoiled rows, because no comparison shows whether these took the change.
pub(crate) async fn reopen(db: &Client, changed: &[String], withheld: &Details) -> Attempt<()> {
    let sql = format!(
        "WITH spoiled AS (UPDATE holdfast_move.problems SET accepted = false
                          WHERE user_id = ANY ($1) AND user_id <> ALL ($2) AND starts_with(detail, $4))
         INSERT INTO holdfast_move.problems (user_id, detail, kind, try_time)
         SELECT *, '{UNREADABLE}', {HELD} FROM unnest($2::text[], $3::text[])
         ON CONFLICT (user_id) DO UPDATE
         SET kind = excluded.kind, detail = excluded.detail, accepted = false, try_time = {HELD}"
    );
    let (ids, details): (Vec<_>, Vec<_>) = withheld.iter().unzip();
    db.execute(&sql, &[&changed, &ids, &details, &SPOILED]).await?;
    Ok(())
}

fn state_of(change: &v1::AccountChange) -> Option<v1::AccountState> {
    change.account.as_ref().map(v1::Account::state)
}

impl Session<'_> {
    /// Removes the changes that must not reach their rows, and returns their problems. Adds the
    /// merges that a purge among the changes has made final.
    pub(crate) async fn withhold(&self, changes: &mut Vec<v1::AccountChange>) -> Attempt<Details> {
        use v1::AccountState::{Deleted, Merged};
        let ids: Vec<String> = changes.iter().map(|change| self.user_of(change)).collect();
        let mut unread: BTreeSet<String> = among(self.db, &ids).await?.into_keys().collect();
        // A standby may have missed the problem. The survivor of a merge has none yet.
        for (change, id) in changes.iter().zip(ids) {
            let mut restrictions = change.account.iter().flat_map(|account| &account.restrictions);
            unread.extend(restrictions.any(|one| one.code == RESTRICTION).then_some(id));
        }
        let (mut withheld, mut merged) = (Details::new(), BTreeSet::new());
        for change in changes.extract_if(.., |change| {
            state_of(change).is_some_and(|state| state != Deleted) && unread.contains(&self.user_of(change))
        }) {
            let (id, is_merged) = (self.user_of(&change), state_of(&change) == Some(Merged));
            merged.extend(is_merged.then(|| id.clone()));
            withheld.insert(id, if is_merged { MERGED } else { NEVER_GOT }.to_owned());
        }
        if changes.iter().any(|change| state_of(change) == Some(Deleted)) {
            let sql = "SELECT user_id FROM holdfast_move.problems WHERE kind = $1 AND detail = $2";
            let rows = self.db.query(sql, &[&UNREADABLE, &MERGED]).await?;
            merged.extend(rows.iter().map(|row| row.get(0)));
        }
        for id in merged {
            changes.extend(Box::pin(self.erased_with_survivor(&id)).await?);
        }
        Ok(withheld)
    }

    /// The merge of this account, if its last survivor is purged.
    async fn erased_with_survivor(&self, id: &str) -> Attempt<Option<v1::AccountChange>> {
        let (mut name, mut merge) = (format!("{}/accounts/{id}", self.of.realm), None);
        while !name.is_empty() {
            let request = v1::GetAccountRequest {
                name,
                ..Default::default()
            };
            let account = match self.of.client.get_account(request, &self.of.call).await {
                Err(error) if error.reason == "ACCOUNT_PURGED" => return Ok(merge),
                // A restored cluster may lack it. The problem stays.
                Err(error) if error.reason == "ACCOUNT_NOT_FOUND" => break,
                found => found?.account.unwrap_or_default(),
            };
            name = account.merged_into.clone();
            merge.get_or_insert(v1::AccountChange {
                name: account.name.clone(),
                account: Some(account),
                ..Default::default()
            });
        }
        Ok(None)
    }
}
