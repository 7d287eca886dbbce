//! The network between the simulated machines: which links work, how long a message takes, and
//! whether it arrives. A simulation runs on one thread, and each thread has one network.
//!
//! The network behaves like TCP. While both ends of a connection are open, no data is lost for
//! good: data that meets a cut link is sent again, at growing intervals.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use madsim::rand::Rng;
use madsim::task::NodeId as Place;
use tokio::sync::mpsc;

use crate::Code;
use crate::codegen::http::uri::PathAndQuery;
use crate::connection::{Connection, ConnectionEndGuard};
use crate::pipe::Call;

/// A connection as the server receives it, with the calls that the client opens on it.
pub(crate) type AcceptedConnection = (ConnectionEndGuard, mpsc::UnboundedReceiver<Call>);

/// A sent message, as reported to the network's [listener](set_message_listener). The message may
/// never arrive.
#[derive(Debug, Clone)]
pub struct SentMessage {
    /// The machine that sends the message.
    pub from: Place,
    /// The machine that the message is sent to.
    pub to: Place,
    /// The method called.
    pub path: PathAndQuery,
    /// The kind of message.
    pub said: MessageKind,
}

/// The kinds of messages in a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MessageKind {
    /// A request, or the start of a stream of requests.
    Asks,
    /// Another request of a stream.
    AsksMore,
    /// A response, or one of a stream of responses.
    Answers,
    /// An error, which may also end a stream.
    Refuses(Code),
}

/// A callback that receives a copy of each message sent.
type MessageListener = Box<dyn FnMut(SentMessage)>;

/// Extra faults of one link, in addition to [`LinkConditions`].
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LinkFaults {
    /// Additional latency of each message.
    pub latency: Duration,
    /// Additional fraction of messages that are lost and sent again.
    pub loss: f64,
}

/// The properties of all links that are not cut.
#[derive(Debug, Clone, PartialEq)]
pub struct LinkConditions {
    /// Lowest latency of a message.
    pub latency_min: Duration,
    /// Highest latency of a message.
    pub latency_max: Duration,
    /// The fraction of messages that are lost and sent again later.
    pub loss: f64,
    /// The fraction of connection attempts through a cut link that get no response. The others are
    /// refused.
    pub silent: f64,
    /// The fraction of unary requests that arrive twice.
    pub duplicates: f64,
}

impl Default for LinkConditions {
    fn default() -> Self {
        LinkConditions {
            latency_min: Duration::from_millis(1),
            latency_max: Duration::from_millis(10),
            loss: 0.0,
            silent: 1.0,
            duplicates: 0.0,
        }
    }
}

/// Time until a lost message is sent again. It doubles with each attempt.
pub(crate) const RETRANSMIT_DELAY: Duration = Duration::from_millis(200);
/// Longest time between two attempts to send a message.
const RETRANSMIT_DELAY_MAX: Duration = Duration::from_secs(2);
/// Longest delay between a request and its duplicate.
const DUPLICATE_DELAY_MAX: Duration = Duration::from_secs(3);
/// Path prefix of the services for clients.
const PUBLIC_API_PATH_PREFIX: &str = "/holdfast.v1.";
/// Latency of a message within one machine.
const LOOPBACK_LATENCY: Duration = Duration::from_micros(20);

#[derive(Default)]
struct Network {
    conditions: LinkConditions,
    places: BTreeMap<IpAddr, Place>,
    ports: BTreeMap<SocketAddr, mpsc::UnboundedSender<AcceptedConnection>>,
    /// Directed links that are cut.
    cut: BTreeSet<(Place, Place)>,
    /// Directed links with extra faults.
    faults: BTreeMap<(Place, Place), LinkFaults>,
    /// For each machine in a remote region: that region, and its latency to the main region.
    far: BTreeMap<Place, (usize, Duration)>,
    /// Machines without power.
    powered_off: BTreeSet<Place>,
    /// Machines whose processes are paused while the kernel keeps running.
    frozen: BTreeSet<Place>,
    connections: Vec<Weak<Connection>>,
    messages: u64,
}

