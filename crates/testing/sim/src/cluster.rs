//! A simulated cluster. Machines keep their disks when the processes on them end, and machines can
//! be added during the run.
//!
//! A machine has an address, a disk, a clock and power. Its process is the production
//! `node::start`. A fault calls [`Cluster::block_restart`] to keep a process from running, and
//! [`Cluster::unblock_restart`] when the fault ends. The process runs while no fault holds it down.
//! A process that ends by itself is restarted a little later, as a supervisor would do, unless its
//! error says that a restart cannot help.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_client::{Client, ClientConfig};
use holdfast_node::config::InitialMember;
use holdfast_node::{Config, NodeHandle};
use holdfast_storage_testing::faulty::{Faults, FaultyDisk};
use holdfast_types::NodeId;
use holdfast_wire::v1;
use madsim::runtime::{Handle, NodeHandle as MachineHandle};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc};

use crate::config::{Configuration, Disk, Fault, IdentityPart, Regions};
use crate::fail_stop::FailStopJudge;
use crate::faults::{ArmedFaults, Links, NetworkSlowdowns};
use crate::suspects::DivergenceJudge;
use crate::{privacy, trace};

mod clock;
mod machine;
mod membership;
mod processes;
mod regions;
mod settings;
mod succession;

pub use clock::SkewedClock;
use machine::{Machine, MachineState, ProcessContext};
use membership::MembershipChanges;
use processes::restart_exited_processes;
pub(crate) use regions::{ZONES, machine_id_of_member, region_name, zone_of};
pub(crate) use settings::OPERATOR_CALLER;
use settings::{
    ADMIN_PORT, CHANGED_PEER_PORT, CLIENT_PORT, OTHER_CLUSTER_ID, PEER_PORT, address, client_config,
    initial_member, node_config,
};
pub use settings::{admin_address, ip, member_addresses};
use succession::LongLifeSettings;

/// The node id of the only node of a second, unrelated cluster, which a fault starts by mistake.
const FOREIGN_NODE_ID: NodeId = 99;
/// The size of a simulated disk, in bytes.
const DISK_BYTES: u64 = 1 << 30;
/// The last byte of the IP address of the operators' machine.
const OPERATORS_IP_OCTET: u8 = 255;
/// How long a voter must be silent before a standby takes over, in seconds.
const STANDBY_TAKEOVER_DELAY_S: u64 = 5;

/// A cluster of nodes, each on its own machine.
pub struct Cluster {
    handle: Handle,
    seed: u64,
    healthy: Disk,
    /// See [`Configuration::upgrade_final_after_s`].
    upgrade_final_after_s: Option<u64>,
    has_root_key: bool,
    /// The number of voters that the cluster maintains automatically. `0` means that the cluster
    /// never changes its voters by itself.
    voters_kept: u64,
    /// Whether a node with an empty disk may rejoin the cluster automatically.
    rebuilds_empty: bool,
    regions: Option<Regions>,
    /// The extra settings of a run in which the cluster is repeatedly lost and restored. `None` in
    /// other runs.
    succession: Option<LongLifeSettings>,
    /// The id of the first node of each cluster that a restore or a recovery has created.
    restored_nodes: Mutex<Vec<NodeId>>,
    /// The machines in remote (high-latency) regions, each with the number of its region.
    far: Mutex<BTreeMap<madsim::task::NodeId, usize>>,
    machines: Mutex<BTreeMap<NodeId, Arc<Machine>>>,
    outsiders: Mutex<Vec<MachineHandle>>,
    operators_machine: MachineHandle,
    links: Links,
    slowdowns: NetworkSlowdowns,
    armed: ArmedFaults,
    fail_stop: Arc<FailStopJudge>,
    suspects: DivergenceJudge,
    /// Called for every crash point that a node passes.
    crash_hook: OnceLock<CrashPointHook>,
    change: Mutex<MembershipChanges>,
    ended: mpsc::UnboundedSender<NodeId>,
}

/// A callback that learns which node passes which crash point. A crash point is a named point in
/// production code where a fault can happen.
type CrashPointHook = Box<dyn Fn(&Cluster, NodeId, &str) + Send + Sync>;

