//! Chooses the node for the next attempt: the leader if it is known, otherwise the endpoints in
//! turn.
//!
//! Any node can handle any request, so this is not needed for correctness. Calling the leader
//! directly saves a hop, and trying another node after a failure finds one that works. The client
//! learns the leader from responses and errors. An address that has just failed is not accepted as
//! leader for a while. Followers keep naming a dead leader until they have elected another one.
//!
//! An address does not identify a node. An advertised address may be unreachable from here, or lead
//! to another cluster, so it is probed first. A configured address may be a load balancer, so its
//! connection is replaced after a failure.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::v1::ListNodesRequest;
use holdfast_api::v1::node_service_client::NodeServiceClient;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Request};

use crate::error::ClientError;
use crate::identity::{CallIdentity, WRONG_CLUSTER_REASON};
use crate::transport::{Connector, InvalidEndpoint};

/// How long an address that has failed is not accepted as leader.
const FAILURE_COOLDOWN: Duration = Duration::from_millis(1_500);
/// The timeout of a probe, and the minimum interval between two probes of one address.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// After a failure, a connection is replaced only if it is at least this old. Many calls fail at
/// the same time, and each would otherwise reconnect.
const RECONNECT_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// How long an address is remembered as belonging to another cluster.
const WRONG_CLUSTER_CACHE_TTL: Duration = Duration::from_secs(10);

/// A set of addresses with the same services, and their channels.
#[derive(Clone)]
pub(crate) struct Endpoints {
    connector: Connector,
    /// Whether only the configured address may be used, because the caller wants this particular
    /// node.
    pinned: bool,
    /// Whether to use the leader only if no other configured address works.
    pub(crate) avoids_leader: bool,
    state: Arc<Mutex<RoutingState>>,
}

struct RoutingState {
    /// The configured addresses, in order and in canonical form.
    seeds: Vec<String>,
    /// Index of the seed to use while no leader is known.
    cursor: usize,
    leader: Option<String>,
    /// Addresses that have failed, and until when they are not accepted as leader.
    distrusted: BTreeMap<String, Instant>,
    /// When each address was last probed.
    probed: BTreeMap<String, Instant>,
    /// When each address last led to another cluster.
    strangers: BTreeMap<String, Instant>,
    /// The channel to each address, with the time of its creation.
    channels: BTreeMap<String, (Channel, Instant)>,
}

/// The target of one attempt.
pub(crate) struct AttemptTarget {
    pub(crate) address: String,
    pub(crate) channel: Channel,
}

impl Endpoints {
    /// Creates the endpoints. `start` selects the first seed address, so that not all clients begin
    /// with the same node.
    pub(crate) fn new(seeds: &[String], connector: Connector, start: usize) -> Result<Self, InvalidEndpoint> {
        let mut channels = BTreeMap::new();
        let mut canonical = Vec::new();
        for seed in seeds {
            let address = canonical_address(seed);
            if address.is_empty() {
                continue;
            }
            validate_endpoint(seed.trim(), connector.has_tls()).map_err(|why| InvalidEndpoint {
                endpoint: seed.clone(),
                why: why.to_owned(),
            })?;
            channels.insert(address.clone(), (connector.channel(&address)?, Instant::now()));
            canonical.push(address);
        }
        if canonical.is_empty() {
            return Err(InvalidEndpoint {
                endpoint: String::new(),
                why: "there is no endpoint".into(),
            });
        }
        let state = RoutingState {
            cursor: start % canonical.len(),
            seeds: canonical,
            leader: None,
            distrusted: BTreeMap::new(),
            probed: BTreeMap::new(),
            strangers: BTreeMap::new(),
            channels,
        };
        Ok(Endpoints {
            connector,
            pinned: false,
            avoids_leader: false,
            state: Arc::new(Mutex::new(state)),
        })
    }

    /// Endpoints that always use this node, even if another one is the leader.
    pub(crate) fn pinned_to_node(address: &str, connector: Connector) -> Result<Self, InvalidEndpoint> {
        let endpoints = Self::new(&[address.to_owned()], connector, 0)?;
        Ok(Endpoints {
            pinned: true,
            ..endpoints
        })
    }

