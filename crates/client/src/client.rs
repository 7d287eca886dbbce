//! The client: its configuration, its sets of endpoints, and how it calls methods through them.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_api::v1;

use crate::batching::{Batcher, LoneCallBatching};
use crate::call::{Call, CallEffect};
use crate::config::{CallOptions, ClientConfig};
use crate::endpoints::Endpoints;
use crate::error::ClientError;
use crate::near::{Near, NearbyNodes};
use crate::token::TokenSource;
use crate::transport::{Connector, InvalidEndpoint};

/// Maximum size of a response, in bytes. The service's own limit is far lower.
pub(crate) const RESPONSE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The deadline for fetching the list of nodes. It allows a retry after a frozen node.
const NODE_LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to a cluster. Cheap to clone: clones share connections and the known leader.
///
/// It has a function for each method of the API. A read without a consistency gets the one of its
/// [`CallOptions`]. An account change without a request ID gets a new one. Changes on the admin
/// port have no request ID, and are not retried if their outcome is unknown. In that case, read the
/// state to see whether the change took effect.
///
/// Concurrent calls of a client and its clones are batched, which costs both sides far less.
/// Batching does not change the result of a call.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<SharedClientState>,
    /// Batches concurrent calls. `None`: each call is sent alone.
    pub(crate) batcher: Option<Batcher>,
    /// The nearby nodes that serve reads. `None`: reads go to the leader.
    pub(crate) nearby: Option<Arc<NearbyNodes>>,
}

pub(crate) struct SharedClientState {
    pub(crate) config: ClientConfig,
    /// A separate connector, because admin ports learn their cluster ID independently of client
    /// ports.
    pub(crate) admin_connector: Connector,
    pub(crate) accounts: Endpoints,
    /// The same addresses as in `accounts`, but routed to prefer followers.
    pub(crate) followers: Endpoints,
    pub(crate) admin: Option<Endpoints>,
}

impl Client {
    /// Prepares connections. They are opened by the first call that needs them. Must run within a
    /// Tokio runtime.
    pub fn connect(config: ClientConfig) -> Result<Self, InvalidEndpoint> {
        Self::connect_near(config, Near::default())
    }

    /// Like [`connect`](Self::connect), but reads, exports and watches go to the healthy nodes of
    /// the caller's zone, or else of its region. The client discovers these nodes through its
    /// endpoints, in the background. Until then, or if no node is near, it routes calls as usual.
    pub fn connect_near(config: ClientConfig, near: Near) -> Result<Self, InvalidEndpoint> {
        Self::new(config, near, None)
    }

    /// Like [`connect_near`](Self::connect_near), with a token that names the caller. It needs
    /// [`ClientConfig::tls`]. Calls, watches and imports go on when the token is renewed.
    pub fn connect_with_token(
        config: ClientConfig,
        near: Near,
        token: TokenSource,
    ) -> Result<Self, InvalidEndpoint> {
        if config.tls.is_none() {
            return Err(InvalidEndpoint {
                endpoint: config.endpoints.join(","),
                why: "a token needs TLS".into(),
            });
        }
        Self::new(config, near, Some(token))
    }

    fn new(config: ClientConfig, near: Near, token: Option<TokenSource>) -> Result<Self, InvalidEndpoint> {
        let (mut connector, mut admin_connector) = (Connector::new(&config)?, Connector::new(&config)?);
        (connector.identity.token, admin_connector.identity.token) = (token.clone(), token);
        let start = crate::backoff::random_index(config.endpoints.len());
        let accounts = Endpoints::new(&config.endpoints, connector.clone(), start)?;
        let followers = Endpoints::preferring_followers(&config.endpoints, connector, start)?;
        let admin = if config.admin_endpoints.is_empty() {
            None
        } else {
            Some(Endpoints::new(
                &config.admin_endpoints,
                admin_connector.clone(),
                start,
            )?)
        };
        let client = Client {
            batcher: Some(Batcher::new(&accounts, None, LoneCallBatching::Alone)),
            nearby: None,
            shared: Arc::new(SharedClientState {
                config,
                admin_connector,
                accounts,
                followers,
                admin,
            }),
        };
        Ok(match near == Near::default() {
            true => client,
            false => client.with_nearby_reads(near, false),
        })
    }

