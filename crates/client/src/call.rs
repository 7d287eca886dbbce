//! One call: resends the same message until there is a response, a permanent error, or the deadline
//! has passed.

use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;

use holdfast_api::errors::{OutcomeView, THIS_CALL_KEY, TLS_NEEDED, reason_is_final_for_request_id};
use holdfast_api::v1::Reason;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::backoff;
use crate::batching::BatchableCall;
use crate::config::{CallOptions, ClientConfig};
use crate::endpoints::{Endpoints, canonical_address};
use crate::error::{ClientError, Outcome, SERVER_TOO_OLD};
use crate::identity::WRONG_CLUSTER_REASON;
use crate::near::{self, NearbyAttempt, NearbyNodes};
use crate::retry::{Progress, RetryPolicy, Step};
use crate::trace::TraceContext;

/// The response metadata key for the leader's address. The address has the same kind of port
/// (client or admin) as the call used.
pub(crate) const LEADER_HINT_KEY: &str = "holdfast-leader";

/// The error reason of a node whose disk is nearly full. Another node may have space.
pub(crate) const DISK_FULL_REASON: &str = "DISK_FULL";

/// What a call may change. This decides when it may be retried.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CallEffect {
    /// Changes nothing. Can always be retried.
    Read,
    /// Idempotent: changes something at most once per request ID, so it can always be retried.
    /// `drawn` means that this call generated the ID, so no earlier call can have used it. A batch
    /// has one ID per change, so its `request_id` is `None`.
    Once { request_id: Option<String>, drawn: bool },
    /// Changes something without a request id, as administrative calls do. Can be retried only if
    /// no attempt had an effect.
    Plain,
}

/// One call: its endpoints, options, timeouts and retry behavior.
pub(crate) struct Call<'a> {
    pub(crate) config: &'a ClientConfig,
    pub(crate) endpoints: &'a Endpoints,
    /// The nearby nodes, which are tried before `endpoints`.
    pub(crate) nearby: Option<&'a NearbyNodes>,
    pub(crate) options: &'a CallOptions,
    pub(crate) effect: CallEffect,
    /// Maximum length of an attempt. `None` means that an attempt may take until the deadline, for
    /// administrative calls that wait until data has been moved.
    pub(crate) attempt_timeout: Option<Duration>,
    /// Whether `endpoints` are client ports rather than admin ports.
    pub(crate) on_client_port: bool,
    /// Whether the call opens a stream. The time limit then applies only to opening it.
    pub(crate) opens_stream: bool,
}

/// An attempt that has failed.
pub(crate) struct FailedAttempt {
    pub(crate) address: String,
    pub(crate) status: Status,
}

/// Minimum time before the deadline for another attempt.
const ATTEMPT_TIME_MIN: Duration = Duration::from_millis(2);