    /// Endpoints that prefer followers, to keep load off the leader.
    pub(crate) fn preferring_followers(
        seeds: &[String],
        connector: Connector,
        start: usize,
    ) -> Result<Self, InvalidEndpoint> {
        let endpoints = Self::new(seeds, connector, start)?;
        Ok(Endpoints {
            avoids_leader: true,
            ..endpoints
        })
    }

    /// Number of configured addresses.
    pub(crate) fn len(&self) -> usize {
        self.lock().seeds.len()
    }

    /// The leader, if it is known.
    pub(crate) fn leader(&self) -> Option<String> {
        self.lock().leader.clone()
    }

    /// Chooses the target of the next attempt.
    pub(crate) fn pick_target(&self) -> AttemptTarget {
        let mut state = self.lock();
        if !self.avoids_leader
            && let Some(leader) = state.leader.clone()
        {
            if let Some(channel) = self.channel(&mut state, &leader) {
                return AttemptTarget {
                    address: leader,
                    channel,
                };
            }
            // A node reported an invalid address for the leader. Use the configured addresses
            // instead.
            state.leader = None;
        }
        let address = if self.avoids_leader {
            state.next_follower().to_owned()
        } else {
            state.seeds[state.cursor % state.seeds.len()].clone()
        };
        let channel = self
            .channel(&mut state, &address)
            .expect("every seed was checked at the start");
        AttemptTarget { address, channel }
    }

    /// The channel to this address, which is created on first use. `None`: the address is invalid.
    fn channel(&self, state: &mut RoutingState, address: &str) -> Option<Channel> {
        if let Some((channel, _)) = state.channels.get(address) {
            return Some(channel.clone());
        }
        let channel = self.connector.channel(address).ok()?;
        state
            .channels
            .insert(address.to_owned(), (channel.clone(), Instant::now()));
        Some(channel)
    }

    pub(crate) fn connector(&self) -> &Connector {
        &self.connector
    }

    pub(crate) fn identity(&self) -> &CallIdentity {
        &self.connector.identity
    }

    /// Handles a leader hint. A configured address is accepted at once, any other only after it has
    /// answered a probe.
    pub(crate) fn handle_leader_hint(&self, address: &str) {
        let mut state = self.lock();
        if self.pinned || state.leader.as_deref() == Some(address) {
            return;
        }
        let address = canonical_address(address);
        if self.avoids_leader || state.seeds.contains(&address) {
            drop(state);
            self.set_leader(&address);
            return;
        }
        state.probed.retain(|_, at| at.elapsed() < PROBE_TIMEOUT);
        if !state.probed.contains_key(&address) {
            state.probed.insert(address.clone(), Instant::now());
            let endpoints = self.clone();
            tokio::spawn(async move { endpoints.probe_leader(&address).await });
        }
    }

    /// Probes an address, and accepts it as the leader's if a node of this cluster answers. Returns
    /// whether the known leader changed.
    pub(crate) async fn probe_leader(&self, address: &str) -> bool {
        let address = canonical_address(address);
        let Some(channel) = self.channel(&mut self.lock(), &address) else {
            return false;
        };
        let (mut node, mut request) = (NodeServiceClient::new(channel), Request::new(ListNodesRequest {}));
        // If no bearer token is available, skip the probe. The next call reports the token error.
        if self.identity().add_to_metadata(request.metadata_mut()).is_err() {
            return false;
        }
        let has_answered = match tokio::time::timeout(PROBE_TIMEOUT, node.list_nodes(request)).await {
            Ok(Ok(_)) => true,
            // UNIMPLEMENTED counts as an answer, because admin ports lack ListNodes.
            Ok(Err(status)) => {
                status.code() == Code::Unimplemented
                    || !matches!(
                        &*ClientError::from_status(&status).reason,
                        "" | WRONG_CLUSTER_REASON
                    )
            }
            Err(_) => false,
        };
        if !has_answered {
            tracing::debug!(%address, "the leader's address does not lead to this cluster");
            self.mark_failed(&address);
        }
        has_answered && self.set_leader(&address)
    }