thread_local! {
    static NETWORK: RefCell<Network> = RefCell::new(Network::default());
    static MESSAGE_LISTENER: RefCell<Option<MessageListener>> = const { RefCell::new(None) };
}

fn with_network<T>(act: impl FnOnce(&mut Network) -> T) -> T {
    NETWORK.with_borrow_mut(act)
}

/// Changes the properties of all links.
pub fn change_link_conditions(change: impl FnOnce(&mut LinkConditions)) {
    with_network(|network| change(&mut network.conditions));
}

/// Cuts the link from one machine to another.
pub fn cut(from: Place, to: Place) {
    with_network(|network| network.cut.insert((from, to)));
}

/// Restores a cut link.
pub fn restore_link(from: Place, to: Place) {
    with_network(|network| network.cut.remove(&(from, to)));
}

/// Adds faults to the link from one machine to another. `None` removes them.
pub fn set_link_faults(from: Place, to: Place, how: Option<LinkFaults>) {
    with_network(|network| match how {
        Some(how) => network.faults.insert((from, to), how),
        None => network.faults.remove(&(from, to)),
    });
}

/// Puts a machine in a remote region. A message between two regions takes longer by the greater of
/// their latencies.
pub fn set_region(place: Place, region: usize, latency: Duration) {
    with_network(|network| network.far.insert(place, (region, latency)));
}

/// Calls `listener` for each message from now on. The listener must not send messages itself.
pub fn set_message_listener(listener: impl FnMut(SentMessage) + 'static) {
    MESSAGE_LISTENER.set(Some(Box::new(listener)));
}

/// Reports a message to the listener.
pub(crate) fn notify_message_listener(from: Place, to: Place, path: &PathAndQuery, said: MessageKind) {
    MESSAGE_LISTENER.with_borrow_mut(|listener| {
        if let Some(listener) = listener {
            listener(SentMessage {
                from,
                to,
                path: path.clone(),
                said,
            });
        }
    });
}

/// Cuts a machine's power. Data on its connections that is waiting at a cut link is lost, because
/// it is not retransmitted.
pub fn power_off(place: Place) {
    let connections = with_network(|network| {
        network.powered_off.insert(place);
        network.connections_of(place)
    });
    for connection in connections {
        connection.mark_severed();
    }
}

/// Restores a machine's power. It has forgotten all its connections.
pub fn power_on(place: Place) {
    with_network(|network| network.powered_off.remove(&place));
}

/// Pauses a machine's processes. Its kernel keeps running.
pub fn freeze(place: Place) {
    with_network(|network| network.frozen.insert(place));
}

/// Resumes a machine's processes.
pub fn thaw(place: Place) {
    with_network(|network| network.frozen.remove(&place));
}

/// Resets all connections of a machine, at both ends.
pub fn reset(place: Place) {
    let connections = with_network(|network| network.connections_of(place));
    for connection in connections {
        connection.reset();
    }
}

/// Number of messages sent so far.
pub fn sent_message_count() -> u64 {
    with_network(|network| network.messages)
}

impl Network {
    fn is_link_open(&self, from: Place, to: Place) -> bool {
        !self.cut.contains(&(from, to))
            && !self.powered_off.contains(&from)
            && !self.powered_off.contains(&to)
    }

    /// Latency of a message sent now, or `None` if it does not get through.
    fn sample_latency(&mut self, from: Place, to: Place) -> Option<Duration> {
        if !self.is_link_open(from, to) {
            return None;
        }
        self.messages += 1;
        if from == to {
            return Some(LOOPBACK_LATENCY);
        }
        let mut random = madsim::rand::thread_rng();
        let mut takes = random.gen_range(self.conditions.latency_min..=self.conditions.latency_max);
        let (here, there) = (self.far.get(&from), self.far.get(&to));
        if here != there {
            let latencies = here.into_iter().chain(there).map(|(_, latency)| *latency);
            takes += latencies.max().unwrap_or_default();
        }
        let mut loss = self.conditions.loss;
        if let Some(faults) = self.faults.get(&(from, to)) {
            takes += faults.latency;
            loss += faults.loss;
        }
        let mut again = RETRANSMIT_DELAY;
        while random.gen_bool(loss.clamp(0.0, 0.9)) {
            takes += again;
            again = (again * 2).min(RETRANSMIT_DELAY_MAX);
        }
        Some(takes)
    }

