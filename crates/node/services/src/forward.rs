//! ForwardService, on the peer port: executes the requests that other nodes forward to the leader.
//! Followers forward all mutations, and also reads while they lag.
//!
//! The sending node has authenticated the caller, and this node trusts it, because only nodes of
//! this cluster can call here. A request is forwarded only once: a node that does not lead refuses
//! it and names the leader.

use std::sync::Arc;

use holdfast_machine::FEATURE_LEVEL;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::lifecycle::Phase;
use holdfast_node_base::trace::TraceContext;
use holdfast_node_base::transport::PeerCertificate;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::members::{
    auto_join, divergence, fitness, joining, messages, node_id, rebuilding, removal, roster, zones,
};
use holdfast_node_calls::telemetry::ForwardedRequestObserver;
use holdfast_node_duties::observe::{Observer, overview};
use holdfast_types::{Caller, NodeId};
use holdfast_wire::internal::forward_service_server::ForwardService;
use holdfast_wire::internal::{
    CheckIdReply, CheckIdRequest, ForwardReply, ForwardRequest, JoinReply, JoinRequest, ObserveReply,
    ObserveRequest, ReportReply, ReportRequest,
};
use tonic::{Code, Request, Response, Status};
use tracing::Instrument;

use super::{Service, forwarded};

#[tonic::async_trait]
impl ForwardService for Service {
    async fn forward(&self, request: Request<ForwardRequest>) -> Result<Response<ForwardReply>, Status> {
        let message = request.into_inner();
        self.shard
            .check_sender(message.header.as_ref())
            .map_err(Failure::into_peer_status)?;
        let trace = TraceContext::of_forwarded(&message.trace_parent, self.calls.exporter.is_some());
        let span = tracing::info_span!("forwarded", method = message.method, trace_id = %trace.trace_id);
        let call = Call {
            caller: Caller::new(message.caller),
            realm: None,
            certificate: PeerCertificate::of_forwarded_call(&message.caller_certificate).map(Arc::new),
            token: None,
            address: None,
            trace,
            deadline: Deadline::after(std::time::Duration::from_millis(message.deadline_ms.into())),
        };
        let mut running = ForwardedRequestObserver::begin(&self.calls, &message.method, &call.trace);
        let work = Box::pin(forwarded::execute(
            &self.calls,
            &message.method,
            message.request,
            &call,
        ));
        let work = running.timeline.clone().scope(work);
        let ended = holdfast_consensus::with_trace_parent(call.trace.to_header(), work)
            .instrument(span)
            .await;
        let ended = self.node.unless_failed(ended).map_err(Failure::into_peer_status);
        running.code = ended.as_ref().map_or_else(Status::code, |_| Code::Ok);
        Ok(Response::new(ForwardReply { response: ended? }))
    }

    async fn report(&self, request: Request<ReportRequest>) -> Result<Response<ReportReply>, Status> {
        let request = request.into_inner();
        let sender = self
            .shard
            .check_sender(request.header.as_ref())
            .map_err(|refusal| {
                let refusal = joining::with_joined_flag(&self.shard, refusal);
                let refusal = removal::with_removal_notice(&self.shard, request.header.clone(), refusal);
                rebuilding::with_former_ids(&self.members, refusal).into_peer_status()
            })?;
        Ok(Response::new(build_report(&self.observer, sender, &request)))
    }

    async fn observe(&self, request: Request<ObserveRequest>) -> Result<Response<ObserveReply>, Status> {
        let ObserveRequest { header, with_history } = request.into_inner();
        self.shard
            .check_sender(header.as_ref())
            .map_err(Failure::into_peer_status)?;
        let overview = Some(overview::node_overview(&self.observer, with_history));
        Ok(Response::new(ObserveReply { overview }))
    }

