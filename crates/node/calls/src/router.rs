//! Routes a mutation: executes it locally if this node leads the shard, and otherwise forwards it
//! to the leader.
//!
//! The router hides elections. While there is no leader, it waits. It retries a mutation that
//! certainly had no effect. It also retries one that may have had an effect, if the request ID
//! makes the retry idempotent. It gives up if there is no leader for [`LEADER_WAIT_TIMEOUT`], or
//! shortly before the caller's deadline. Then it reports the true outcome: if one attempt may have
//! had an effect, a later "no leader" does not hide that. A node that is not a member does not
//! wait, because it will not hear of a new leader.
//!
//! Only [`route`] and [`RequestAndResponse`] know the types of a request. The rest is compiled once
//! for all methods.

use std::future::Future;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_api::methods::Callers;
use holdfast_markers::reached;
use holdfast_metrics::handle;
use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::metric_definitions::FORWARDED_TOTAL;
use holdfast_node_base::stages::{self, Stage};
use holdfast_node_shard::Shard;
use holdfast_types::NodeId;
use holdfast_wire::internal::ForwardRequest;
use holdfast_wire::status::{ErrorView, Problem, Reason, reason_is_final_for_request_id};

use crate::call::Call;
use crate::forwardable::{Forwardable, RequestAndResponse, TypeErasedRequest};
use crate::{Calls, access};

/// How long the router waits for a leader before it reports that there is none. Longer than two
/// elections.
const LEADER_WAIT_TIMEOUT: Duration = Duration::from_secs(8);
/// The pause before the first retry. It doubles up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(320);
/// The time that must be left before the deadline for another attempt.
const ATTEMPT_TIME_MIN: Duration = Duration::from_millis(10);

/// A request that changes data, and is executed on the leader.
///
/// `Layer` is the state type of the layer that executes it. It exists for Rust's orphan rule:
/// requests are types of `holdfast-api`, so another crate must name a type of its own to implement
/// this trait.
pub trait ExecuteOnLeader<Layer>: Forwardable {
    /// Whether a retry on the next leader resumes the work that the previous leader began.
    const RESUMES_ON_NEXT_LEADER: bool = Self::IDEMPOTENT;

    /// Executes the request on the leader. Any other node returns [`Reason::NotLeader`]. `permit`
    /// is released when the work has ended, which may be after the caller stopped waiting.
    fn run(
        self,
        calls: &Calls,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> impl Future<Output = Result<Self::Response, Failure>> + Send;
}

/// The error to return after the last attempt. `unknown` is set if any attempt may have applied the
/// mutation.
fn final_failure(last: Failure, unknown: bool) -> Failure {
    if unknown && !reason_is_final_for_request_id(last.reason()) && !last.may_have_applied() {
        reached!("router.unknown-not-hidden");
        Problem::outcome_unknown().into()
    } else {
        last
    }
}

/// The properties of a mutation type that the router needs.
#[derive(Clone, Copy)]
pub struct MutationProperties {
    callers: Callers,
    is_idempotent: bool,
    continues: bool,
}

impl MutationProperties {
    /// The properties of the requests of type `M`.
    pub fn of<Layer, M: ExecuteOnLeader<Layer>>() -> Self {
        MutationProperties {
            callers: M::CALLERS,
            is_idempotent: M::IDEMPOTENT,
            continues: M::RESUMES_ON_NEXT_LEADER,
        }
    }
}

/// A type-erased mutation.
pub trait TypeErasedMutation: Send {
    /// The request, for forwarding it.
    fn exchange(&mut self) -> &mut dyn TypeErasedRequest;
    /// Executes the mutation on this node, and stores the response.
    fn run<'a>(
        &'a mut self,
        calls: &'a Calls,
        call: &'a Call,
        permit: Option<Arc<Permit>>,
    ) -> BoxFuture<'a, Result<(), Failure>>;
}

struct TypedMutation<'m, Layer, M: Forwardable>(RequestAndResponse<'m, M>, PhantomData<fn(Layer)>);

