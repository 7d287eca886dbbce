//! Actions on identifiers: add, remove, replace, and move from one account to another.

use super::call::Freshness;
use super::request::{Change, Mutation, TypedIdentifier, request_id};
use super::worker::{PostponedAction, Worker};
use crate::history::{Outcome, Output};

impl Worker {
    /// Adds, removes or replaces identifiers of an account.
    pub(super) async fn change_identifiers(&mut self) -> bool {
        let account = self.likely_existing_account().await;
        let held = self
            .caller
            .pool
            .last_seen(&account)
            .map_or_else(Vec::new, |seen| seen.identifiers);
        let wanted = self.caller.pool.random_identifier(&mut self.dice);
        // The identifier to remove: usually one that the account is known to have.
        let given_up = match self.dice.pick(&held) {
            Some(held) if self.dice.percent_chance(85) => held.clone(),
            _ => self.caller.pool.random_identifier(&mut self.dice),
        };
        let new = TypedIdentifier::new(&wanted, &mut self.dice);
        let old = TypedIdentifier::new(&given_up, &mut self.dice);
        let changes = match self.dice.below(10) {
            0..=3 => vec![Change::Add(new)],
            4..=5 => vec![Change::Remove(old)],
            // An identifier must not occur twice in a request.
            _ if wanted == given_up => vec![Change::Remove(old)],
            6..=7 if new.kind == old.kind => vec![Change::Replace { old, new }],
            _ => vec![Change::Remove(old), Change::Add(new)],
        };
        let if_etag = self.maybe_etag(&account);
        let mutation =
            Mutation::change_identifiers(request_id(&mut self.dice, 0), account, &changes, if_etag);
        self.send(&mutation).await
    }

    /// Finds the account that has an identifier, removes it, and adds it to another account around
    /// the end of its quarantine.
    pub(super) async fn move_identifier(&mut self) -> bool {
        let identifier = self.caller.pool.random_identifier(&mut self.dice);
        let typed = TypedIdentifier::new(&identifier, &mut self.dice);
        let via = self.choose_route();
        let holder = self.caller.lookup(&typed, &Freshness::linearizable(), &via).await;
        let Outcome::Ok {
            output: Output::Account(holder),
            ..
        } = holder
        else {
            // No account has the identifier, so it can be added.
            let account = self.likely_existing_account().await;
            return self.add_identifier(&identifier, account).await;
        };
        let id = request_id(&mut self.dice, 0);
        let mutation =
            Mutation::change_identifiers(id, holder.account.clone(), &[Change::Remove(typed)], None);
        let removed = self.send(&mutation).await;
        let taker = self.random_account();
        let quarantine_ms = self.rules.quarantine_ms;
        let after_ms = match self.dice.below(4) {
            // Add the identifier during its quarantine, when only the previous owner may add it
            // again.
            0 => self.dice.between(0, quarantine_ms),
            1 => quarantine_ms + self.dice.between(0, 2_000),
            // Add the identifier around the end of its quarantine.
            _ => quarantine_ms.saturating_sub(50) + self.dice.between(0, 150),
        };
        let account = if self.dice.percent_chance(15) {
            holder.account
        } else {
            taker
        };
        self.postpone(after_ms, PostponedAction::Take { identifier, account });
        removed
    }

    /// Adds an identifier to an account.
    pub(super) async fn add_identifier(&mut self, identifier: &str, account: String) -> bool {
        let typed = TypedIdentifier::new(identifier, &mut self.dice);
        let id = request_id(&mut self.dice, 0);
        let mutation = Mutation::change_identifiers(id, account, &[Change::Add(typed)], None);
        self.send(&mutation).await
    }
}