    /// A clone that balances its reads over all voters, or over all nodes of the caller's region if
    /// a region is set. The more writes this clone makes, the fewer reads the leader gets.
    /// Consistency is not affected. A node that is slow or fails gets no reads for a while. Must
    /// run within a Tokio runtime.
    #[must_use]
    pub fn spreading_reads(&self) -> Client {
        let near = self.nearby.as_ref().map(|nearby| nearby.caller.clone());
        self.clone().with_nearby_reads(near.unwrap_or_default(), true)
    }

    fn with_nearby_reads(mut self, near: Near, spreads: bool) -> Client {
        let (connector, turn) = (
            self.shared.accounts.connector(),
            crate::backoff::random_index(1 << 16),
        );
        let nearby = Arc::new(NearbyNodes::new(near, spreads, connector.clone(), turn));
        if let Some(batcher) = &mut self.batcher {
            batcher.route_reads_to(&self.shared.accounts, nearby.clone());
        }
        self.nearby = Some(nearby);
        self.nearby_nodes();
        self
    }

    /// Pins the client to the cluster with this ID, so that even the first call cannot reach
    /// another cluster. Without this, client ports and admin ports are each pinned to the cluster
    /// that answers first.
    pub fn of_cluster(self, id: &str) -> Result<Self, InvalidEndpoint> {
        self.shared.accounts.identity().pin_cluster(id)?;
        self.shared.admin_connector.identity.pin_cluster(id)?;
        Ok(self)
    }

    /// The nearby nodes, or `None` if reads go to the leader. Refreshes the node list in the
    /// background when that is due.
    fn nearby_nodes(&self) -> Option<&NearbyNodes> {
        let nearby = self.nearby.as_deref()?;
        if nearby.begin_refresh_if_due() {
            tokio::spawn(self.clone().refresh_node_list());
        }
        Some(nearby)
    }

    /// Refreshes the node list. After a failure, the old list stays. The future is boxed, because
    /// it is recursive.
    fn refresh_node_list(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let options = CallOptions::deadline(NODE_LIST_TIMEOUT);
            let listed = self.list_nodes(v1::ListNodesRequest {}, &options).await;
            let Some(nearby) = &self.nearby else { return };
            if let Some(listed) = listed.ok().filter(|listed| !listed.nodes.is_empty()) {
                nearby.update_nodes(&listed.nodes);
            }
            nearby.has_asked.send_replace(true);
        })
    }

    /// The configured admin ports.
    pub fn admin_endpoints(&self) -> &[String] {
        &self.shared.config.admin_endpoints
    }

    /// A call on the client port of any node.
    pub(crate) fn new_call<'a>(&'a self, options: &'a CallOptions, effect: CallEffect) -> Call<'a> {
        let shared = &*self.shared;
        Call {
            config: &shared.config,
            endpoints: &shared.accounts,
            nearby: (effect == CallEffect::Read)
                .then(|| self.nearby_nodes())
                .flatten(),
            options,
            effect,
            attempt_timeout: Some(shared.config.attempt_timeout),
            on_client_port: true,
            opens_stream: false,
        }
    }

    /// A call on the admin port of any node.
    pub(crate) fn new_admin_call<'a>(
        &'a self,
        options: &'a CallOptions,
        effect: CallEffect,
    ) -> Result<Call<'a>, ClientError> {
        let shared = &*self.shared;
        let endpoints = shared.admin.as_ref().ok_or_else(|| {
            ClientError::local(
                tonic::Code::FailedPrecondition,
                "this client has no admin endpoints",
                crate::Outcome::NotApplied,
            )
        })?;
        // Only reads have a time limit per attempt. Membership changes wait until data has been
        // moved.
        let attempt_timeout = (effect == CallEffect::Read).then_some(shared.config.attempt_timeout);
        Ok(Call {
            endpoints,
            nearby: None,
            attempt_timeout,
            on_client_port: false,
            ..self.new_call(options, effect)
        })
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client")
            .field("endpoints", &self.shared.config.endpoints)
            .finish_non_exhaustive()
    }
}
