//! A simulated cluster. Machines keep their disks when the processes on them end, and machines can
//! be added during the run.
//!
//! A machine has an address, a disk, a clock and power. Its process is the production
//! `node::start`. A fault calls [`Cluster::hold_down`] to keep a process from running, and
//! [`Cluster::release`] when the fault ends. The process runs while no fault holds it down. A
//! process that ends by itself is restarted a little later, as a supervisor would do, unless its
//! error says that a restart cannot help.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_client::{Client, ClientConfig};
use holdfast_node::config::InitialMember;
use holdfast_node::{Config, NodeHandle};
use holdfast_storage::faulty::{Faults, FaultyDisk};
use holdfast_types::NodeId;
use holdfast_wire::v1;
use madsim::runtime::{Handle, NodeHandle as MachineHandle};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc};

use crate::config::{Configuration, Disk, Fault, Misnamed, Regions};
use crate::fail_stop::FailStop;
use crate::faults::{Armed, Links, Slowdowns};
use crate::suspects::Suspects;
use crate::{privacy, trace};

mod clock;
mod machine;
mod membership;
mod processes;
mod regions;
mod settings;
mod succession;

pub use clock::SkewedClock;
use machine::{Inside, Machine, MachineState};
use membership::Change;
use processes::supervise;
pub(crate) use regions::{ZONES, machine_of, region_name, zone_of};
pub(crate) use settings::OPERATORS;
use settings::{
    ADMIN_PORT, CLIENT_PORT, OTHER_CLUSTER_ID, OTHER_PEER_PORT, PEER_PORT, address, client_config, member,
    node_config,
};
pub use settings::{admin_address, ip, member_addresses};
use succession::Succession;

/// The node id of the other cluster's only machine.
const STRANGER: NodeId = 99;
/// The size of a disk, bytes.
const CAPACITY: u64 = 1 << 30;
/// The last byte of the IP address of the operators' machine.
const OPERATORS_MACHINE: u8 = 255;
/// How long a voter must be silent before a spare takes over, in seconds.
const REPLACE_AFTER_S: u64 = 5;

/// A cluster of nodes, each on its own machine.
pub struct Cluster {
    handle: Handle,
    seed: u64,
    healthy: Disk,
    /// See [`Configuration::upgrade_final_after_s`].
    upgrade_final_after_s: Option<u64>,
    has_root_key: bool,
    /// The number of voters that the nodes keep by themselves; 0: they do not change the voters.
    voters_kept: u64,
    /// Whether a node with an empty disk may return by itself.
    rebuilds_empty: bool,
    regions: Option<Regions>,
    /// `None`: the run is no long life.
    succession: Option<Succession>,
    /// The first node of each cluster that was restored or recovered.
    restored_nodes: Mutex<Vec<NodeId>>,
    /// The machines in far regions, and the numbers of these.
    far: Mutex<BTreeMap<madsim::task::NodeId, usize>>,
    machines: Mutex<BTreeMap<NodeId, Arc<Machine>>>,
    outsiders: Mutex<Vec<MachineHandle>>,
    operators_machine: MachineHandle,
    links: Links,
    slowdowns: Slowdowns,
    armed: Armed,
    fail_stop: Arc<FailStop>,
    suspects: Suspects,
    /// Called for every crash point that a node passes.
    steps: OnceLock<Steps>,
    change: Mutex<Change>,
    ended: mpsc::UnboundedSender<NodeId>,
}

/// A callback that learns which node passes which crash point. A crash point is a named place in
/// production code where a fault can happen.
type Steps = Box<dyn Fn(&Cluster, NodeId, &str) + Send + Sync>;