    /// Records that an address belongs to another cluster. Returns whether any configured address
    /// may still belong to the expected cluster.
    pub(crate) fn record_wrong_cluster(&self, address: &str) -> bool {
        self.mark_failed(address);
        let mut state = self.lock();
        state
            .strangers
            .retain(|_, at| at.elapsed() < WRONG_CLUSTER_CACHE_TTL);
        state.strangers.insert(address.to_owned(), Instant::now());
        state.seeds.iter().any(|seed| !state.strangers.contains_key(seed))
    }

    /// Records that a node has named `address` as leader. Returns whether the known leader changed.
    pub(crate) fn set_leader(&self, address: &str) -> bool {
        if self.pinned {
            return false;
        }
        let mut state = self.lock();
        // Fast path: every response names the leader, and it rarely changes.
        if state.leader.as_deref() == Some(address) {
            return false;
        }
        let address = canonical_address(address);
        let now = Instant::now();
        state.distrusted.retain(|_, until| *until > now);
        if address.is_empty() || state.distrusted.contains_key(&address) {
            return false;
        }
        let news = state.leader.as_deref() != Some(address.as_str());
        state.leader = Some(address);
        news
    }

    /// Records that an attempt on `address` failed, so that another node is tried next.
    pub(crate) fn mark_failed(&self, address: &str) {
        let mut state = self.lock();
        state
            .distrusted
            .insert(address.to_owned(), Instant::now() + FAILURE_COOLDOWN);
        state
            .channels
            .retain(|to, (_, created)| to != address || created.elapsed() < RECONNECT_INTERVAL_MIN);
        if state.leader.as_deref() == Some(address) {
            state.leader = None;
        }
        if state.seeds[state.cursor % state.seeds.len()] == address {
            state.cursor = (state.cursor + 1) % state.seeds.len();
        }
    }

    fn lock(&self) -> MutexGuard<'_, RoutingState> {
        self.state.lock()
    }
}

impl RoutingState {
    /// The next configured address that is not the leader and has not failed recently. If there is
    /// none, simply the next configured address.
    fn next_follower(&self) -> &str {
        let now = Instant::now();
        let count = self.seeds.len();
        let next = |offset: usize| &self.seeds[(self.cursor + offset) % count];
        let is_well = |seed: &&String| {
            let failed = self.distrusted.get(*seed).is_some_and(|until| *until > now);
            !failed && self.leader.as_ref() != Some(*seed)
        };
        (0..count).map(next).find(is_well).unwrap_or(next(0))
    }
}

/// Checks the form of a configured endpoint. Without this, HTTP would use port 80 in place of an
/// invalid one, and `https` would not be encrypted if there are no certificates.
fn validate_endpoint(seed: &str, has_tls: bool) -> Result<(), &'static str> {
    let (scheme, rest) = seed.split_once("://").unwrap_or(("", seed));
    match scheme {
        "https" if !has_tls => return Err("`https` needs the CA certificates of the servers"),
        "" | "http" | "https" => {}
        _ => return Err("the scheme must be `http` or `https`"),
    }
    let host = rest.split('/').next().unwrap_or_default();
    match host.rsplit_once(':').filter(|_| !host.ends_with(']')) {
        // An endpoint with a scheme, such as `https://`, may omit the port.
        None if !scheme.is_empty() => Ok(()),
        Some((_, port)) if port.parse::<u16>().is_ok_and(|port| port > 0) => Ok(()),
        _ => Err("it must end with a port from 1 to 65535, as in 127.0.0.1:7101"),
    }
}

/// `host:port` without scheme and white space, so that each node has only one name.
pub(crate) fn canonical_address(address: &str) -> String {
    let address = address.trim().trim_end_matches('/');
    let address = address
        .strip_prefix("http://")
        .or_else(|| address.strip_prefix("https://"))
        .unwrap_or(address);
    address.to_owned()
}

// Clippy recognises a test module only by a plain `cfg(test)`, so `unwrap` must be allowed here.
#[allow(clippy::unwrap_used)]
#[cfg(all(test, not(madsim)))]
mod tests {
    use holdfast_wire::status::{Problem, Reason};

