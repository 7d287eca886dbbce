//! Several changes in one request.

use super::request::Mutation;
use super::worker::Worker;

impl Worker {
    /// Sends changes of several kinds together. Sometimes a part of them is sent again with the
    /// same request ids.
    pub(super) async fn batch_change(&mut self) -> bool {
        let mut changes: Vec<Mutation> = Vec::new();
        for _ in 0..self.dice.between(2, 8) {
            let change = self.random_mutation(0).await;
            if change.message.to_batched().is_some() {
                changes.push(change);
            }
        }
        if changes.is_empty() {
            return false;
        }
        let via = self.choose_route();
        let done = self.caller.batch_change(&changes, &via).await;
        if self.dice.percent_chance(30) && changes.len() > 1 {
            let via = self.route_to_random_node();
            self.caller.batch_change(&changes[1..], &via).await;
        }
        done
    }
}
