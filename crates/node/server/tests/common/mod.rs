//! Nodes in one process: real sockets on loopback, engines in memory.

pub(crate) mod consumer;
pub(crate) mod http;
pub(crate) mod imports;
pub(crate) mod json;
pub(crate) mod secured;
pub(crate) mod stored;
pub(crate) mod time;

use std::collections::BTreeMap;
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use holdfast_node::config::{ClusterSection, InitialMember, ListenSection, NodeSection};
use holdfast_node::{Config, NodeHandle, StartError, start};
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::{Clock, Millis};
use holdfast_wire::status::ErrorView;
use holdfast_wire::v1;
use holdfast_wire::v1::account_service_client::AccountServiceClient;
use holdfast_wire::v1::change_service_client::ChangeServiceClient;
use holdfast_wire::v1::cluster_service_client::ClusterServiceClient;
use holdfast_wire::v1::credential_service_client::CredentialServiceClient;
use holdfast_wire::v1::identifier_service_client::IdentifierServiceClient;
use holdfast_wire::v1::import_accounts_request::Payload as Asked;
use holdfast_wire::v1::import_accounts_response::Payload as Answer;
use holdfast_wire::v1::lifecycle_service_client::LifecycleServiceClient;
use holdfast_wire::v1::realm_service_client::RealmServiceClient;
use tokio::time::{Instant, sleep};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};
use uuid::{NoContext, Timestamp, Uuid};

use self::time::{TestClock, WrongClock};

/// A cluster in this process.
pub(crate) struct Cluster {
    pub(crate) configs: BTreeMap<u64, Config>,
    pub(crate) disks: BTreeMap<u64, FaultyDisk>,
    pub(crate) nodes: BTreeMap<u64, NodeHandle>,
    pub(crate) clocks: BTreeMap<u64, Arc<WrongClock>>,
}

impl Cluster {
    /// Configures `count` nodes with short election timeouts.
    pub(crate) fn new(count: u64) -> Self {
        time::tick_every_ms();
        let addresses: Vec<_> = (0..count * 4).map(|_| fresh_address()).collect();
        let address = |id: u64, kind: usize| addresses[(id as usize - 1) * 4 + kind].to_string();
        let initial_members: Vec<_> = (1..=count)
            .map(|id| InitialMember {
                id,
                peer: address(id, 0),
                client: address(id, 1),
                admin: address(id, 2),
            })
            .collect();
        let configs = (1..=count)
            .map(|id| {
                let config = Config {
                    node: NodeSection {
                        id,
                        data_dir: format!("memory/{id}").into(),
                        ..NodeSection::default()
                    },
                    cluster: ClusterSection {
                        id: Uuid::from_u128(0x0198_0000_0000_7000_8000_0000_0000_0001),
                        initial_members: initial_members.clone(),
                        ..ClusterSection::default()
                    },
                    listen: ListenSection {
                        peer: Some(address(id, 0).parse().unwrap()),
                        client: Some(address(id, 1).parse().unwrap()),
                        admin: Some(address(id, 2).parse().unwrap()),
                        metrics: Some(address(id, 3).parse().unwrap()),
                    },
                    ..Config::default()
                };
                (id, config)
            })
            .collect();
        let disks = (1..=count).map(|id| (id, FaultyDisk::new(id))).collect();
        Cluster {
            configs,
            disks,
            nodes: BTreeMap::new(),
            clocks: BTreeMap::new(),
        }
    }

    /// Starts `count` nodes and waits until they serve.
    pub(crate) async fn started(count: u64) -> Self {
        let mut cluster = Cluster::new(count);
        for id in 1..=count {
            cluster.start(id).await;
        }
        cluster.wait_ready().await;
        // Tests read any node's rows, and even the leader may apply an entry after a follower.
        let applied = || cluster.nodes.values().map(|node| node.group().applied_index());
        let latest = applied().max();
        eventually("all nodes have the realm", || async { applied().min() >= latest }).await;
        cluster
    }

    pub(crate) async fn start(&mut self, id: u64) {
        self.try_start(id).await.unwrap();
    }

    pub(crate) async fn try_start(&mut self, id: u64) -> Result<(), StartError> {
        let engine = Arc::new(self.disks[&id].open().unwrap());
        let clock = self.clocks.entry(id).or_default().clone();
        let node = start(self.configs[&id].clone(), engine, clock).await?;
        self.nodes.insert(id, node);
        Ok(())
    }