impl Cluster {
    /// Starts the founders on empty disks.
    pub fn start(handle: &Handle, configuration: &Configuration) -> Arc<Self> {
        let (ended, ends) = mpsc::unbounded_channel();
        let faults = || configuration.faults.iter().map(|scheduled| &scheduled.fault);
        let has_spares = faults().any(|fault| matches!(fault, Fault::SpareTakesOver { .. }));
        let cluster = Arc::new(Cluster {
            handle: handle.clone(),
            seed: configuration.seed,
            healthy: configuration.disk.clone(),
            upgrade_final_after_s: configuration.upgrade_final_after_s,
            has_root_key: configuration.root_key,
            // The number of founders, or one more if it is even, because the setting must be odd.
            voters_kept: if has_spares { configuration.nodes | 1 } else { 0 },
            rebuilds_empty: faults()
                .any(|fault| matches!(fault, Fault::EmptyDisk { .. } | Fault::EmptyMajority { .. })),
            regions: configuration.regions.clone(),
            succession: configuration.life.as_ref().map(|life| Succession {
                founds_on_command: life.founds_on_command,
                log_entries: life.log_entries,
                voters: configuration.nodes,
            }),
            restored_nodes: Mutex::default(),
            far: Mutex::default(),
            machines: Mutex::default(),
            outsiders: Mutex::default(),
            operators_machine: outsider(handle, "operators", OPERATORS_MACHINE),
            links: Links::default(),
            slowdowns: Slowdowns::none(&configuration.network),
            armed: Armed::default(),
            fail_stop: Arc::default(),
            suspects: Suspects::default(),
            steps: OnceLock::new(),
            change: Mutex::default(),
            ended,
        });
        privacy::keys::begin();
        let founders: Vec<NodeId> = (1..=configuration.nodes).collect();
        let initial: Vec<InitialMember> = founders.iter().map(|id| member(*id)).collect();
        for id in founders {
            cluster.add_machine(node_config(id, initial.clone()));
        }
        madsim::task::spawn(supervise(Arc::clone(&cluster), ends));
        cluster
    }

    /// Adds a machine with an empty disk and starts a node on it. The node's id is
    /// `config.node.id`.
    pub fn add_machine(&self, config: Config) {
        let disk = self.new_disk(config.node.id, 0);
        self.add_machine_with(config, disk);
    }

    fn add_machine_with(&self, mut config: Config, disk: FaultyDisk) {
        let id = config.node.id;
        if let Some(after_s) = self.upgrade_final_after_s {
            config.automation.finalize_upgrade_after_s = after_s;
        }
        config.root_key = self.has_root_key.then(|| privacy::keys::source_of(id));
        if self.voters_kept > 0 {
            config.automation.voters = self.voters_kept;
            config.automation.replace_after_s = REPLACE_AFTER_S;
        }
        config.automation.rebuild_empty = self.rebuilds_empty;
        self.locate(&mut config);
        self.enrol(&mut config);
        let inside = Arc::new(Inside {
            id,
            disks: Mutex::new(vec![disk]),
            clock: Arc::new(SkewedClock::default()),
            ended: self.ended.clone(),
            fail_stop: Arc::clone(&self.fail_stop),
            stop: Notify::new(),
            held_up: Arc::default(),
            state: Mutex::new(MachineState {
                config,
                incarnation: 0,
                running: None,
                fatal: Vec::new(),
                held_down: 0,
                pauses: 0,
                hopeless: false,
                misnamed: None,
            }),
        });
        inside.watch_disk();
        let process = Arc::clone(&inside);
        let place = self
            .handle
            .create_node()
            .name(format!("node-{id}"))
            .ip(ip(id))
            .init(move || Arc::clone(&process).run())
            .build();
        trace::event("machine", &format!("node={id}"));
        lock(&self.machines).insert(id, Arc::new(Machine { id, place, inside }));
    }

    /// An empty disk for a machine that has lost `lost` disks before.
    pub(crate) fn new_disk(&self, id: NodeId, lost: u64) -> FaultyDisk {
        let seed = self.seed.wrapping_mul(31).wrapping_add(id);
        let disk = FaultyDisk::new(seed.wrapping_add(lost << 32));
        disk.configure(|faults| *faults = self.healthy_disk());
        disk.keep_remnants_with(privacy::MARK.as_bytes());
        disk
    }

    /// Replaces the disk by an empty one. The process must not be running.
    pub(crate) fn wipe(&self, id: NodeId) {
        self.insert_disk(id, self.new_disk(id, self.disks(id).len() as u64));
        trace::event("wipe", &format!("node={id}"));
    }

    /// Replaces the disk by this one. The process must not be running.
    pub(crate) fn insert_disk(&self, id: NodeId, disk: FaultyDisk) {
        let machine = self.machine(id);
        self.fail_stop.ended(id, self.incarnation(id), disk.last());
        lock(&machine.inside.disks).push(disk);
        machine.inside.watch_disk();
    }