impl<Layer, M: ExecuteOnLeader<Layer>> TypeErasedMutation for TypedMutation<'_, Layer, M> {
    fn exchange(&mut self) -> &mut dyn TypeErasedRequest {
        &mut self.0
    }

    fn run<'a>(
        &'a mut self,
        calls: &'a Calls,
        call: &'a Call,
        permit: Option<Arc<Permit>>,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            self.0.response = Some(self.0.request.clone().run(calls, call, permit).await?);
            Ok(())
        })
    }
}

/// Executes a mutation on the leader, forwarding and retrying it as needed.
pub async fn route<Layer, M: ExecuteOnLeader<Layer>>(
    calls: &Calls,
    message: &M,
    call: &Call,
    permit: Option<Arc<Permit>>,
) -> Result<M::Response, Failure> {
    let rules = MutationProperties::of::<Layer, M>();
    let mut typed = TypedMutation(RequestAndResponse::of(message), PhantomData);
    run_with_retries(calls, &mut typed, rules, call, permit).await?;
    Ok(typed
        .0
        .response
        .expect("a mutation succeeds only with a response"))
}

/// Like [`route`], for a mutation of any type. Retries until an attempt succeeds, or another
/// attempt would be unsafe or too late.
pub async fn run_with_retries(
    calls: &Calls,
    mutation: &mut dyn TypeErasedMutation,
    rules: MutationProperties,
    call: &Call,
    permit: Option<Arc<Permit>>,
) -> Result<(), Failure> {
    // A leader of an older release would ignore the fields that it does not know.
    if !calls.shard.has_reached_floor() {
        calls.shard.require_floor(call.deadline).await?;
    }
    let mut give_up = call.deadline.at_most(LEADER_WAIT_TIMEOUT);
    let mut leadership = calls.shard.group.leadership();
    let mut pause = BACKOFF_MIN;
    let mut unknown = false;
    loop {
        let seen = *leadership.borrow_and_update();
        if seen.leader.is_none() && !calls.shard.is_member() {
            reached!("router.not-a-member");
            return Err(not_a_member_error(unknown));
        }
        let attempt = match seen.leader {
            // Authorize again: as the leader, this node knows the newest access rules. It may not
            // have known them when it received the call.
            _ if seen.is_me && seen.ready => match access::admit(&calls.shard, rules.callers, call).await {
                Ok(()) => mutation.run(calls, call, permit.clone()).await,
                Err(refusal) => Err(refusal),
            },
            _ if seen.is_me => Err(Failure::no_leader(
                "this node has just been elected and is not ready yet",
            )),
            Some(leader) if leader != calls.node.id() => {
                tokio::select! {
                    biased;
                    // Boxed, so that writes on the leader do not reserve memory for the forwarding
                    // future.
                    result = Box::pin(forward_mutation(&calls.shard, leader, mutation, call)) => result,
                    // The leader may be frozen or partitioned. An idempotent mutation can be
                    // retried on its successor.
                    () = wait_for_leader_change(&calls.shard, leader), if rules.is_idempotent => {
                        reached!("router.successor-asked");
                        Err(Problem::outcome_unknown().into())
                    }
                }
            }
            _ => Err(Failure::no_leader("no leader is known")),
        };
        let Err(failure) = attempt else { return Ok(()) };
        unknown |= failure.may_have_applied();
        let elsewhere = matches!(failure, Failure::Remote(_));
        let again = match failure.reason() {
            Reason::NotLeader | Reason::NoLeader | Reason::ClockSkew => {
                if failure.may_have_applied() {
                    // The old leader has worked on the mutation, perhaps for minutes. So the
                    // timeout for finding the next leader restarts.
                    give_up = call.deadline.at_most(LEADER_WAIT_TIMEOUT);
                }
                rules.continues || !unknown
            }
            // The leader is shutting down, and will transfer leadership.
            Reason::NodeNotServing if elsewhere => rules.is_idempotent || !unknown,
            Reason::OutcomeUnknown => rules.is_idempotent,
            _ => false,
        };
        if !again || give_up.remaining() < pause + ATTEMPT_TIME_MIN {
            return Err(final_failure(failure, unknown));
        }
        reached!("router.tried-again");
        if unknown {
            reached!("router.tried-again-unknown");
        }
        stages::enter(Stage::Leader);
        tokio::select! {
            biased;
            _ = leadership.changed() => {}
            () = tokio::time::sleep(pause) => pause = (pause * 2).min(BACKOFF_MAX),
        }
    }
}

