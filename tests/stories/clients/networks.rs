//! The part of the suite in which an address is not a node: balancers, tunnels and outages.
//!
//! Each client has one endpoint, a tunnel to a small cluster. That cluster advertises an address
//! which leads to the suite's main cluster. Both have the same authority, so only their IDs differ.

use std::cell::Cell;
use std::fs;
use std::time::Duration;

use futures::future::join_all;
use holdfast_proxy::Proxy;
use holdfast_tests::cluster::{Cluster, fresh_address};
use holdfast_tests::eventually;
use tokio::time::{sleep, timeout};

use super::driver::{Driver, Library, Native, Settings};
use super::suite::{IMPATIENT, PATIENT, World};
use crate::certificates::Secured;

struct Network<'a> {
    /// The cluster that no client means.
    other: &'a World,
    home: Cluster,
    advertised: Proxy,
    /// A node with the ID of `home` that reaches no peer.
    cut_off: Cluster,
}

pub(super) async fn calls_reach_only_their_cluster(libraries: &[Library], world: &World) {
    let network = Network::start(world).await;
    let outside = Native::new(&world.settings_in("default"));
    let before = outside.list().await.unwrap();
    let mut clients = Vec::new();
    for library in libraries {
        let tunnel = Proxy::to(network.home.client_address(1)).await;
        let driver = network.driver(library, &tunnel, PATIENT);
        let name = library.name;
        network.an_advertised_cluster_is_not_used(name, &driver).await;
        network
            .a_known_address_changes_its_cluster(name, &driver, &tunnel)
            .await;
        clients.push((name, driver, tunnel));
    }
    let balanced = clients
        .iter()
        .map(|(name, driver, tunnel)| network.a_balancer_drops_a_node(name, driver, tunnel));
    join_all(balanced).await;
    drop(clients);
    // The Rust client reports an outage, and leaves the next try to its caller.
    let programs = libraries.iter().filter(|library| library.program.is_some());
    join_all(programs.map(|library| network.a_watch_outlasts_an_outage(library))).await;
    assert_eq!(outside.list().await.unwrap(), before);
}

/// Starts only node 1, with one text of its configuration replaced.
fn spawn_with(cluster: &mut Cluster, old: &str, new: &str) {
    let text = fs::read_to_string(cluster.config_path(1)).unwrap();
    assert!(text.contains(old), "no {old} in {text}");
    fs::write(cluster.config_path(1), text.replacen(old, new, 1)).unwrap();
    cluster.spawn(1);
}

async fn create(driver: &Driver, id: String) {
    let created = driver.ask(&format!("create {id} {id}@example.com")).await;
    assert_eq!(created, Ok(id));
}

impl<'a> Network<'a> {
    async fn start(other: &'a World) -> Self {
        let advertised = Proxy::to(other.cluster.client_address(1)).await;
        let mut home = Secured::lay_out(&other.authority, fresh_address(), 1, "");
        // The list of members comes before `[listen]`.
        let own = home.client_address(1);
        spawn_with(&mut home, &own, &advertised.address.to_string());
        let mut cut_off = Secured::lay_out(&other.authority, fresh_address(), 3, "");
        let id = cut_off.cluster_id.to_string();
        spawn_with(&mut cut_off, &id, &home.cluster_id.to_string());
        Self {
            other,
            home,
            advertised,
            cut_off,
        }
    }

    fn driver(&self, library: &Library, tunnel: &Proxy, timeout: Duration) -> Driver {
        let settings = Settings {
            endpoints: vec![tunnel.address.to_string()],
            server_name: Some("node.holdfast.internal"),
            timeout,
            ..self.other.settings_in("default")
        };
        Driver::start(library, &settings)
    }

    async fn an_advertised_cluster_is_not_used(&self, name: &str, driver: &Driver) {
        let before = self.advertised.accepted();
        create(driver, format!("{name}-first")).await;
        eventually(&format!("{name} tries the advertised address"), async || {
            assert_eq!(
                driver.ask(&format!("get {name}-first")).await.as_deref(),
                Ok("0"),
                "{name}"
            );
            self.advertised.accepted() > before
        })
        .await;
        for round in 1..=5 {
            holdfast_tests::pause().await;
            join_all((0..round).map(|n| create(driver, format!("{name}-{round}-{n}")))).await;
        }
    }

    async fn a_known_address_changes_its_cluster(&self, name: &str, driver: &Driver, tunnel: &Proxy) {
        tunnel
            .switch_target_and_disconnect(self.other.cluster.client_address(1))
            .await;
        // A read comes first. A change on the broken connection would have an unknown outcome.
        let mut answers = vec![driver.ask("get ada").await, driver.ask("watch").await];
        let strays: Vec<_> = (0..4)
            .map(|n| format!("create stray{n} stray{n}@example.com"))
            .collect();
        answers.extend(join_all(strays.iter().map(|command| driver.ask(command))).await);
        for answer in answers {
            let error = answer.expect_err(name);
            assert!(
                error.starts_with("refused PERMISSION_DENIED WRONG_CLUSTER"),
                "{name}: {error}"
            );
            for id in [self.home.cluster_id, self.other.cluster.cluster_id] {
                assert!(error.contains(&id.to_string()), "{name}: no {id} in {error}");
            }
        }
        tunnel
            .switch_target_and_disconnect(self.home.client_address(1))
            .await;
        create(driver, format!("{name}-back")).await;
    }

    /// The node keeps answering on the old connection, and only a new one leads elsewhere.
    async fn a_balancer_drops_a_node(&self, name: &str, driver: &Driver, balancer: &Proxy) {
        let before = balancer.accepted();
        balancer
            .switch_target_and_disconnect(self.cut_off.client_address(1))
            .await;
        let mut read = driver.send(&format!("get {name}-back"));
        eventually(&format!("{name} connects again"), async || {
            balancer.accepted() > before
        })
        .await;
        balancer.redirect_new_connections(self.home.client_address(1));
        assert_eq!(read.next().await.as_deref(), Ok("0"), "{name}");
    }

    async fn a_watch_outlasts_an_outage(&self, library: &Library) {
        let (name, opened) = (library.name, Cell::new(None));
        let tunnel = Proxy::to(self.home.client_address(1)).await;
        let driver = self.driver(library, &tunnel, IMPATIENT);
        eventually(&format!("{name} opens a watch"), async || {
            let mut watch = driver.send("watch");
            let is_open = watch.next().await.is_ok();
            opened.set(Some(watch));
            is_open
        })
        .await;
        // The cluster has no node 9, so nothing listens there.
        tunnel
            .switch_target_and_disconnect(self.home.client_address(9))
            .await;
        let (native, second) = (
            Library { name, program: None },
            Proxy::to(self.home.client_address(1)).await,
        );
        create(&self.driver(&native, &second, PATIENT), format!("{name}-missed")).await;
        // The outage is longer than any call of this client may take.
        sleep(2 * IMPATIENT).await;
        tunnel.redirect_new_connections(self.home.client_address(1));
        let (mut watch, change) = (opened.take().unwrap(), format!("{name}-missed:1"));
        let arrival = async { while !watch.next().await.expect(name).contains(&change) {} };
        timeout(PATIENT, arrival).await.expect(name);
    }
}