    /// All disks that a node has had, the present one last.
    pub(crate) fn disks(&self, id: NodeId) -> Vec<FaultyDisk> {
        lock(&self.machine(id).inside.disks).clone()
    }

    /// A machine of another cluster, and the configuration of a node on it that wrongly lists two
    /// members of this cluster as founders.
    pub(crate) fn stranger(&self) -> (MachineHandle, Config) {
        let place = self.outside("stranger");
        let ip = IpAddr::V4(Ipv4Addr::new(10, 0, 1, lock(&self.outsiders).len() as u8));
        let at = |port| SocketAddr::new(ip, port);
        let itself = InitialMember {
            id: STRANGER,
            peer: at(PEER_PORT).to_string(),
            client: at(CLIENT_PORT).to_string(),
            admin: at(ADMIN_PORT).to_string(),
        };
        let mut config = node_config(STRANGER, vec![itself, member(1), member(2)]);
        config.cluster.id = OTHER_CLUSTER_ID;
        config.listen.client = Some(at(CLIENT_PORT));
        config.listen.admin = Some(at(ADMIN_PORT));
        config.listen.peer = Some(at(PEER_PORT));
        (place, config)
    }

    /// Ends all processes on a machine that is not a node.
    pub(crate) fn switch_off(&self, outsider: &MachineHandle) {
        self.handle.kill(outsider.id());
    }

    /// Adds a machine for a node that will join later, under the next unused id. Returns the id.
    pub fn add_joiner(&self) -> NodeId {
        let id = self.next_id();
        self.add_machine(node_config(id, Vec::new()));
        id
    }

    fn next_id(&self) -> NodeId {
        self.ids().last().map_or(1, |last| last + 1)
    }

    /// Adds a machine that is not a node, for example one for clients.
    pub fn outside(&self, name: &str) -> MachineHandle {
        let mut outsiders = lock(&self.outsiders);
        let place = outsider(&self.handle, name, outsiders.len() as u8 + 1);
        outsiders.push(place.clone());
        place
    }

    /// The simulator's ids of the machines for clients.
    pub(crate) fn outsiders(&self) -> Vec<madsim::task::NodeId> {
        lock(&self.outsiders).iter().map(MachineHandle::id).collect()
    }

    /// The operators' machine. Faults do not affect it.
    pub(crate) fn operators_machine(&self) -> &MachineHandle {
        &self.operators_machine
    }

    /// Which links are cut.
    pub(crate) fn links(&self) -> &Links {
        &self.links
    }

    /// How slow and lossy all links are.
    pub(crate) fn slowdowns(&self) -> &Slowdowns {
        &self.slowdowns
    }

    /// The faults that wait until a node passes a crash point.
    pub(crate) fn armed(&self) -> &Armed {
        &self.armed
    }

    /// The judge of nodes whose disk has failed.
    pub(crate) fn fail_stop(&self) -> &Arc<FailStop> {
        &self.fail_stop
    }

    /// The judge of nodes whose states differ.
    pub(crate) fn suspects(&self) -> &Suspects {
        &self.suspects
    }

    /// Calls `steps` for every crash point that a node passes from now on. There can be only one
    /// such callback.
    pub(crate) fn watch_steps(&self, steps: impl Fn(&Cluster, NodeId, &str) + Send + Sync + 'static) {
        let _ = self.steps.set(Box::new(steps));
    }

    /// Reports that a node passes a crash point.
    pub(crate) fn passed(&self, id: NodeId, point: &str) {
        self.fail_stop.passed(self, id, point);
        if let Some(steps) = self.steps.get() {
            steps(self, id, point);
        }
    }

    /// The ids of all machines, including those whose nodes were removed. A machine has the first
    /// id of its node.
    pub fn ids(&self) -> Vec<NodeId> {
        lock(&self.machines).keys().copied().collect()
    }

    /// The node that is running on a machine now.
    pub fn node(&self, id: NodeId) -> Option<Arc<NodeHandle>> {
        self.machine(id).inside.state().running.clone()
    }