    fn connections_of(&mut self, place: Place) -> Vec<Arc<Connection>> {
        self.connections
            .retain(|connection| connection.strong_count() > 0);
        let all = self.connections.iter().filter_map(Weak::upgrade);
        all.filter(|connection| connection.involves(place)).collect()
    }
}

/// Latency of a message sent now, or `None` if it does not get through.
pub(crate) fn sample_latency(from: Place, to: Place) -> Option<Duration> {
    with_network(|network| network.sample_latency(from, to))
}

/// Waits until a message has arrived, including the delays of any retransmissions.
pub(crate) async fn await_delivery(from: Place, to: Place) {
    let mut again = RETRANSMIT_DELAY;
    loop {
        if let Some(takes) = sample_latency(from, to) {
            tokio::time::sleep(takes).await;
            return;
        }
        tokio::time::sleep(again).await;
        again = (again * 2).min(RETRANSMIT_DELAY_MAX);
    }
}

/// Whether data gets from one machine to another now.
pub(crate) fn is_link_open(from: Place, to: Place) -> bool {
    with_network(|network| network.is_link_open(from, to))
}

/// Whether the process at `to` would answer a ping from `from`.
pub(crate) fn answers_ping(from: Place, to: Place) -> bool {
    with_network(|network| {
        network.is_link_open(from, to) && network.is_link_open(to, from) && !network.frozen.contains(&to)
    })
}

/// Whether a connection attempt over a cut link is refused at once. Otherwise such an attempt times
/// out.
pub(crate) fn refuses_connection(from: Place, to: Place) -> bool {
    let (open, silent) = with_network(|network| (network.is_link_open(from, to), network.conditions.silent));
    !open && !madsim::rand::thread_rng().gen_bool(silent.clamp(0.0, 1.0))
}

/// How much later a duplicate of this request arrives, or `None` if there is no duplicate. TCP
/// never duplicates data, but clients may send any request again. So only calls of the services for
/// clients are duplicated.
pub(crate) fn duplicate_delay(path: &PathAndQuery) -> Option<Duration> {
    if !path.path().starts_with(PUBLIC_API_PATH_PREFIX) {
        return None;
    }
    let share = with_network(|network| network.conditions.duplicates).clamp(0.0, 1.0);
    let mut random = madsim::rand::thread_rng();
    (share > 0.0 && random.gen_bool(share)).then(|| random.gen_range(Duration::ZERO..DUPLICATE_DELAY_MAX))
}

/// The machine with this IP address.
pub(crate) fn machine_at(address: IpAddr) -> Option<Place> {
    with_network(|network| network.places.get(&address).copied())
}

/// Listens on a simulated port, replacing any previous listener on it.
pub(crate) fn listen(address: SocketAddr, here: Place) -> mpsc::UnboundedReceiver<AcceptedConnection> {
    let (accept, accepted) = mpsc::unbounded_channel();
    with_network(|network| {
        network.places.insert(address.ip(), here);
        network.ports.insert(address, accept);
    });
    accepted
}

/// Hands a connection to the process that listens on the port. Returns `false` if there is none.
pub(crate) fn offer_connection(
    address: SocketAddr,
    kept: ConnectionEndGuard,
    calls: mpsc::UnboundedReceiver<Call>,
) -> bool {
    let connection = Arc::downgrade(kept.connection());
    with_network(|network| {
        let Some(port) = network.ports.get(&address) else {
            return false;
        };
        if port.send((kept, calls)).is_err() {
            return false;
        }
        network
            .connections
            .retain(|connection| connection.strong_count() > 0);
        network.connections.push(connection);
        true
    })
}