/// The error on a node that knows no leader, and will not hear of one while it is not a cluster
/// member. `unknown` is set if an earlier attempt may have applied the mutation.
fn not_a_member_error(unknown: bool) -> Failure {
    if unknown {
        Problem::outcome_unknown().into()
    } else {
        Failure::not_a_member()
    }
}

/// Waits until a node other than `leader` leads.
async fn wait_for_leader_change(shard: &Shard, leader: NodeId) {
    let mut leadership = shard.group.leadership();
    let ended = leadership
        .wait_for(|now| now.leader.is_some_and(|now| now != leader))
        .await
        .is_err();
    if ended {
        // The Raft group has stopped. Other code reports that to the caller.
        std::future::pending().await
    }
}

/// Forwards a mutation to the leader.
async fn forward_mutation(
    shard: &Shard,
    leader: NodeId,
    mutation: &mut dyn TypeErasedMutation,
    call: &Call,
) -> Result<(), Failure> {
    // Check the certificate before forwarding. It may expire during a long import, and the leader
    // does not know its validity period.
    access::check_caller_certificate_and_token(shard, call)?;
    let answer = send_to_leader(shard, leader, mutation.exchange(), call)?;
    reached!("router.forwarded");
    let result = answer.await;
    count_forwarded(result.as_ref().err());
    result
}

fn count_forwarded(failure: Option<&Failure>) {
    match failure {
        None => handle!(counter FORWARDED_TOTAL, "outcome" => "OK").increment(1),
        Some(failure) => {
            let reason = holdfast_wire::status::reason_name(failure.reason());
            metrics::counter!(FORWARDED_TOTAL, "outcome" => reason).increment(1);
        }
    }
}

fn undecodable_response(error: &prost::DecodeError, leader: NodeId, call: &Call) -> Failure {
    let trace_id = call.trace.trace_id.as_str();
    tracing::error!(%error, leader, trace_id, "the leader's answer cannot be read");
    Problem::outcome_unknown().into()
}

/// Sends a request to the leader. Fails if it cannot be sent. The returned future waits for the
/// response, and stores it in `exchange`.
pub fn send_to_leader<'a>(
    shard: &Shard,
    leader: NodeId,
    exchange: &'a mut dyn TypeErasedRequest,
    call: &'a Call,
) -> Result<BoxFuture<'a, Result<(), Failure>>, Failure> {
    let address = shard
        .group
        .with_member_addresses(leader, |member| member.peer.clone());
    let Some(address) = address else {
        return Err(Failure::no_leader(format!(
            "node {leader} leads, but its address is not known yet"
        )));
    };
    let budget = call.deadline.forward_timeout();
    if budget < ATTEMPT_TIME_MIN {
        return Err(Problem::deadline(holdfast_wire::status::OutcomeView::NotApplied).into());
    }
    let span_id = stages::enter(Stage::Forward);
    let mut client = shard.node.peers.client(&address)?;
    let mut request = tonic::Request::new(ForwardRequest {
        header: Some(shard.header(leader)),
        method: exchange.name().to_owned(),
        request: exchange.encoded().into(),
        caller: call.caller.as_str().to_owned(),
        caller_certificate: call.serial_number(),
        deadline_ms: u32::try_from(budget.as_millis()).unwrap_or(u32::MAX),
        trace_parent: call.trace.traceparent_for_forwarding(span_id),
    });
    request.set_timeout(budget);
    Ok(Box::pin(async move {
        match tokio::time::timeout(budget, client.forward(request)).await {
            Err(_) => Err(Problem::outcome_unknown().into()),
            Ok(Err(status)) => Err(failure_from_leader(status)),
            Ok(Ok(reply)) => exchange
                .set_response(reply.into_inner().response)
                .map_err(|error| undecodable_response(&error, leader, call)),
        }
    }))
}

fn failure_from_leader(status: tonic::Status) -> Failure {
    match ErrorView::of(&status) {
        Some(_) => Failure::Remote(Box::new(status)),
        None if tonic::was_refused(&status) => {
            reached!("router.leader-not-there");
            Failure::no_leader("the last known leader does not respond")
        }
        // A transport error: the request may have arrived.
        None => Problem::outcome_unknown().into(),
    }
}