    use super::*;
    use crate::call::update_routing_after_failure;
    use crate::config::ClientConfig;

    fn endpoints(seeds: &[&str]) -> Endpoints {
        let seeds: Vec<String> = seeds.iter().map(|s| (*s).to_owned()).collect();
        Endpoints::new(&seeds, Connector::new(&ClientConfig::default()).unwrap(), 0).unwrap()
    }

    #[tokio::test]
    async fn seeds_take_turns_when_they_fail() {
        let endpoints = endpoints(&["a:1", "http://b:2/", "c:3"]);
        let mut seen = Vec::new();
        for _ in 0..4 {
            let target = endpoints.pick_target();
            endpoints.mark_failed(&target.address);
            seen.push(target.address);
        }
        assert_eq!(seen, ["a:1", "b:2", "c:3", "a:1"]);
    }

    #[tokio::test]
    async fn the_leader_is_preferred_until_it_fails() {
        let endpoints = endpoints(&["a:1", "b:2"]);
        assert!(endpoints.set_leader("c:3"), "also one that was not configured");
        assert!(!endpoints.set_leader("c:3"), "no news the second time");
        assert_eq!(endpoints.pick_target().address, "c:3");
        endpoints.mark_failed("c:3");
        assert_eq!(
            endpoints.pick_target().address,
            "a:1",
            "the seed was not the one that failed"
        );
        assert!(!endpoints.set_leader("c:3"), "not believed right after it failed");
        assert_eq!(endpoints.pick_target().address, "a:1");
    }

    #[tokio::test]
    async fn a_follower_is_preferred_until_only_the_leader_is_left() {
        let seeds = ["a:1", "b:2"].map(str::to_owned);
        let connector = Connector::new(&ClientConfig::default()).unwrap();
        let endpoints = Endpoints::preferring_followers(&seeds, connector, 0).unwrap();
        assert_eq!(endpoints.pick_target().address, "a:1");
        endpoints.set_leader("a:1");
        assert_eq!(endpoints.pick_target().address, "b:2");
        endpoints.mark_failed("b:2");
        assert_eq!(endpoints.pick_target().address, "a:1");
    }

    /// Each error carries a leader hint, which endpoints that prefer followers must not follow.
    #[tokio::test]
    async fn another_follower_is_asked_after_one_that_lags() {
        let seeds = ["a:1", "b:2", "c:3"].map(str::to_owned);
        let connector = Connector::new(&ClientConfig::default()).unwrap();
        let endpoints = Endpoints::preferring_followers(&seeds, connector, 1).unwrap();
        assert_eq!(endpoints.pick_target().address, "b:2");
        let lags = Problem::new(Reason::TokenNotReached, "behind").to_status();
        update_routing_after_failure(&endpoints, &ClientError::from_status(&lags), Some("a:1"), "b:2");
        assert_eq!(endpoints.pick_target().address, "c:3");
    }

    #[tokio::test]
    async fn an_endpoint_needs_a_valid_port_and_https_needs_certificates() {
        let connector = Connector::new(&ClientConfig::default()).unwrap();
        let accepted = |seed: &str| Endpoints::new(&[seed.to_owned()], connector.clone(), 0).is_ok();
        for good in ["a:1", " http://a:1/ ", "http://a", "[::1]:7101"] {
            assert!(accepted(good), "{good}");
        }
        for bad in [
            "127.0.0.1",
            "127.0.0.1:281111",
            "a:0",
            "a:",
            "[::1]",
            "https://a:1",
            "grpc://a:1",
        ] {
            assert!(!accepted(bad), "{bad}");
        }
        assert_eq!(validate_endpoint("https://a:1", true), Ok(()));
    }

    #[tokio::test]
    async fn an_announced_address_that_is_none_is_ignored() {
        let endpoints = endpoints(&["a:1"]);
        endpoints.set_leader("not an address");
        assert_eq!(endpoints.pick_target().address, "a:1");
        assert!(Endpoints::new(&[], Connector::new(&ClientConfig::default()).unwrap(), 0).is_err());
    }
}
