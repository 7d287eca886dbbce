//! Rows whose accounts are merged into others. Such a row remains if it is
//! [protected](crate::protected), or after a forced return.
//!
//! When the person is erased, the feed reports only the purge of the surviving account. So the
//! row's problem has the cause `merged`, by which that purge finds the row.

use std::collections::BTreeSet;

use holdfast_client::v1;
use holdfast_client::v1::AccountState::{Deleted, Merged};
use tokio_postgres::Client;

use crate::RetryableResult;
use crate::problems::{KIND_UNREADABLE, Problem, ProblemCause};
use crate::session::Session;

const MERGED_PROBLEM_DETAIL: &str = "its account is merged into another, which `switch` and `back` cannot accept; undo the \
     merge, or give the survivor the row's bans and delete the row";

/// Cancels the operator's acceptance of the problems of merged accounts, so that they need a new
/// review. An import cannot write a merged account, so undoing the merge later would not restore
/// the source row's bans.
pub(crate) async fn withdraw_acceptance_of_merge_problems(db: &Client) -> RetryableResult<()> {
    let is_merged = ProblemCause::Merged.condition_sql();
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
    /// Sets the cause `merged` on each problem of the kind `unreadable` whose user's account has
    /// been merged into another account.
    pub(crate) async fn mark_problems_caused_by_merge(&self, found: &mut [Problem]) -> RetryableResult<()> {
        let unreadable = found.iter().filter(|one| one.kind == KIND_UNREADABLE);
        let ids: Vec<String> = unreadable.map(|one| one.user_id.clone()).collect();
        let merged = self.merged_user_ids(&ids).await?;
        for problem in found.iter_mut().filter(|one| merged.contains(&one.user_id)) {
            (problem.detail, problem.cause) = (MERGED_PROBLEM_DETAIL.to_owned(), Some(ProblemCause::Merged));
        }
        Ok(())
    }

    /// The users among `ids` whose accounts are merged into others.
    pub(crate) async fn merged_user_ids(&self, ids: &[String]) -> RetryableResult<BTreeSet<String>> {
        let accounts = self.fetch_accounts(ids).await?.into_iter();
        Ok(accounts
            .filter(|(_, one)| one.state() == Merged)
            .map(|(id, _)| id)
            .collect())
    }

    /// For each merged account whose surviving account has been purged, adds a change to `changes`,
    /// so that `put_back` deletes its row.
    pub(crate) async fn add_merge_events_of_purged_survivors(
        &self,
        changes: &mut Vec<v1::AccountChange>,
        withheld: &[v1::AccountChange],
    ) -> RetryableResult<()> {
        let merges = withheld.iter().filter(|change| has_state(change, Merged));
        let mut ids: BTreeSet<String> = merges.map(|change| self.source_user_id(change)).collect();
        if changes.iter().any(|change| has_state(change, Deleted)) {
            let is_merged = ProblemCause::Merged.condition_sql();
            let sql = format!("SELECT user_id FROM holdfast_move.problems WHERE {is_merged}");
            let rows = self.db.query(&sql, &[]).await?;
            ids.extend(rows.iter().map(|row| row.get(0)));
        }
        for id in ids {
            changes.extend(Box::pin(self.merge_event_if_survivor_purged(&id)).await?);
        }
        Ok(())
    }

    /// The change event that merged this account, if the final surviving account of its merge chain
    /// has been purged.
    async fn merge_event_if_survivor_purged(&self, id: &str) -> RetryableResult<Option<v1::AccountChange>> {
        let line = self
            .merge_chain(format!("{}/accounts/{id}", self.migration.realm))
            .await?;
        let merged = line.accounts.into_iter().next().filter(|_| line.ends_purged);
        Ok(merged.map(|account| v1::AccountChange {
            name: account.name.clone(),
            account: Some(account),
            ..Default::default()
        }))
    }

    /// Follows the merges that start at the account with this name. An empty name gives an empty
    /// chain.
    pub(crate) async fn merge_chain(&self, mut name: String) -> RetryableResult<MergeChain> {
        let mut line = MergeChain::default();
        while !name.is_empty() {
            let request = v1::GetAccountRequest {
                name: std::mem::take(&mut name),
                ..Default::default()
            };
            match self
                .migration
                .client
                .get_account(request, &self.migration.call)
                .await
            {
                Err(error) if error.reason == "ACCOUNT_PURGED" => line.ends_purged = true,
                // A restored cluster may lack the survivor's account. The row's problem then stays
                // open.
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

/// A sequence of accounts, each merged into the next.
#[derive(Default)]
pub(crate) struct MergeChain {
    pub(crate) accounts: Vec<v1::Account>,
    pub(crate) ends_purged: bool,
}
