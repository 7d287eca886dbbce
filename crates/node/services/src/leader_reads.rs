//! Hedged reads, for a node that lags behind the leader.
//!
//! Any node answers a read, but first it has to apply the log as far as the read requires. Usually
//! that takes a few milliseconds. On a node with a slow disk it can take a second, and longer on
//! one that is catching up. So after a short wait, this node also asks the leader, and returns
//! whichever answer is ready first: the leader's or its own.

use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_consensus::CatchUp;
use holdfast_markers::reached;
use holdfast_metrics::handle;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::metric_definitions::READS_FORWARDED_TOTAL;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::forwardable::{Forwardable, TypeErasedRequest};
use holdfast_node_calls::router;
use holdfast_node_shard::Shard;
use holdfast_wire::status::{Problem, Reason, reason_is_final_for_request_id};
use prost::DecodeError;

use crate::encoded::Encoded;
use crate::exchange::{Afterwards, Exchange};

/// How long a read waits for this node to catch up before the leader is asked. It is much longer
/// than a healthy node takes, so that under load the leader does not get the reads of all nodes.
pub(crate) const HEDGE_DELAY: Duration = Duration::from_millis(50);

/// A read that any node can answer.
pub(crate) trait Read: Forwardable {
    /// Answers the read from this node's state.
    fn answer(
        self,
        calls: &Calls,
        call: &Call,
    ) -> impl Future<Output = Result<Self::Response, Failure>> + Send;

    /// Like `answer`, but accounts may be copied from the cache in their encoded form.
    fn answer_encoded(
        self,
        calls: &Calls,
        call: &Call,
    ) -> impl Future<Output = Result<Encoded<Self::Response>, Failure>> + Send {
        async move { self.answer(calls, call).await.map(Encoded::from) }
    }
}

/// The result of `wait`. `None`: it was abandoned, because this node took too long to catch up.
pub(crate) async fn wait_unless_lagging<T>(shard: &Shard, wait: impl Future<Output = T>) -> Option<T> {
    let catch_up = CatchUp::default();
    tokio::select! {
        biased;
        result = catch_up.observe(wait) => Some(result),
        () = catch_up.wait_until_read_stalled(HEDGE_DELAY), if !shard.leadership().is_me => None,
    }
}

/// Answers a read locally, and also asks the leader if this node lags.
pub(crate) async fn answer(
    calls: &Calls,
    read: &mut dyn Exchange,
    call: &Call,
    afterwards: Afterwards,
) -> Result<(), Failure> {
    if calls.shard.leadership().is_me {
        return read.execute(calls, call, None, afterwards).await;
    }
    // Boxed. Otherwise the leader would copy this large future with every read.
    Box::pin(answer_hedged(calls, read, call, afterwards, HEDGE_DELAY)).await
}

/// Answers a read locally. Also asks the leader if catching up takes longer than `delay`.
pub(crate) async fn answer_hedged(
    calls: &Calls,
    read: &mut dyn Exchange,
    call: &Call,
    afterwards: Afterwards,
    delay: Duration,
) -> Result<(), Failure> {
    let mut hedge = Hedge {
        name: read.name(),
        request: read.encoded(),
        response: None,
    };
    let here = read.execute(calls, call, None, afterwards);
    race_with_leader(&calls.shard, here, &mut hedge, call, delay).await?;
    let Some(response) = hedge.response else {
        return Ok(());
    };
    read.set_response(response).map_err(|error| {
        let problem = Problem::new(Reason::Internal, "the leader's answer cannot be read");
        problem.fact("cause", error).into()
    })
}

/// The copy of a read that goes to the leader, and the leader's response once there is one.
struct Hedge {
    name: &'static str,
    request: Vec<u8>,
    response: Option<Bytes>,
}

impl TypeErasedRequest for Hedge {
    fn name(&self) -> &'static str {
        self.name
    }

    fn encoded(&self) -> Vec<u8> {
        self.request.clone()
    }

    fn set_response(&mut self, answer: Bytes) -> Result<(), DecodeError> {
        self.response = Some(answer);
        Ok(())
    }
}

/// Races the local read `here` against the leader's response.
async fn race_with_leader(
    shard: &Shard,
    here: BoxFuture<'_, Result<(), Failure>>,
    exchange: &mut dyn TypeErasedRequest,
    call: &Call,
    delay: Duration,
) -> Result<(), Failure> {
    let catch_up = CatchUp::default();
    let mut here = pin!(catch_up.observe(here));
    tokio::select! {
        biased;
        answer = &mut here => return answer,
        () = catch_up.wait_until_read_stalled(delay) => {}
    }
    tokio::select! {
        biased;
        answer = &mut here => answer,
        Some(answer) = ask_leader(shard, exchange, call) => answer,
    }
}

/// Forwards the read, and stores the response in `exchange`. `None`: the leader cannot answer now.
async fn ask_leader(
    shard: &Shard,
    exchange: &mut dyn TypeErasedRequest,
    call: &Call,
) -> Option<Result<(), Failure>> {
    let leader = shard.leadership().leader?;
    if leader == shard.node.id() {
        return None;
    }
    reached!("reads.leader-asked");
    let answer = router::send_to_leader(shard, leader, exchange, call).ok()?;
    match answer.await {
        Err(failure) if !reason_is_final_for_request_id(failure.reason()) => None,
        answer => {
            handle!(counter READS_FORWARDED_TOTAL).increment(1);
            Some(answer)
        }
    }
}