impl Call<'_> {
    /// Repeats `send` until it succeeds, retrying cannot help, or the deadline is too close.
    pub(crate) fn run<M, R, F, S>(&self, message: M, send: S) -> impl Future<Output = Result<R, ClientError>>
    where
        M: Clone,
        S: Fn(Channel, Request<M>) -> F,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        self.run_batchable(None, message, send)
    }

    /// Like [`run`](Self::run). The first attempt may be a part of a batch.
    pub(crate) async fn run_batchable<M, R, F, S>(
        &self,
        mut batched: Option<BatchableCall<'_, R>>,
        message: M,
        send: S,
    ) -> Result<R, ClientError>
    where
        M: Clone,
        S: Fn(Channel, Request<M>) -> F,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let deadline = Instant::now() + self.options.deadline.unwrap_or(self.config.deadline);
        let given = self.options.traceparent.as_deref();
        let trace = given.map_or_else(TraceContext::with_random_id, TraceContext::Given);
        let (mut attempts, mut moves) = (0, 0);
        let (mut unknown, mut is_renewed) = (false, false);
        let mut error = loop {
            let now = Instant::now();
            let limit = self.next_attempt_timeout(deadline.saturating_duration_since(now), attempts);
            attempts += 1;
            let answer = match batched.take() {
                Some(batched) => batched.send(limit, now + limit, trace).await,
                None => None,
            };
            let (answer, near) = match answer {
                Some(answer) => (answer, None),
                None => {
                    let left = limit.saturating_sub(now.elapsed());
                    let request = match self.build_request(message.clone(), left, trace) {
                        Ok(request) => request,
                        Err(error) => break error,
                    };
                    let (target, near) = near::choose_node(self.nearby, self.endpoints, 1);
                    // Box this future, which takes kilobytes. Otherwise it would enlarge the future
                    // of every call, even a batched one that never uses it.
                    let answer = Box::pin(tokio::time::timeout(left, send(target.channel, request))).await;
                    let answer = answer.unwrap_or_else(|_| Err(no_response_status(&target.address, limit)));
                    (self.learn_routing_from_response(answer, target.address), near)
                }
            };
            let FailedAttempt { address, status } = match answer {
                Ok(response) => {
                    near.into_iter().for_each(|near| near.record_result(false));
                    return Ok(response);
                }
                Err(failed) => failed,
            };

            let error = status_to_error(self.endpoints, &status, &address);
            self.record_node_health(near, &error, &address);
            let hint =
                metadata_text(status.metadata(), LEADER_HINT_KEY).or_else(|| self.leader_hint_in(&error));
            let news = update_routing_after_failure(self.endpoints, &error, hint, &address);
            let progress = self.progress(attempts, moves, deadline);
            unknown |= !error.had_no_effect();
            if unknown && self.effect == CallEffect::Plain {
                break error;
            }
            if self.endpoints.identity().clear_token_if_expired(&error)
                && !std::mem::replace(&mut is_renewed, true)
            {
                continue;
            }
            if let Step::Retry { wait, elsewhere } =
                self.retry_policy()
                    .step(&error, progress, backoff::random_fraction())
            {
                moves += u32::from(elsewhere);
                // Skip the backoff if the error named a new leader, because that node has not been
                // tried yet. From the third attempt on, wait anyway, because nodes may redirect to
                // each other.
                let is_untried = elsewhere && news && attempts <= 2;
                let wait = if is_untried { Duration::ZERO } else { wait };
                let last_start = self.last_retry_start(deadline, now.elapsed(), elsewhere);
                if sleep_before_retry(wait, last_start, &error, &address, attempts).await {
                    continue;
                }
            }
            break error;
        };
        self.set_final_outcome(&mut error, attempts, unknown);
        Err(error)
    }

    /// The timeout of the next attempt, after `attempts` earlier ones.
    fn next_attempt_timeout(&self, mut left: Duration, attempts: u32) -> Duration {
        // Any voter may be frozen, so a load-balanced read reserves half its time for a retry on
        // another node.
        if attempts == 0 && !self.opens_stream && self.nearby.is_some_and(|nearby| nearby.spreads) {
            left /= 2;
        }
        self.attempt_timeout.map_or(left, |timeout| timeout.min(left))
    }

    /// The state of the call after `attempts` attempts, of which `moves` went on to another node.
    fn progress(&self, attempts: u32, moves: u32, deadline: Instant) -> Progress {
        Progress {
            attempts,
            free_moves: (self.endpoints.len() as u32 - 1).saturating_sub(moves),
            left: deadline.saturating_duration_since(Instant::now()),
        }
    }

    /// The latest time at which a retry may start, after an attempt that `took` this long.
    fn last_retry_start(&self, deadline: Instant, took: Duration, elsewhere: bool) -> Instant {
        // The same node will probably take as long again. If the deadline cut that attempt off, an
        // unknown outcome would replace the refusal, and no request ID could resolve it.
        let needed = match self.effect {
            CallEffect::Plain if !elsewhere => took.max(ATTEMPT_TIME_MIN),
            _ => ATTEMPT_TIME_MIN,
        };
        deadline - needed
    }

    fn retry_policy(&self) -> RetryPolicy {
        RetryPolicy {
            attempts_max: self.options.attempts_max.unwrap_or(self.config.attempts_max),
            backoff: self.config.backoff,
        }
    }

    /// Learns the cluster ID and the leader from the response to an unbatched attempt.
    fn learn_routing_from_response<R>(
        &self,
        answer: Result<Response<R>, Status>,
        address: String,
    ) -> Result<R, FailedAttempt> {
        self.endpoints.identity().learn_cluster_id(&answer);
        let response = answer.map_err(|status| FailedAttempt { address, status })?;
        if let Some(leader) = metadata_text(response.metadata(), LEADER_HINT_KEY) {
            self.endpoints.handle_leader_hint(leader);
        }
        Ok(response.into_inner())
    }

    /// Updates the health of a nearby node after an error. `near` is `None` for a batched call,
    /// which has no attempt of its own.
    fn record_node_health(&self, near: Option<NearbyAttempt<'_>>, error: &ClientError, address: &str) {
        match (near, self.nearby) {
            (Some(near), _) => near.record_result(is_node_specific_error(error)),
            (None, Some(nearby)) if is_node_specific_error(error) => nearby.mark_failed(address),
            (None, _) => {}
        }
    }

    /// The leader that an error names in its metadata. This is the leader's client address, so it
    /// is ignored in calls to admin ports.
    fn leader_hint_in<'e>(&self, error: &'e ClientError) -> Option<&'e str> {
        let address = if self.on_client_port {
            error.metadata.get("leader")
        } else {
            None
        };
        address.map(String::as_str).filter(|address| !address.is_empty())
    }

    /// Sets the error's outcome to the combined outcome of all attempts.
    fn set_final_outcome(&self, error: &mut ClientError, attempts: u32, unknown: bool) {
        error.attempts = attempts;
        match &self.effect {
            CallEffect::Read => error.outcome = Outcome::NotApplied,
            CallEffect::Plain => {}
            CallEffect::Once { request_id, drawn } => {
                error.request_id.clone_from(request_id);
                if is_final_for_request_id(&error.reason) {
                    return;
                }
                error.metadata.remove(THIS_CALL_KEY);
                error.outcome = if unknown || !drawn {
                    Outcome::Unknown
                } else {
                    Outcome::NotApplied
                };
                if !unknown {
                    let nothing = OutcomeView::NotApplied.name();
                    error.metadata.insert(THIS_CALL_KEY.into(), nothing.into());
                }
                if *drawn && let Some(wrong) = clock_skew_message(&error.metadata) {
                    error.message = wrong;
                }
            }
        }
    }

    fn build_request<M>(
        &self,
        message: M,
        limit: Duration,
        trace: TraceContext<'_>,
    ) -> Result<Request<M>, ClientError> {
        let mut request = Request::new(message);
        if !self.opens_stream {
            // Send at least 1 ms, because a zero timeout would mean that the deadline has already
            // passed.
            request.set_timeout(limit.max(Duration::from_millis(1)));
        }
        trace.add_to_metadata(request.metadata_mut());
        self.endpoints
            .identity()
            .add_to_metadata(request.metadata_mut())?;
        Ok(request)
    }
}