    async fn check_id(&self, request: Request<CheckIdRequest>) -> Result<Response<CheckIdReply>, Status> {
        let CheckIdRequest { header, directory } = request.into_inner();
        let sender = self
            .node
            .peers
            .check_cluster(header)
            .map_err(Failure::into_peer_status)?;
        let reply = Ok(node_id::handle_check_id(&self.shard, sender, &directory).await);
        let reply = self
            .node
            .unless_failed(reply)
            .map_err(Failure::into_peer_status)?;
        Ok(Response::new(reply))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinReply>, Status> {
        let JoinRequest { header, addresses } = request.into_inner();
        let sender = self
            .node
            .peers
            .check_cluster(header)
            .map_err(Failure::into_peer_status)?;
        let reply = auto_join::handle_join(&self.calls, sender, addresses).await;
        let reply = self
            .node
            .unless_failed(reply)
            .map_err(Failure::into_peer_status)?;
        Ok(Response::new(reply))
    }
}

/// The state of this node, reported to `sender`.
fn build_report(observer: &Observer, sender: NodeId, request: &ReportRequest) -> ReportReply {
    let status = observer.shard.group.status();
    let applied_index = observer.shard.group.applied_index();
    let reported = request.digest.as_ref().and_then(divergence::digest_from_message);
    if reported.is_some_and(|reported| divergence::is_new_divergence(&observer.members, sender, reported)) {
        // The state digests differ. This node may be the one that diverged, so it starts a
        // comparison too.
        observer.shard.group.request_state_comparison();
    }
    let digests = observer.shard.group.digests().into_iter();
    let usage = observer.shard.engine.usage().unwrap_or_default();
    let leader_zones = observer.node.config.automation.leader_zones.clone();
    let log = observer.shard.group.state().stamp;
    let steady = observer.shard.steady_time_at(log);
    ReportReply {
        node_id: observer.node.id(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        wall_ms: observer.node.clock.now().0,
        uptime_ms: observer.node.started.elapsed().as_millis() as u64,
        term: status.term.max(observer.shard.group.voted_term()),
        last_log_index: status.last_log.map_or(0, |position| position.index),
        applied_index,
        feature_level_max: FEATURE_LEVEL,
        disk_used_bytes: usage.disk_bytes,
        disk_free_bytes: usage.disk_free_bytes.unwrap_or(0),
        disk_total_bytes: usage.disk_total_bytes.unwrap_or(0),
        memory_bytes: usage.memory_bytes,
        alarms: observer
            .alarms
            .active()
            .into_iter()
            .map(|alarm| alarm.message)
            .collect(),
        disk_nearly_full: observer.node.disk.nearly_full(),
        // All old releases know this flag. So they neither hand over to a node below the floor, nor
        // count on it to serve.
        draining: observer.node.lifecycle.phase() >= Phase::Draining || observer.shard.awaits_raise(),
        sender_id_used: roster::is_node_id_used(&observer.shard, sender),
        joined: joining::has_joined(&observer.shard),
        directory: observer.shard.group.directory().to_vec().into(),
        sender_removed_by: roster::membership_id_after_removal(&observer.shard, sender),
        peer_port: observer.node.config.listen_peer().port().into(),
        client_port: observer.node.config.listen_client().port().into(),
        admin_port: observer.node.config.listen_admin().port().into(),
        digests: digests.map(divergence::digest_to_message).collect(),
        location: messages::location(&observer.node.config.location()),
        silent_members: observer.members.contacts.unreachable(),
        lacks_leader: observer.shard.group.confirmed_leader().is_none(),
        voters_wanted: observer.node.config.automation.voters,
        fit_to_lead: !leader_zones.is_empty() && zones::is_fit_to_lead(&observer.members),
        leader_zones,
        unfit: fitness::write_blocker(&observer.shard)
            .map(|one| one.to_string())
            .unwrap_or_default(),
        steady_stamp: if steady.is_witnessed {
            log.era().at(steady.time).0
        } else {
            0
        },
    }
}