    /// How often a node was started. The number identifies the current process, which may have
    /// forgotten what earlier ones knew.
    pub fn incarnation(&self, id: NodeId) -> u64 {
        self.machine(id).inside.state().incarnation
    }

    /// Why the node ended by itself: incarnations and reasons, oldest first.
    pub fn fatal(&self, id: NodeId) -> Vec<(u64, String)> {
        self.machine(id).inside.state().fatal.clone()
    }

    /// Whether the node's last error said that a restart cannot help.
    pub fn is_hopeless(&self, id: NodeId) -> bool {
        self.machine(id).inside.state().hopeless
    }

    /// The disk of a node, for reading it or making it fail.
    pub fn disk(&self, id: NodeId) -> FaultyDisk {
        self.machine(id).inside.disk()
    }

    /// The clock of a node.
    pub fn clock(&self, id: NodeId) -> Arc<SkewedClock> {
        Arc::clone(&self.machine(id).inside.clock)
    }

    /// The settings of a disk without faults.
    pub(crate) fn healthy_disk(&self) -> Faults {
        Faults {
            sync_delay: Duration::from_micros(self.healthy.sync_min_us),
            sync_jitter: Duration::from_micros(self.healthy.sync_jitter_us),
            cold_percent: self.healthy.cold_percent,
            read_delay: Duration::from_micros(self.healthy.sync_min_us),
            capacity_bytes: Some(CAPACITY),
            ..Faults::default()
        }
    }

    /// The configuration of an operator's client that knows all nodes of this cluster.
    pub fn client_config(&self) -> ClientConfig {
        client_config(&self.ids())
    }

    /// A client for operators. It knows all nodes except those that are switched off permanently.
    /// The founders alone would not do, because all of them may have been replaced. Its calls about
    /// accounts are sent in batches.
    pub(crate) fn operators_client(&self) -> Client {
        let ids = self.ids();
        let there = self.present();
        let config = client_config(if there.is_empty() { &ids } else { &there });
        Client::connect(config)
            .expect("the simulated addresses are well formed")
            .gathering()
    }

    /// Waits until the node tries to write while its engine accepts no writes.
    pub(crate) async fn write_held_up(&self, id: NodeId) {
        self.machine(id).inside.held_up.notified().await;
    }

    /// Gives the node a wrong identity in its configuration from its next start on, or the right
    /// one again if `what` is `None`.
    pub(crate) fn set_wrong_identity(&self, id: NodeId, what: Option<Misnamed>) {
        self.machine(id).inside.state().misnamed = what;
    }

    /// Changes the configuration that the node uses from its next start on.
    pub fn reconfigure(&self, id: NodeId, change: impl FnOnce(&mut Config)) {
        change(&mut self.machine(id).inside.state().config);
    }

    /// Lets the node listen at another peer address from its next start on. Returns all its
    /// addresses.
    pub(crate) fn move_peer(&self, id: NodeId) -> v1::MemberAddresses {
        let mut addresses = member_addresses(id);
        self.reconfigure(id, |config| {
            let usual = address(id, PEER_PORT);
            let peer = match config.listen.peer == Some(usual) {
                true => address(id, OTHER_PEER_PORT),
                false => usual,
            };
            config.listen.peer = Some(peer);
            addresses.peer = peer.to_string();
        });
        addresses
    }

    /// The node on the machine with this simulator id.
    pub fn at(&self, place: madsim::task::NodeId) -> Option<NodeId> {
        let machines = lock(&self.machines);
        machines
            .values()
            .find(|machine| machine.place.id() == place)
            .map(|machine| machine.id)
    }

    /// The simulator's id of a node's machine.
    pub fn place(&self, id: NodeId) -> madsim::task::NodeId {
        self.machine(id).place.id()
    }

    fn machine(&self, id: NodeId) -> Arc<Machine> {
        let machines = lock(&self.machines);
        Arc::clone(
            machines
                .get(&machine_of(id))
                .expect("only ids of machines that were added are used"),
        )
    }
}

/// A machine that is not a node.
fn outsider(handle: &Handle, name: &str, number: u8) -> MachineHandle {
    handle
        .create_node()
        .name(name)
        .ip(IpAddr::V4(Ipv4Addr::new(10, 0, 1, number)))
        .build()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}