    pub(crate) async fn stop(&mut self, id: u64) {
        if let Some(node) = self.nodes.remove(&id) {
            node.shutdown().await;
        }
    }

    /// Waits until a realm exists, which needs a leader and a write.
    pub(crate) async fn wait_ready(&self) {
        let id = *self.nodes.keys().next().unwrap();
        eventually("the cluster serves", || async {
            let request = v1::GetRealmRequest {
                name: "realms/default".into(),
                consistency: None,
            };
            self.realms(id).get_realm(request).await.is_ok()
        })
        .await;
    }

    /// The addresses of a node, as operators give them.
    pub(crate) fn addresses(&self, id: u64) -> v1::MemberAddresses {
        let config = &self.configs[&id];
        v1::MemberAddresses {
            peer: config.listen_peer().to_string(),
            client: config.listen_client().to_string(),
            admin: config.listen_admin().to_string(),
        }
    }

    pub(crate) fn leader(&self) -> Option<u64> {
        self.nodes.values().find_map(|node| {
            let leadership = *node.group().leadership().borrow();
            (leadership.is_me && leadership.ready)
                .then_some(leadership.leader)
                .flatten()
        })
    }

    /// The text of a node's alarm of this kind.
    pub(crate) async fn alarm(&self, id: u64, kind: v1::AlarmKind) -> Option<String> {
        let status = self.cluster(id).get_status(v1::GetStatusRequest::default()).await;
        let mut alarms = status.unwrap().into_inner().node.unwrap().alarms.into_iter();
        alarms
            .find(|alarm| alarm.kind() == kind)
            .map(|alarm| alarm.message)
    }

    pub(crate) fn follower(&self) -> u64 {
        let leader = self.leader();
        *self.nodes.keys().find(|id| Some(**id) != leader).unwrap()
    }

    pub(crate) fn accounts(&self, id: u64) -> AccountServiceClient<Channel> {
        AccountServiceClient::new(self.channel(self.configs[&id].listen_client()))
    }

    pub(crate) fn changes(&self, id: u64) -> ChangeServiceClient<Channel> {
        ChangeServiceClient::new(self.channel(self.configs[&id].listen_client()))
    }

    pub(crate) fn credentials(&self, id: u64) -> CredentialServiceClient<Channel> {
        CredentialServiceClient::new(self.channel(self.configs[&id].listen_client()))
    }

    pub(crate) fn identifiers(&self, id: u64) -> IdentifierServiceClient<Channel> {
        IdentifierServiceClient::new(self.channel(self.configs[&id].listen_client()))
    }

    pub(crate) fn lifecycle(&self, id: u64) -> LifecycleServiceClient<Channel> {
        LifecycleServiceClient::new(self.channel(self.configs[&id].listen_client()))
    }

    pub(crate) fn realms(&self, id: u64) -> RealmServiceClient<Channel> {
        RealmServiceClient::new(self.channel(self.configs[&id].listen_admin()))
    }

    pub(crate) fn cluster(&self, id: u64) -> ClusterServiceClient<Channel> {
        ClusterServiceClient::new(self.channel(self.configs[&id].listen_admin()))
    }

    pub(crate) fn channel(&self, address: std::net::SocketAddr) -> Channel {
        Endpoint::from_shared(format!("http://{address}"))
            .unwrap()
            .connect_lazy()
    }
}

/// An address that only this test uses, even while its node is down. It contains the process id,
/// and outgoing connections use another address.
pub(crate) fn fresh_address() -> SocketAddr {
    static COUNTER: AtomicU16 = AtomicU16::new(0);
    let pid = std::process::id();
    let host = Ipv4Addr::new(127, 217, (pid >> 8) as u8, pid as u8);
    SocketAddr::from((host, 7000 + COUNTER.fetch_add(1, Ordering::Relaxed)))
}

/// Repeats a check until it succeeds, for at most half a minute.
pub(crate) async fn eventually<F, W>(what: &str, mut check: F)
where
    F: FnMut() -> W,
    W: Future<Output = bool>,
{
    let give_up = Instant::now() + Duration::from_secs(30);
    while !check().await {
        assert!(Instant::now() < give_up, "never came true: {what}");
        sleep(Duration::from_millis(50)).await;
    }
}

/// A new UUIDv7 with the test's current time.
pub(crate) fn new_uuid() -> Uuid {
    let Millis(now) = TestClock.now();
    let (seconds, nanos) = (now / 1_000, (now % 1_000) as u32 * 1_000_000);
    Uuid::new_v7(Timestamp::from_unix(NoContext, seconds, nanos))
}