/// Waits before a retry. Returns whether there is still time for it.
async fn sleep_before_retry(
    wait: Duration,
    last_start: Instant,
    error: &ClientError,
    node: &str,
    attempt: u32,
) -> bool {
    let wait_ms = wait.as_millis() as u64;
    tracing::debug!(code = ?error.code, reason = %error.reason, %node, attempt, wait_ms, "retrying");
    if !wait.is_zero() {
        tokio::time::sleep(wait).await;
    }
    // The sleep may have taken longer than planned. An attempt without enough time would only make
    // the outcome less certain.
    Instant::now() <= last_start
}

/// Converts a node's gRPC status into an error. The message names the address if the address may be
/// wrong or needs TLS. If the node belongs to another cluster, the code is `UNAVAILABLE`, as long
/// as another endpoint may belong to the right cluster.
pub(crate) fn status_to_error(endpoints: &Endpoints, status: &Status, address: &str) -> ClientError {
    let mut error = ClientError::from_status(status);
    let is_stranger = error.reason == WRONG_CLUSTER_REASON;
    if error.code == Code::Unimplemented || error.message == TLS_NEEDED || is_stranger {
        error.message = format!("{address}: {}", error.message);
    }
    if error.code == Code::Unimplemented {
        error.message = format!("{}. If the port is right, {SERVER_TOO_OLD}", error.message);
    }
    if is_stranger && endpoints.record_wrong_cluster(address) {
        error.code = Code::Unavailable;
    }
    error
}

/// Whether the failure is specific to the node, so that another node may answer the read.
fn is_node_specific_error(error: &ClientError) -> bool {
    error.is_retryable() && (error.code != Code::ResourceExhausted || error.reason == "OVERLOADED")
}

