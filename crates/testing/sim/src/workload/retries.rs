//! Retries of requests: many times at once, and long after the answer.

use std::time::Duration;

use tokio::time::sleep;

use super::call::Route;
use super::request::{Mutation, future_request_id};
use super::worker::{PostponedAction, Worker, is_found};

/// A request to retry at the end of the run. The judges check that all its calls together had at
/// most one effect.
#[derive(Debug, Clone)]
pub(super) struct DeferredRetry {
    /// The client that first sent the request.
    pub(super) client: u32,
    pub(super) mutation: Mutation,
}

impl DeferredRetry {
    pub(super) fn new(client: u32, mutation: Mutation) -> Self {
        DeferredRetry { client, mutation }
    }
}

impl Worker {
    /// Sends one request to several nodes at once, like middleware that retries too eagerly.
    pub(super) async fn send_concurrent_duplicates(&mut self) -> bool {
        let mutation = self.random_mutation(0).await;
        let mut copies = Vec::new();
        for copy in 0..self.dice.between(3, 8) {
            let via = if copy == 0 {
                Route::Client
            } else {
                self.route_to_random_node()
            };
            let delay = Duration::from_millis(match self.dice.below(3) {
                0 => 0,
                1 => self.dice.between(0, 30),
                _ => self.dice.between(0, 300),
            });
            let (caller, mutation) = (self.caller.clone(), mutation.clone());
            copies.push(tokio::spawn(async move {
                sleep(delay).await;
                caller.mutate(&mutation, &via).await
            }));
        }
        let mut done = false;
        for copy in copies {
            done |= copy.await.is_ok_and(|outcome| is_found(&outcome));
        }
        done
    }

    /// Sends a request, and retries it seconds after its response: either while the service still
    /// remembers the request ID, or when the ID may have expired. Sometimes it also reuses the ID
    /// with different content, or sends an ID with a future timestamp.
    pub(super) async fn send_late_duplicate(&mut self) -> bool {
        // The service remembers request IDs for at least a minute. So backdate the ID's timestamp,
        // to make it expire within the run.
        let window_ms = self.rules.request_window_ms;
        if self.dice.percent_chance(10) {
            // Send a request ID from the future, as a client does whose clock is far ahead.
            let account = self.likely_existing_account().await;
            let ahead_ms = self.dice.between(1_000, 600_000);
            let id = future_request_id(&mut self.dice, ahead_ms);
            let fingerprint = self.caller.recorder.next_fingerprint(self.caller.number);
            let early = Mutation::update(id, account, fingerprint, None);
            self.send(&early).await;
        }
        let age_ms = match self.dice.below(3) {
            0 => window_ms.saturating_sub(self.dice.between(500, 6_000)),
            _ => 0,
        };
        let mutation = self.random_mutation(age_ms).await;
        let done = self.send(&mutation).await;
        if done && self.dice.percent_chance(30) {
            let via = self.route_to_random_node();
            self.caller
                .check_reused_request_id_is_refused(&mutation, &via)
                .await;
        }
        for _ in 0..self.dice.between(1, 3) {
            let after_ms = self.dice.between(100, 12_000);
            self.postpone(after_ms, PostponedAction::Again(Box::new(mutation.clone())));
        }
        done
    }
}
