//! The gRPC services. Each handler parses the request, calls the modules that do the work, and
//! builds the response.
//!
//! `server` receives a call, and finds its handler in `handlers`. Most calls then take the one path
//! in `jobs`, and the most frequent ones that in `point_reads`. `call_group` has the handling that
//! all calls share, except for imports, whose requests are streams.
#![forbid(unsafe_code)]

mod account;
mod audit_log;
mod batch;
mod batched_calls;
mod call_group;
mod changes;
mod cluster;
mod confirm_time;
mod consent;
mod consumers;
mod credentials;
mod encoded;
mod exchange;
mod forward;
mod forwarded;
mod get;
mod handlers;
mod history;
mod identifiers;
mod item_gets;
mod item_reads;
mod items;
mod jobs;
mod leader_reads;
mod lifecycle;
mod list;
mod login_rows;
mod merges;
mod mirror;
mod mutations;
mod nodes;
mod point_reads;
mod privacy;
mod privacy_admin;
mod realm;
mod realm_lifecycle;
mod receipt;
mod revocation;
mod roles;
mod search;
mod server;
mod sessions;

use std::sync::Arc;

use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::members::Members;
use holdfast_node_calls::streams::Streams;
use holdfast_node_duties::observe::Observer;
use holdfast_node_shard::Shard;
use holdfast_node_shard::legal_holds::HoldRedactor;
use holdfast_node_shard::node::Node;

pub use self::server::routes;

/// The implementation of all public services.
#[derive(Clone)]
pub struct Service {
    node: Arc<Node>,
    shard: Arc<Shard>,
    calls: Arc<Calls>,
    members: Arc<Members>,
    streams: Arc<Streams>,
    observer: Arc<Observer>,
}

impl Service {
    /// Creates the services from the layers below them, to which `observer` has handles.
    pub fn new(observer: &Arc<Observer>) -> Self {
        Service {
            node: observer.node.clone(),
            shard: observer.shard.clone(),
            calls: observer.calls.clone(),
            members: observer.members.clone(),
            streams: observer.streams.clone(),
            observer: observer.clone(),
        }
    }

    fn redactor<'a>(&'a self, call: &'a Call) -> HoldRedactor<'a> {
        HoldRedactor::of(&self.shard, &call.caller, call.realm.as_ref())
    }
}
