//! Rows whose accounts are merged into others. Such a row is left if it is
//! [protected](crate::protected), or after a forced return.
//!
//! Only the survivor's purge reports that the person is erased. So the row's problem has a cause of
//! its own, by which that purge finds it.

use std::collections::BTreeSet;

use holdfast_client::v1;
use holdfast_client::v1::AccountState::{Deleted, Merged};
use tokio_postgres::Client;

use crate::Attempt;
use crate::problems::{Cause, Facts, Problem, UNREADABLE};
use crate::session::Session;

const MERGED: &str = "its account is merged into another, which `switch` and `back` cannot accept; undo the \
     merge, or give the survivor the row's bans and delete the row";

/// A mirror cannot write a merged account. Undoing the merge later would not bring the row's bans.
pub(crate) async fn refuse_acceptance(db: &Client) -> Attempt<()> {
    let is_merged = Facts::of(db).await?.has(Cause::Merged);
    let sql = format!("UPDATE holdfast_move.problems SET accepted = false WHERE {is_merged}");
    Ok(db.batch_execute(&sql).await?)
}

fn has_state(change: &v1::AccountChange, state: v1::AccountState) -> bool {
    change
        .account
        .as_ref()
        .is_some_and(|account| account.state() == state)
}

impl Session<'_> {
    /// Gives the problems of such rows their cause.
    pub(crate) async fn name_merged(&self, found: &mut [Problem]) -> Attempt<()> {
        let unreadable = found.iter().filter(|one| one.kind == UNREADABLE);
        let ids: Vec<String> = unreadable.map(|one| one.user_id.clone()).collect();
        let merged = self.merged_among(&ids).await?;
        for problem in found.iter_mut().filter(|one| merged.contains(&one.user_id)) {
            (problem.detail, problem.cause) = (MERGED.to_owned(), Some(Cause::Merged));
        }
        Ok(())
    }

    /// Those of the users whose accounts are merged into others.
    pub(crate) async fn merged_among(&self, ids: &[String]) -> Attempt<BTreeSet<String>> {
        let accounts = self.accounts(ids).await?.into_iter();
        Ok(accounts
            .filter(|(_, one)| one.state() == Merged)
            .map(|(id, _)| id)
            .collect())
    }

    /// Adds the merges whose survivors are purged, so that their rows are deleted.
    pub(crate) async fn add_erased(
        &self,
        changes: &mut Vec<v1::AccountChange>,
        withheld: &[v1::AccountChange],
    ) -> Attempt<()> {
        let merges = withheld.iter().filter(|change| has_state(change, Merged));
        let mut ids: BTreeSet<String> = merges.map(|change| self.user_of(change)).collect();
        if changes.iter().any(|change| has_state(change, Deleted)) {
            let is_merged = Facts::of(self.db).await?.has(Cause::Merged);
            let sql = format!("SELECT user_id FROM holdfast_move.problems WHERE {is_merged}");
            let rows = self.db.query(&sql, &[]).await?;
            ids.extend(rows.iter().map(|row| row.get(0)));
        }
        for id in ids {
            changes.extend(Box::pin(self.erased_with_survivor(&id)).await?);
        }
        Ok(())
    }

    /// The merge of this account, if its last survivor is purged.
    async fn erased_with_survivor(&self, id: &str) -> Attempt<Option<v1::AccountChange>> {
        let line = self.line_from(format!("{}/accounts/{id}", self.of.realm)).await?;
        let merged = line.accounts.into_iter().next().filter(|_| line.ends_purged);
        Ok(merged.map(|account| v1::AccountChange {
            name: account.name.clone(),
            account: Some(account),
            ..Default::default()
        }))
    }

    /// Follows the merges from the account with this name. An empty name has no accounts.
    pub(crate) async fn line_from(&self, mut name: String) -> Attempt<Line> {
        let mut line = Line::default();
        while !name.is_empty() {
            let request = v1::GetAccountRequest {
                name: std::mem::take(&mut name),
                ..Default::default()
            };
            match self.of.client.get_account(request, &self.of.call).await {
                Err(error) if error.reason == "ACCOUNT_PURGED" => line.ends_purged = true,
                // A restored cluster may lack it. The problem stays.
                Err(error) if error.reason == "ACCOUNT_NOT_FOUND" => {}
                found => {
                    let account = found?.account.unwrap_or_default();
                    name.clone_from(&account.merged_into);
                    line.accounts.push(account);
                }
            }
        }
        Ok(line)
    }
}

/// Accounts of which each is merged into the next.
#[derive(Default)]
pub(crate) struct Line {
    pub(crate) accounts: Vec<v1::Account>,
    pub(crate) ends_purged: bool,
}
