//! Consumers follow the changes of all accounts, as a data pipeline does that keeps a copy.
//!
//! A consumer stores each message with its cursor, and is killed every few seconds. Usually it then
//! continues after one of the last messages, as if it had not stored the later ones. Sometimes it
//! continues after a much older one, or begins again, with all accounts or with new changes only.
//! Each time it knows the nodes in another order, or only one of them.
//!
//! At the end of the run, [`catch_up`] lets all consumers receive the newest change.

use std::sync::Arc;
use std::time::Duration;

use holdfast_client::v1::watch_accounts_request::Start;
use holdfast_client::{CallOptions, Client, ClientConfig, ClientError, Outcome, v1};
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;

use super::dice::Dice;
use super::request::REALM;
use super::retries::DeferredRetry;
use super::{Recorder, convert, endpoints_of, probe_until_serving};
use crate::cluster::Cluster;
use crate::config::Configuration;
use crate::history::{FeedMessage, FeedStart, has_workload_specific_checker};
use crate::trace;

/// The id of this module's random number stream, which keeps its choices independent of other
/// modules.
const RNG_STREAM: u64 = 900;
/// The pause after an error.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// A restarted consumer usually resumes after a random one of this many most recent messages.
const RESUME_WINDOW_MESSAGES: usize = 5;

/// A change-feed consumer. It keeps its messages and cursors in the recorder.
pub(super) struct Consumer {
    number: u32,
    deadline: Duration,
    cluster: Arc<Cluster>,
    recorder: Recorder,
    dice: Dice,
}

/// Creates an account, and lets each consumer follow the changes until it sees that account. Each
/// does so twice: after the last message that it has stored, and again after its first one.
///
/// # Errors
/// If the cluster does not create the account, or a consumer does not see it in time.
pub async fn catch_up(
    cluster: &Arc<Cluster>,
    configuration: &Configuration,
    recorder: &Recorder,
    limit: Duration,
) -> Result<(), String> {
    if configuration.workload.consumers == 0 {
        return Ok(());
    }
    let newest = probe_until_serving(cluster, recorder, limit).await?;
    let consumers: Vec<Consumer> = (1..=configuration.workload.consumers)
        .map(|number| Consumer::new(number, configuration, cluster, recorder))
        .collect();
    let work = cluster.operators_machine().spawn(async move {
        for mut consumer in consumers {
            let stored = consumer.recorder.feed_positions_of_consumer(consumer.number);
            for start in [stored.last(), stored.first()] {
                let start = start.map_or(FeedStart::Snapshot, |message| FeedStart::After(*message));
                let following = Box::pin(consumer.follow_feed(start, Some(newest.as_str())));
                if timeout(limit, following).await.is_err() {
                    return Err(format!(
                        "consumer {} did not receive the newest change within {} ms",
                        consumer.number,
                        limit.as_millis()
                    ));
                }
            }
        }
        Ok(())
    });
    work.await.map_err(|error| error.to_string())?
}

impl Consumer {
    pub(super) fn new(
        number: u32,
        configuration: &Configuration,
        cluster: &Arc<Cluster>,
        recorder: &Recorder,
    ) -> Self {
        Consumer {
            number,
            deadline: Duration::from_millis(configuration.workload.deadline_ms),
            cluster: Arc::clone(cluster),
            recorder: recorder.clone(),
            dice: Dice::new(configuration.seed, RNG_STREAM + u64::from(number)),
        }
    }

    /// Follows the change feed until the given time. Always returns an empty list, because
    /// consumers have no requests to retry at the end of the run.
    pub(super) async fn run(mut self, until: Instant) -> Vec<DeferredRetry> {
        loop {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Vec::new();
            }
            let start = self.choose_feed_start();
            let life = Duration::from_millis(self.dice.between(100, 8_000)).min(left);
            // `follow_feed` never returns here. The timeout simulates a crash of the consumer.
            let _ = timeout(life, Box::pin(self.follow_feed(start, None))).await;
            sleep(Duration::from_millis(self.dice.between(1, 500))).await;
        }
    }

    fn choose_feed_start(&mut self) -> FeedStart {
        let stored = self.recorder.feed_positions_of_consumer(self.number);
        let recent = if self.dice.percent_chance(80) {
            RESUME_WINDOW_MESSAGES
        } else {
            stored.len()
        };
        let candidates = &stored[stored.len().saturating_sub(recent)..];
        match (self.dice.below(8), self.dice.pick(candidates)) {
            (0 | 1, _) => FeedStart::Now,
            (2, _) | (_, None) => FeedStart::Snapshot,
            (_, Some(message)) => FeedStart::After(*message),
        }
    }

    /// Records all change-feed messages from `start` on, and reconnects as often as necessary.
    /// Returns once a message has a change of the account with the ID `last`.
    async fn follow_feed(&mut self, mut start: FeedStart, last: Option<&str>) {
        while let Err(error) = self.read_stream(&mut start, last).await {
            if !error.is_retryable() {
                if error.reason != "CURSOR_EXPIRED" {
                    let what = format!("consumer {} cannot continue {start:?}: {error}", self.number);
                    self.recorder.record_violation(what);
                }
                start = FeedStart::Snapshot;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Records the messages of one stream, and advances `start`.
    async fn read_stream(&mut self, start: &mut FeedStart, last: Option<&str>) -> Result<(), ClientError> {
        let request = v1::WatchAccountsRequest {
            parent: REALM.into(),
            start: match *start {
                FeedStart::Now => None,
                FeedStart::Snapshot => Some(Start::Snapshot(v1::SnapshotStart {})),
                FeedStart::After(message) => {
                    Some(Start::Cursor(self.recorder.message_cursor(message).into()))
                }
            },
            include_accounts: true,
            ..v1::WatchAccountsRequest::default()
        };
        let options = CallOptions::deadline(self.deadline);
        let client = self.client()?;
        let mut watch = Box::pin(client.watch_accounts(request, &options)).await?;
        loop {
            let message = Box::pin(watch.next()).await?;
            let judged = message.changes.iter().filter(|change| {
                !change
                    .account
                    .as_ref()
                    .is_some_and(|account| has_workload_specific_checker(&account.account_id))
            });
            let changes: Option<Vec<_>> = judged.map(convert::feed_change).collect();
            let changes = changes.unwrap_or_else(|| {
                let what = format!("consumer {} received an invalid change", self.number);
                self.recorder.record_violation(what);
                Vec::new()
            });
            let is_last = changes
                .iter()
                .any(|change| Some(change.image.account.as_str()) == last);
            *start = FeedStart::After(self.recorder.record_message(FeedMessage {
                consumer: self.number,
                received: trace::now(),
                start: *start,
                changes,
                cursor: message.cursor.to_vec(),
                complete_ms: message.complete_time.as_ref().map(convert::millis),
            }));
            if is_last {
                return Ok(());
            }
        }
    }

    fn client(&mut self) -> Result<Client, ClientError> {
        let nodes = endpoints_of(&self.cluster).into_iter();
        let mut endpoints: Vec<String> = nodes.map(|node| node.client).collect();
        self.dice.shuffle(&mut endpoints);
        if self.dice.percent_chance(25) {
            endpoints.truncate(1);
        }
        let config = ClientConfig {
            endpoints,
            admin_endpoints: Vec::new(),
            deadline: self.deadline,
            ..ClientConfig::default()
        };
        Client::connect(config).map_err(|error| {
            ClientError::local(Code::InvalidArgument, error.to_string(), Outcome::NotApplied)
        })
    }
}
