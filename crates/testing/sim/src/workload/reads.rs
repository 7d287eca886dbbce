//! Reads of accounts by id and by identifier, linearizable or stale.

use std::time::Duration;

use super::call::{Freshness, Route};
use super::request::TypedIdentifier;
use super::worker::{Worker, is_found};
use crate::history::Outcome;

impl Worker {
    /// Makes a linearizable read of an account.
    pub(super) async fn get(&mut self) -> bool {
        let account = self.likely_existing_account().await;
        let via = self.choose_route();
        is_found(&self.caller.get(&account, &Freshness::linearizable(), &via).await)
    }

    /// Reads an account from any node, with a short deadline.
    pub(super) async fn read_with_short_deadline(&mut self) {
        let account = self.random_account();
        let via = self.route_to_random_node();
        let usual = self.caller.deadline;
        self.caller.deadline = Duration::from_millis(self.dice.between(100, 400)).min(usual);
        let fresh = match self.dice.below(5) {
            0 => Freshness::stale(None),
            _ => Freshness::linearizable(),
        };
        self.caller.get(&account, &fresh, &via).await;
        self.caller.deadline = usual;
    }

    /// Reads several accounts from one consistent snapshot, by ID or by identifier.
    pub(super) async fn batch_get(&mut self) -> bool {
        let via = self.choose_route();
        if self.dice.percent_chance(40) {
            return self.batch_lookup(&Freshness::linearizable(), &via).await;
        }
        let outcome = self.get_random_batch(&Freshness::linearizable(), &via).await;
        is_found(&outcome)
    }

    /// Looks up the account that has an identifier.
    pub(super) async fn lookup(&mut self) -> bool {
        let identifier = self.random_identifier();
        let via = self.choose_route();
        is_found(
            &self
                .caller
                .lookup(&identifier, &Freshness::linearizable(), &via)
                .await,
        )
    }

    /// Makes a stale read from any node, within a random bound.
    pub(super) async fn get_stale(&mut self) -> bool {
        let bound = match self.dice.below(4) {
            0 => None,
            1 => Some(0),
            2 => Some(self.dice.between(1, 500)),
            _ => Some(self.dice.between(500, 5_000)),
        };
        let via = self.route_to_random_node();
        let outcome = self.random_read(None, &Freshness::stale(bound), &via).await;
        is_found(&outcome)
    }

    /// Reads from another node with the consistency token of an earlier answer.
    pub(super) async fn get_with_token(&mut self) -> bool {
        let Some(token) = self.random_token() else {
            // No consistency token is known yet, so make a normal read, whose response contains
            // one.
            return self.get().await;
        };
        let via = self.route_to_random_node();
        let fresh = Freshness::at_least(&token);
        let account = token.account.filter(|_| self.dice.percent_chance(70));
        let outcome = self.random_read(account, &fresh, &via).await;
        is_found(&outcome)
    }

    /// A random kind of read, or a read of `account` if it is given.
    async fn random_read(&mut self, account: Option<String>, fresh: &Freshness, via: &Route) -> Outcome {
        match (self.dice.below(5), account) {
            (_, Some(account)) => self.caller.get(&account, fresh, via).await,
            (0, None) => self.get_random_batch(fresh, via).await,
            (1, None) => {
                let identifier = self.random_identifier();
                self.caller.lookup(&identifier, fresh, via).await
            }
            _ => {
                let account = self.random_account();
                self.caller.get(&account, fresh, via).await
            }
        }
    }

    async fn get_random_batch(&mut self, fresh: &Freshness, via: &Route) -> Outcome {
        let mut accounts = Vec::new();
        for _ in 0..self.dice.between(2, 10) {
            let account = self.random_account();
            if !accounts.contains(&account) {
                accounts.push(account);
            }
        }
        self.caller.batch_get(&accounts, fresh, via).await
    }

    /// Looks up several identifiers in one batch, which contains the first identifier twice.
    async fn batch_lookup(&mut self, fresh: &Freshness, via: &Route) -> bool {
        let count = self.dice.between(1, 8);
        let mut identifiers: Vec<TypedIdentifier> = (0..count).map(|_| self.random_identifier()).collect();
        let first = identifiers.first().cloned();
        identifiers.extend(first);
        self.caller.batch_lookup(&identifiers, fresh, via).await
    }

    /// An identifier that an account may have.
    fn random_identifier(&mut self) -> TypedIdentifier {
        let account = self.random_account();
        let canonical = match self.caller.pool.last_seen(&account) {
            Some(seen) if self.dice.percent_chance(25) => self.dice.pick(&seen.identifiers).cloned(),
            _ => None,
        };
        let canonical = canonical.unwrap_or_else(|| self.caller.pool.random_identifier(&mut self.dice));
        TypedIdentifier::new(&canonical, &mut self.dice)
    }
}
