//! A client: chooses actions, executes them, pauses, and later executes the steps that it has
//! postponed.

use std::sync::Arc;
use std::time::Duration;

use holdfast_client::Near;
use tokio::time::{Instant, sleep};

use super::call::{Caller, Route};
use super::dice::Dice;
use super::imports::ImportJob;
use super::pool::{AccountPool, Token};
use super::request::Mutation;
use super::retries::DeferredRetry;
use super::{Endpoint, Recorder, endpoints_of};
use crate::cluster::Cluster;
use crate::config::{Action, Configuration, RealmRules, Workload};
use crate::history::{Outcome, Output};

/// A client that runs random actions on accounts.
pub(super) struct Worker {
    pub(super) caller: Caller,
    pub(super) dice: Dice,
    pub(super) workload: Arc<Workload>,
    pub(super) rules: RealmRules,
    cluster: Arc<Cluster>,
    /// Postponed steps.
    postponed: Vec<PostponedStep>,
    /// The last import, if it is to be sent again.
    pub(super) import_to_resend: Option<ImportJob>,
}

struct PostponedStep {
    due: Instant,
    what: PostponedAction,
}

/// A step that can be postponed.
pub(super) enum PostponedAction {
    /// Retry the same request.
    Again(Box<Mutation>),
    /// Add an identifier that was removed from another account.
    Take {
        /// The canonical identifier.
        identifier: String,
        /// The account to add it to.
        account: String,
    },
}

impl Worker {
    pub(super) fn new(
        number: u32,
        near: Near,
        configuration: &Configuration,
        cluster: &Arc<Cluster>,
        recorder: &Recorder,
        pool: &AccountPool,
    ) -> Result<Self, String> {
        let mut dice = Dice::new(configuration.seed, u64::from(number));
        let mut endpoints: Vec<String> = endpoints_of(cluster)
            .into_iter()
            .map(|node| node.client)
            .collect();
        dice.shuffle(&mut endpoints);
        let deadline = Duration::from_millis(configuration.workload.deadline_ms);
        let caller = Caller::new(number, endpoints, near, deadline, recorder.clone(), pool.clone())?;
        Ok(Worker {
            caller,
            dice,
            workload: Arc::new(configuration.workload.clone()),
            rules: configuration.realm.clone(),
            cluster: Arc::clone(cluster),
            postponed: Vec::new(),
            import_to_resend: None,
        })
    }

    /// Works until the given time. Returns the requests that it had still planned to retry.
    pub(super) async fn run(mut self, until: Instant) -> Vec<DeferredRetry> {
        self.pause().await;
        let calls_max = self.workload.calls_max.unwrap_or(u64::MAX);
        while Instant::now() < until && (self.caller.recorder.call_count() as u64) < calls_max {
            if let Some(step) = self.pop_due_step() {
                self.run_postponed_action(step).await;
            } else if !self.caller.was_last_call_answered() && self.dice.percent_chance(75) {
                // While the cluster does not answer, retry reads several times before the next
                // write, as real users do.
                self.read_with_short_deadline().await;
            } else if let Some(action) = self.choose_action() {
                self.choose_deadline();
                let done = Box::pin(self.run_action(action)).await;
                self.caller.pool.count_action(action, done);
            }
            self.pause().await;
        }
        let client = self.caller.number;
        let rest = self
            .postponed
            .into_iter()
            .filter_map(|postponed| match postponed.what {
                PostponedAction::Again(mutation) => Some(DeferredRetry::new(client, *mutation)),
                PostponedAction::Take { .. } => None,
            });
        rest.collect()
    }

    /// Makes extra account reads until the given time, whenever all clients together are below the
    /// minimum call rate. Always returns an empty list, because it leaves no requests to retry at
    /// the end of the run.
    pub(super) async fn maintain_minimum_call_rate(mut self, until: Instant) -> Vec<DeferredRetry> {
        let (began, before) = (Instant::now(), self.caller.recorder.call_count());
        let calls_max = self.workload.calls_max.unwrap_or(u64::MAX);
        let calls_per_second_min = self.workload.calls_per_second_min.unwrap_or(0);
        loop {
            sleep(Duration::from_millis(self.dice.between(20, 100))).await;
            let calls = self.caller.recorder.call_count();
            if Instant::now() >= until || calls as u64 >= calls_max {
                return Vec::new();
            }
            let due = began.elapsed().as_secs_f64() * f64::from(calls_per_second_min);
            if ((calls - before) as f64) < due {
                self.read_with_short_deadline().await;
            }
        }
    }

    async fn pause(&mut self) {
        let mean_us = self.workload.pause_ms * 1_000;
        sleep(Duration::from_micros(self.dice.between(0, 2 * mean_us))).await;
    }