impl Cluster {
    /// Starts the initial members on empty disks.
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
            // The cluster automatically maintains as many voters as it has initial members, rounded
            // up to an odd number.
            voters_kept: if has_spares { configuration.nodes | 1 } else { 0 },
            rebuilds_empty: faults()
                .any(|fault| matches!(fault, Fault::EmptyDisk { .. } | Fault::EmptyMajority { .. })),
            regions: configuration.regions.clone(),
            succession: configuration.life.as_ref().map(|life| LongLifeSettings {
                founds_on_command: life.founds_on_command,
                log_entries: life.log_entries,
                voters: configuration.nodes,
            }),
            restored_nodes: Mutex::default(),
            far: Mutex::default(),
            machines: Mutex::default(),
            outsiders: Mutex::default(),
            operators_machine: create_client_machine(handle, "operators", OPERATORS_IP_OCTET),
            links: Links::default(),
            slowdowns: NetworkSlowdowns::without_faults(&configuration.network),
            armed: ArmedFaults::default(),
            fail_stop: Arc::default(),
            suspects: DivergenceJudge::default(),
            crash_hook: OnceLock::new(),
            change: Mutex::default(),
            ended,
        });
        privacy::keys::init_key_sources();
        let founders: Vec<NodeId> = (1..=configuration.nodes).collect();
        let initial: Vec<InitialMember> = founders.iter().map(|id| initial_member(*id)).collect();
        for id in founders {
            cluster.add_machine(node_config(id, initial.clone()));
        }
        madsim::task::spawn(restart_exited_processes(Arc::clone(&cluster), ends));
        cluster
    }

    /// Adds a machine with an empty disk and starts a node on it. The node's id is
    /// `config.node.id`.
    pub fn add_machine(&self, config: Config) {
        let disk = self.new_disk(config.node.id, 0);
        self.add_machine_with_disk(config, disk);
    }

    fn add_machine_with_disk(&self, mut config: Config, disk: FaultyDisk) {
        let id = config.node.id;
        if let Some(after_s) = self.upgrade_final_after_s {
            config.automation.finalize_upgrade_after_s = after_s;
        }
        config.root_key = self.has_root_key.then(|| privacy::keys::node_key_source(id));
        if self.voters_kept > 0 {
            config.automation.voters = self.voters_kept;
            config.automation.replace_after_s = STANDBY_TAKEOVER_DELAY_S;
        }
        config.automation.rebuild_empty = self.rebuilds_empty;
        self.configure_zone(&mut config);
        self.apply_long_life_settings(&mut config);
        let inside = Arc::new(ProcessContext {
            id,
            disks: Mutex::new(vec![disk]),
            clock: Arc::new(SkewedClock::default()),
            ended: self.ended.clone(),
            fail_stop: Arc::clone(&self.fail_stop),
            stop: Notify::new(),
            write_blocked: Arc::default(),
            state: Mutex::new(MachineState {
                config,
                incarnation: 0,
                running: None,
                fatal: Vec::new(),
                held_down: 0,
                pauses: 0,
                unrestartable: false,
                misnamed: None,
            }),
        });
        inside.install_disk_callbacks();
        let process = Arc::clone(&inside);
        let host = self
            .handle
            .create_node()
            .name(format!("node-{id}"))
            .ip(ip(id))
            .init(move || Arc::clone(&process).run_node_process())
            .build();
        trace::event("machine", &format!("node={id}"));
        lock(&self.machines).insert(id, Arc::new(Machine { id, host, inside }));
    }

    /// Creates an empty disk for a machine. `lost` is the number of disks that the machine has lost
    /// before.
    pub(crate) fn new_disk(&self, id: NodeId, lost: u64) -> FaultyDisk {
        let seed = self.seed.wrapping_mul(31).wrapping_add(id);
        let disk = FaultyDisk::new(seed.wrapping_add(lost << 32));
        disk.configure(|faults| *faults = self.healthy_disk_settings());
        disk.retain_deleted_rows_containing(privacy::PERSONAL_DATA_MARKER_PREFIX.as_bytes());
        disk
    }

    /// Replaces the disk by an empty one. The process must not be running.
    pub(crate) fn wipe_disk(&self, id: NodeId) {
        self.replace_disk(id, self.new_disk(id, self.all_disks_ever_used(id).len() as u64));
        trace::event("wipe", &format!("node={id}"));
    }

    /// Replaces the node's disk by `disk`. The process must not be running.
    pub(crate) fn replace_disk(&self, id: NodeId, disk: FaultyDisk) {
        let machine = self.machine(id);
        self.fail_stop.record_exit(id, self.incarnation(id), disk.last());
        lock(&machine.inside.disks).push(disk);
        machine.inside.install_disk_callbacks();
    }

    /// All disks that a node has had, the current one last.
    pub(crate) fn all_disks_ever_used(&self, id: NodeId) -> Vec<FaultyDisk> {
        lock(&self.machine(id).inside.disks).clone()
    }

    /// Adds a machine that belongs to another cluster. Returns it with a node configuration that
    /// wrongly lists two members of this cluster as initial members.
    pub(crate) fn add_foreign_machine(&self) -> (MachineHandle, Config) {
        let host = self.add_client_machine("stranger");
        let ip = IpAddr::V4(Ipv4Addr::new(10, 0, 1, lock(&self.outsiders).len() as u8));
        let at = |port| SocketAddr::new(ip, port);
        let itself = InitialMember {
            id: FOREIGN_NODE_ID,
            peer: at(PEER_PORT).to_string(),
            client: at(CLIENT_PORT).to_string(),
            admin: at(ADMIN_PORT).to_string(),
        };
        let mut config = node_config(
            FOREIGN_NODE_ID,
            vec![itself, initial_member(1), initial_member(2)],
        );
        config.cluster.id = OTHER_CLUSTER_ID;
        config.listen.client = Some(at(CLIENT_PORT));
        config.listen.admin = Some(at(ADMIN_PORT));
        config.listen.peer = Some(at(PEER_PORT));
        (host, config)
    }

    /// Ends all processes on a machine that is not a node.
    pub(crate) fn switch_off_non_node_machine(&self, outsider: &MachineHandle) {
        self.handle.kill(outsider.id());
    }

    /// Adds a machine for a node that will join later, under the next unused id. Returns the id.
    pub fn add_machine_for_new_node(&self) -> NodeId {
        let id = self.next_unused_node_id();
        self.add_machine(node_config(id, Vec::new()));
        id
    }

    fn next_unused_node_id(&self) -> NodeId {
        self.all_node_ids().last().map_or(1, |last| last + 1)
    }

    /// Adds a machine that is not a node, for example one for clients.
    pub fn add_client_machine(&self, name: &str) -> MachineHandle {
        let mut outsiders = lock(&self.outsiders);
        let host = create_client_machine(&self.handle, name, outsiders.len() as u8 + 1);
        outsiders.push(host.clone());
        host
    }

    /// The simulator's ids of the machines for clients.
    pub(crate) fn client_machines(&self) -> Vec<madsim::task::NodeId> {
        lock(&self.outsiders).iter().map(MachineHandle::id).collect()
    }

    /// The operators' machine. Faults do not affect it.
    pub(crate) fn operators_machine(&self) -> &MachineHandle {
        &self.operators_machine
    }

    /// The network links that faults have cut.
    pub(crate) fn links(&self) -> &Links {
        &self.links
    }

    /// The latency and message loss that apply to all network links.
    pub(crate) fn network_slowdowns(&self) -> &NetworkSlowdowns {
        &self.slowdowns
    }

    /// The faults that wait until a node passes a crash point.
    pub(crate) fn armed_faults(&self) -> &ArmedFaults {
        &self.armed
    }

    /// The checker which verifies that a node stops after its disk has failed.
    pub(crate) fn fail_stop_judge(&self) -> &Arc<FailStopJudge> {
        &self.fail_stop
    }

    /// The checker for nodes whose state differs from that of other replicas.
    pub(crate) fn divergence_judge(&self) -> &DivergenceJudge {
        &self.suspects
    }

    /// Calls `crash_hook` for every crash point that a node passes from now on. There can be only
    /// one such callback.
    pub(crate) fn on_crash_point(&self, crash_hook: impl Fn(&Cluster, NodeId, &str) + Send + Sync + 'static) {
        let _ = self.crash_hook.set(Box::new(crash_hook));
    }

    /// Reports that a node passes a crash point.
    pub(crate) fn notify_crash_point(&self, id: NodeId, point: &str) {
        self.fail_stop.check_crash_point(self, id, point);
        if let Some(crash_hook) = self.crash_hook.get() {
            crash_hook(self, id, point);
        }
    }

    /// The IDs of all nodes, including removed ones. A node that has rejoined under a new ID is
    /// listed under its first ID, which identifies its machine.
    pub fn all_node_ids(&self) -> Vec<NodeId> {
        lock(&self.machines).keys().copied().collect()
    }

    /// The node that is running on a machine now.
    pub fn node(&self, id: NodeId) -> Option<Arc<NodeHandle>> {
        self.machine(id).inside.state().running.clone()
    }

    /// How often the node has been started. This number identifies the node's current process,
    /// which may have lost the in-memory state of earlier processes.
    pub fn incarnation(&self, id: NodeId) -> u64 {
        self.machine(id).inside.state().incarnation
    }

    /// The fatal errors with which the node's processes exited, oldest first. Each comes with the
    /// incarnation (start count) of its process.
    pub fn fatal_errors(&self, id: NodeId) -> Vec<(u64, String)> {
        self.machine(id).inside.state().fatal.clone()
    }

    /// Whether the node's last error said that a restart cannot help.
    pub fn has_permanent_error(&self, id: NodeId) -> bool {
        self.machine(id).inside.state().unrestartable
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
    pub(crate) fn healthy_disk_settings(&self) -> Faults {
        Faults {
            sync_delay: Duration::from_micros(self.healthy.sync_min_us),
            sync_jitter: Duration::from_micros(self.healthy.sync_jitter_us),
            cold_percent: self.healthy.cold_percent,
            read_delay: Duration::from_micros(self.healthy.sync_min_us),
            capacity_bytes: Some(DISK_BYTES),
            ..Faults::default()
        }
    }

    /// The configuration of an operator's client that knows all nodes of this cluster.
    pub fn client_config(&self) -> ClientConfig {
        client_config(&self.all_node_ids())
    }

    /// A client for operators. It knows all nodes except those that are switched off permanently.
    /// The initial members alone would not do, because all of them may have been replaced. The
    /// client batches its account calls.
    pub(crate) fn operators_client(&self) -> Client {
        let ids = self.all_node_ids();
        let there = self.active_node_ids();
        let config = client_config(if there.is_empty() { &ids } else { &there });
        Client::connect(config)
            .expect("the simulated addresses are well formed")
            .gathering()
    }

    /// Waits until the node attempts a write while its storage engine is stalled.
    pub(crate) async fn wait_for_stalled_write(&self, id: NodeId) {
        self.machine(id).inside.write_blocked.notified().await;
    }

    /// Makes the node use a wrong cluster ID or node ID, as `what` selects, from its next start on.
    /// `None` restores the correct IDs.
    pub(crate) fn set_wrong_identity(&self, id: NodeId, what: Option<IdentityPart>) {
        self.machine(id).inside.state().misnamed = what;
    }

    /// Changes the configuration that the node uses from its next start on.
    pub fn reconfigure(&self, id: NodeId, change: impl FnOnce(&mut Config)) {
        change(&mut self.machine(id).inside.state().config);
    }

    /// Makes the node listen at another peer address from its next start on. Returns all its
    /// addresses.
    pub(crate) fn change_peer_address(&self, id: NodeId) -> v1::MemberAddresses {
        let mut addresses = member_addresses(id);
        self.reconfigure(id, |config| {
            let usual = address(id, PEER_PORT);
            let peer = match config.listen.peer == Some(usual) {
                true => address(id, CHANGED_PEER_PORT),
                false => usual,
            };
            config.listen.peer = Some(peer);
            addresses.peer = peer.to_string();
        });
        addresses
    }

    /// The node on the machine with this simulator id.
    pub fn node_on_machine(&self, host: madsim::task::NodeId) -> Option<NodeId> {
        let machines = lock(&self.machines);
        machines
            .values()
            .find(|machine| machine.host.id() == host)
            .map(|machine| machine.id)
    }

    /// The simulator's id of a node's machine.
    pub fn machine_id(&self, id: NodeId) -> madsim::task::NodeId {
        self.machine(id).host.id()
    }

    fn machine(&self, id: NodeId) -> Arc<Machine> {
        let machines = lock(&self.machines);
        Arc::clone(
            machines
                .get(&machine_id_of_member(id))
                .expect("only ids of machines that were added are used"),
        )
    }
}

/// Creates a machine that runs no node.
fn create_client_machine(handle: &Handle, name: &str, number: u8) -> MachineHandle {
    handle
        .create_node()
        .name(name)
        .ip(IpAddr::V4(Ipv4Addr::new(10, 0, 1, number)))
        .build()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}