pub(crate) fn no_response_status(address: &str, limit: Duration) -> Status {
    Status::deadline_exceeded(format!(
        "{address} did not respond within {} ms",
        limit.as_millis()
    ))
}

/// Whether an error with this reason is the final result for the request ID, even if the outcome of
/// earlier attempts is unknown.
fn is_final_for_request_id(reason: &str) -> bool {
    Reason::from_str_name(&format!("REASON_{reason}")).is_some_and(reason_is_final_for_request_id)
}

/// The message to show if the cluster refused a new request ID because of clock skew. Request IDs
/// contain a timestamp from this machine's clock.
fn clock_skew_message(metadata: &BTreeMap<String, String>) -> Option<String> {
    let ms = |key: &str| metadata.get(key)?.parse::<u64>().ok();
    let (drawn, now) = (ms("birth_ms")?, ms("now_ms")?);
    let by = Duration::from_secs(drawn.abs_diff(now) / 1_000);
    let direction = if drawn < now { "behind" } else { "ahead of" };
    Some(format!(
        "this machine's clock is {by:?} {direction} the cluster's, so the cluster refuses its request ids; \
         correct the clock"
    ))
}

/// Updates the known leader and the failed endpoints after an error. Returns whether the error
/// named a new leader to try next.
pub(crate) fn update_routing_after_failure(
    endpoints: &Endpoints,
    error: &ClientError,
    hint: Option<&str>,
    address: &str,
) -> bool {
    if let Some(leader) = hint.filter(|leader| canonical_address(leader) != address) {
        // A hinted leader is normally probed before it is used. Skip the probe if the failed node
        // cannot serve the request at all.
        if !is_node_specific_error(error) && error.reason != DISK_FULL_REASON {
            endpoints.handle_leader_hint(leader);
        } else if endpoints.set_leader(leader) && !endpoints.avoids_leader {
            return true;
        }
    }
    // Try another node after a transport error, which has an empty `reason`. Do so also after a
    // retryable error of a follower read, because another follower may be less busy or less behind.
    let is_local = error.reason.is_empty() || endpoints.avoids_leader;
    if error.code == Code::Unavailable || (is_local && error.is_retryable()) {
        endpoints.mark_failed(address);
    }
    false
}

pub(crate) fn metadata_text<'m>(metadata: &'m MetadataMap, key: &str) -> Option<&'m str> {
    metadata.get(key)?.to_str().ok()
}

#[cfg(test)]
mod tests {
    use holdfast_wire::status::Problem;

    use super::*;
    use crate::transport::Connector;

    #[tokio::test(start_paused = true)]
    async fn a_slow_refusal_is_not_replaced_by_a_retry_that_cannot_finish() {
        let config = ClientConfig::default();
        let endpoints = Endpoints::new(&["a:1".to_owned()], Connector::new(&config).unwrap(), 0).unwrap();
        let call = Call {
            config: &config,
            endpoints: &endpoints,
            nearby: None,
            options: &CallOptions::deadline(Duration::from_secs(10)),
            effect: CallEffect::Plain,
            attempt_timeout: None,
            on_client_port: false,
            opens_stream: false,
        };
        let refuse = |_, _| async {
            tokio::time::sleep(Duration::from_secs(3)).await;
            Err::<Response<()>, _>(Problem::new(Reason::MemberLags, "no answer").to_status())
        };
        let error = call.run((), refuse).await.unwrap_err();
        assert_eq!((error.reason.as_str(), error.attempts), ("MEMBER_LAGS", 2));
        assert_eq!(error.outcome, Outcome::NotApplied);
    }

    #[test]
    fn a_clock_that_is_wrong_is_told() {
        let facts = |birth_ms: u64, now_ms: u64| {
            let fact = |key: &str, value: u64| (key.to_owned(), value.to_string());
            BTreeMap::from([fact("birth_ms", birth_ms), fact("now_ms", now_ms)])
        };
        let slow = clock_skew_message(&facts(1_000_000, 8_200_000)).unwrap();
        assert!(slow.contains("7200s behind the cluster's"), "{slow}");
        let fast = clock_skew_message(&facts(8_200_000, 1_000_000)).unwrap();
        assert!(fast.contains("7200s ahead of the cluster's"), "{fast}");
        assert_eq!(clock_skew_message(&BTreeMap::new()), None);
    }
}