pub(crate) fn request_id() -> String {
    new_uuid().to_string()
}

/// A request with a deadline.
pub(crate) fn with_timeout<T>(deadline: Duration, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(deadline);
    request
}

/// A CreateAccount request with one email address.
pub(crate) fn create(email: &str) -> v1::CreateAccountRequest {
    v1::CreateAccountRequest {
        parent: "realms/default".into(),
        account_id: String::new(),
        account: Some(v1::Account {
            display_name: "Ann".into(),
            identifiers: vec![v1::Identifier {
                kind: v1::IdentifierKind::Email.into(),
                value: email.into(),
                ..v1::Identifier::default()
            }],
            ..v1::Account::default()
        }),
        request_id: request_id(),
        context: None,
        read_mask: None,
    }
}

/// A request for a code that sets the password of the account with the address `ann@example.com`.
pub(crate) fn password_code_request(name: &str) -> v1::CreateVerificationCodeRequest {
    v1::CreateVerificationCodeRequest {
        name: name.into(),
        identifier: Some(v1::IdentifierReference {
            kind: v1::IdentifierKind::Email.into(),
            value: "ann@example.com".into(),
            ..v1::IdentifierReference::default()
        }),
        method: "email_link".into(),
        purpose: v1::CodePurpose::SetPassword.into(),
        request_id: request_id(),
        ..v1::CreateVerificationCodeRequest::default()
    }
}

/// Imports one account, and returns its result.
pub(crate) async fn import_one(
    accounts: AccountServiceClient<Channel>,
    import_id: String,
    mode: v1::ImportMode,
    item: v1::ImportItem,
) -> Result<v1::ImportItemResult, Status> {
    let mut results = import(accounts, import_id, mode, vec![item]).await?;
    Ok(results.remove(0))
}

/// Imports accounts, and returns the first results.
pub(crate) async fn import(
    mut accounts: AccountServiceClient<Channel>,
    import_id: String,
    mode: v1::ImportMode,
    items: Vec<v1::ImportItem>,
) -> Result<Vec<v1::ImportItemResult>, Status> {
    let options = v1::ImportOptions {
        parent: "realms/default".into(),
        import_id,
        mode: mode.into(),
        ..v1::ImportOptions::default()
    };
    let batch = v1::ImportBatch { items };
    let messages = [Asked::Options(options), Asked::Batch(batch)].map(|payload| v1::ImportAccountsRequest {
        payload: Some(payload),
    });
    let answers = accounts.import_accounts(futures::stream::iter(messages)).await?;
    let mut answers = answers.into_inner();
    loop {
        let answer = answers.message().await?.expect("each item has a result");
        if let Some(Answer::Batch(batch)) = answer.payload {
            return Ok(batch.results);
        }
    }
}

pub(crate) fn lookup(email: &str) -> v1::LookupAccountRequest {
    v1::LookupAccountRequest {
        parent: "realms/default".into(),
        identifier: Some(v1::IdentifierReference {
            kind: v1::IdentifierKind::Email.into(),
            value: email.into(),
            ..v1::IdentifierReference::default()
        }),
        ..v1::LookupAccountRequest::default()
    }
}

/// Changes one rule of the default realm.
pub(crate) async fn update_realm(cluster: &Cluster, path: &str, config: v1::RealmConfig) {
    let mut realms = cluster.realms(1);
    let request = v1::GetRealmRequest {
        name: "realms/default".into(),
        consistency: None,
    };
    let realm = realms
        .get_realm(request)
        .await
        .unwrap()
        .into_inner()
        .realm
        .unwrap();
    let request = v1::UpdateRealmRequest {
        etag: realm.etag,
        realm: Some(v1::Realm {
            name: realm.name,
            config: Some(config),
            ..v1::Realm::default()
        }),
        update_mask: Some(prost_types::FieldMask {
            paths: vec![format!("config.{path}")],
        }),
        ..v1::UpdateRealmRequest::default()
    };
    realms.update_realm(request).await.unwrap();
}

/// The full name of an account in the default realm.
pub(crate) fn account_name(id: &str) -> String {
    format!("realms/default/accounts/{id}")
}

/// The reason in an error of Holdfast.
pub(crate) fn reason(status: &Status) -> String {
    ErrorView::of(status)
        .unwrap_or_else(|| panic!("no details: {status:?}"))
        .reason
}
