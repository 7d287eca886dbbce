//! Actions on one account: create, update, delete, undelete.

use std::time::Duration;

use tokio::time::sleep;

use super::call::Freshness;
use super::request::{Change, Mutation, TypedIdentifier, request_id};
use super::worker::{Worker, is_found};
use crate::history::{Outcome, Output, State};

/// A client waits for the end of the deletion grace period only if that period is at most this
/// long.
const AWAITED_DELETION_GRACE_MS_MAX: u64 = 2_000;

impl Worker {
    /// Creates an account with identifiers that other clients want too. Sometimes the account
    /// exists, or existed before.
    pub(super) async fn create(&mut self) -> bool {
        let share = self.workload.hot_share;
        let unseen = self.dice.percent_chance(80);
        let account = match self.caller.pool.unseen_account(&mut self.dice, share) {
            Some(account) if unseen => account,
            _ => self.random_account(),
        };
        let mutation = self.create_mutation(account);
        self.send(&mutation).await
    }

    /// Updates an account without an etag, or sends several changes in one request.
    pub(super) async fn update(&mut self) -> bool {
        if self.dice.percent_chance(20) {
            return self.batch_change().await;
        }
        let account = self.likely_existing_account().await;
        let mutation = self.update_mutation(account, 0);
        self.send(&mutation).await
    }

    /// Reads an account and updates it with its etag, which fails if another client has changed it
    /// in between.
    pub(super) async fn update_with_etag(&mut self) -> bool {
        let account = self.likely_existing_account().await;
        let via = self.choose_route();
        let seen = self.caller.get(&account, &Freshness::linearizable(), &via).await;
        let Outcome::Ok {
            output: Output::Account(seen),
            ..
        } = seen
        else {
            return false;
        };
        if self.dice.percent_chance(30) {
            sleep(Duration::from_millis(self.dice.between(1, 100))).await;
        }
        // Sometimes the etag is stale on purpose.
        let revision = match self.dice.below(20) {
            0 => seen.revision.saturating_sub(1).max(1),
            _ => seen.revision,
        };
        let fingerprint = self.caller.recorder.next_fingerprint(self.caller.number);
        let id = request_id(&mut self.dice, 0);
        let mutation = Mutation::update(id, account, fingerprint, Some(revision));
        self.send(&mutation).await
    }

    /// Requests a deletion. Sometimes undoes it at the last moment, when the purge is due.
    pub(super) async fn delete(&mut self) -> bool {
        let account = self.likely_existing_account().await;
        let mutation = self.delete_mutation(account.clone(), 0);
        let done = self.send(&mutation).await;
        let grace_ms = self.rules.deletion_grace_ms;
        if done && (1..=AWAITED_DELETION_GRACE_MS_MAX).contains(&grace_ms) && self.dice.percent_chance(40) {
            let early_ms = self.dice.between(0, 80).min(grace_ms);
            sleep(Duration::from_millis(grace_ms - early_ms)).await;
            let id = request_id(&mut self.dice, 0);
            self.send(&Mutation::undelete(id, account, None)).await;
        }
        done
    }

    /// Tries to undo a deletion.
    pub(super) async fn undelete(&mut self) -> bool {
        let share = self.workload.hot_share;
        let deleted = self
            .caller
            .pool
            .account_in_state(&mut self.dice, share, State::PendingDeletion);
        let account = match deleted {
            Some(account) => account,
            // If no deleted account is known, one is deleted first.
            None => {
                let account = self.likely_existing_account().await;
                if self.dice.percent_chance(60) {
                    let deletion = self.delete_mutation(account.clone(), 0);
                    self.send(&deletion).await;
                }
                account
            }
        };
        let if_etag = self.maybe_etag(&account);
        let mutation = Mutation::undelete(request_id(&mut self.dice, 0), account, if_etag);
        self.send(&mutation).await
    }

    /// Sends a mutation, through the client or to any node.
    pub(super) async fn send(&mut self, mutation: &Mutation) -> bool {
        let via = self.choose_route();
        is_found(&self.caller.mutate(mutation, &via).await)
    }

    /// Builds a random mutation, whose request ID is backdated by `age_ms`.
    pub(super) async fn random_mutation(&mut self, age_ms: u64) -> Mutation {
        let account = self.likely_existing_account().await;
        match self.dice.below(11) {
            0..=2 => {
                let account = match self
                    .caller
                    .pool
                    .unseen_account(&mut self.dice, self.workload.hot_share)
                {
                    Some(unseen) => unseen,
                    None => account,
                };
                self.create_mutation_with_age(account, age_ms)
            }
            3..=6 => self.update_mutation(account, age_ms),
            7..=8 => {
                let identifier = self.caller.pool.random_identifier(&mut self.dice);
                let typed = TypedIdentifier::new(&identifier, &mut self.dice);
                let id = request_id(&mut self.dice, age_ms);
                let held = self
                    .caller
                    .pool
                    .last_seen(&account)
                    .is_some_and(|seen| seen.identifiers.contains(&identifier));
                let change = if held {
                    Change::Remove(typed)
                } else {
                    Change::Add(typed)
                };
                Mutation::change_identifiers(id, account, &[change], None)
            }
            9 => self.delete_mutation(account, age_ms),
            _ => self.lifecycle_mutation(account, age_ms),
        }
    }

    /// A request that creates an account.
    pub(super) fn create_mutation(&mut self, account: String) -> Mutation {
        self.create_mutation_with_age(account, 0)
    }

    fn create_mutation_with_age(&mut self, account: String, age_ms: u64) -> Mutation {
        let identifiers = self.draw_initial_identifiers(&account);
        let fingerprint = self.caller.recorder.next_fingerprint(self.caller.number);
        let id = request_id(&mut self.dice, age_ms);
        Mutation::create(id, account, fingerprint, &identifiers)
    }

    /// Chooses the identifiers of a new account: often one that no other account uses, and
    /// sometimes some that all clients compete for.
    pub(super) fn draw_initial_identifiers(&mut self, account: &str) -> Vec<TypedIdentifier> {
        let mut wanted = Vec::new();
        if self.dice.percent_chance(60) {
            wanted.push(format!("{account}@example.org"));
        }
        let contested = match self.dice.below(10) {
            0..=3 => 0,
            4..=7 => 1,
            _ => 2,
        };
        for _ in 0..contested {
            let identifier = self.caller.pool.random_identifier(&mut self.dice);
            if !wanted.contains(&identifier) {
                wanted.push(identifier);
            }
        }
        wanted
            .iter()
            .map(|canonical| TypedIdentifier::new(canonical, &mut self.dice))
            .collect()
    }

    fn update_mutation(&mut self, account: String, age_ms: u64) -> Mutation {
        let fingerprint = self.caller.recorder.next_fingerprint(self.caller.number);
        Mutation::update(request_id(&mut self.dice, age_ms), account, fingerprint, None)
    }

    fn delete_mutation(&mut self, account: String, age_ms: u64) -> Mutation {
        let if_etag = self.maybe_etag(&account);
        Mutation::delete(request_id(&mut self.dice, age_ms), account, if_etag)
    }

    /// In one of five calls, returns the account's last seen revision as an etag.
    pub(super) fn maybe_etag(&mut self, account: &str) -> Option<u64> {
        let asked = self.dice.percent_chance(20);
        let seen = self.caller.pool.last_seen(account).filter(|_| asked)?;
        Some(seen.revision)
    }
}