    /// Sets the deadline for the next calls: usually the configured one, and sometimes a short one.
    /// Short deadlines are more frequent while the cluster does not answer, so that some clients
    /// keep asking while others still wait.
    fn choose_deadline(&mut self) {
        let usual_ms = self.workload.deadline_ms;
        let short = if self.caller.was_last_call_answered() {
            30
        } else {
            85
        };
        let ms = if self.dice.percent_chance(short) {
            self.dice.between(150, 800).min(usual_ms)
        } else {
            usual_ms
        };
        self.caller.deadline = Duration::from_millis(ms);
    }

    /// Chooses an action by its weight, or `None` if all weights are zero.
    fn choose_action(&mut self) -> Option<Action> {
        let total: u64 = self
            .workload
            .weights
            .values()
            .map(|weight| u64::from(*weight))
            .sum();
        let mut at = if total == 0 {
            return None;
        } else {
            self.dice.below(total)
        };
        for (action, weight) in &self.workload.weights {
            match at.checked_sub(u64::from(*weight)) {
                Some(rest) => at = rest,
                None => return Some(*action),
            }
        }
        None
    }

    /// Executes an action. Returns whether its main call succeeded.
    async fn run_action(&mut self, action: Action) -> bool {
        match action {
            Action::Create => self.create().await,
            Action::Update => self.update().await,
            Action::UpdateChecked => self.update_with_etag().await,
            Action::ChangeIdentifiers => self.change_identifiers().await,
            Action::MoveIdentifier => self.move_identifier().await,
            Action::TransferIdentifier => self.transfer_identifier().await,
            Action::VerifyIdentifier => self.verify_identifier().await,
            Action::MergeAccounts => self.merge_accounts().await,
            Action::Delete => self.delete().await,
            Action::Undelete => self.undelete().await,
            Action::Lifecycle => self.change_lifecycle().await,
            Action::Get => self.get().await,
            Action::BatchGet => self.batch_get().await,
            Action::Lookup => self.lookup().await,
            Action::GetStale => self.get_stale().await,
            Action::GetWithToken => self.get_with_token().await,
            Action::List => self.list().await,
            Action::Import => self.import().await,
            Action::RetryStorm => self.send_concurrent_duplicates().await,
            Action::LateDuplicate => self.send_late_duplicate().await,
            Action::Export => self.export().await,
        }
    }

    /// Postpones a step by `by_ms`.
    pub(super) fn postpone(&mut self, by_ms: u64, what: PostponedAction) {
        let due = Instant::now() + Duration::from_millis(by_ms);
        self.postponed.push(PostponedStep { due, what });
    }

    fn pop_due_step(&mut self) -> Option<PostponedAction> {
        let now = Instant::now();
        let at = self.postponed.iter().position(|postponed| postponed.due <= now)?;
        Some(self.postponed.swap_remove(at).what)
    }

    async fn run_postponed_action(&mut self, step: PostponedAction) {
        match step {
            PostponedAction::Again(mutation) => {
                // Send the retry to any node, because every node must know the outcome of the first
                // request.
                let via = self.route_to_random_node();
                self.caller.mutate(&mutation, &via).await;
            }
            PostponedAction::Take { identifier, account } => {
                let done = Box::pin(self.add_identifier(&identifier, account)).await;
                self.caller.pool.count_action(Action::MoveIdentifier, done);
            }
        }
    }

    /// An account that probably exists: if no client has seen it, it is usually created first.
    pub(super) async fn likely_existing_account(&mut self) -> String {
        let account = self.random_account();
        if self.caller.pool.last_seen(&account).is_none() && self.dice.percent_chance(75) {
            let mutation = self.create_mutation(account.clone());
            let via = self.choose_route();
            self.caller.mutate(&mutation, &via).await;
        }
        account
    }

    /// Any account of the pool.
    pub(super) fn random_account(&mut self) -> String {
        self.caller
            .pool
            .random_account(&mut self.dice, self.workload.hot_share)
    }

    /// Chooses how to send a call: usually through the production client, and sometimes as a single
    /// attempt at any node.
    pub(super) fn choose_route(&mut self) -> Route {
        if self.dice.percent_chance(80) {
            Route::Client
        } else {
            self.route_to_random_node()
        }
    }

    /// Chooses a route that sends a call to a random node, without retries.
    pub(super) fn route_to_random_node(&mut self) -> Route {
        self.random_node().map_or(Route::Client, Route::Node)
    }

    /// Picks a random node.
    pub(super) fn random_node(&mut self) -> Option<Endpoint> {
        let nodes = endpoints_of(&self.cluster);
        self.dice.pick(&nodes).cloned()
    }

    /// A random consistency token among those that clients have received.
    pub(super) fn random_token(&mut self) -> Option<Token> {
        self.caller.pool.random_token(&mut self.dice)
    }
}

/// Whether a call succeeded and found something.
pub(super) fn is_found(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Ok { output, .. } => !matches!(output, Output::NotFound | Output::Purged),
        Outcome::DefinitelyNot(_) | Outcome::Unknown => false,
    }
}
