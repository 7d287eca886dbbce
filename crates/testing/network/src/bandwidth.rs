//! How fast the simulated links carry bytes. A link has no limit unless it is given one.
//!
//! A message crosses its link in frames, as in HTTP/2. So concurrent calls share the link, a small
//! message overtakes a large one, and a call that is given up sends no more. Nothing is buffered:
//! a stream takes its next message once the last one has crossed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;

use madsim::task::NodeId as Place;
use tokio::time::{Instant, sleep, sleep_until};

use crate::network;

/// HTTP/2's default size of a frame.
const FRAME_BYTES: usize = 16 << 10;
/// The simulator's shortest sleep. Shorter delays add up until they reach it.
const SLEEP_MIN: Duration = Duration::from_millis(1);

#[derive(Default)]
struct LinkBandwidths {
    usual_kbit_per_s: Option<NonZeroU64>,
    kbit_per_s: BTreeMap<(Place, Place), NonZeroU64>,
    busy_until: BTreeMap<(Place, Place), Instant>,
}

thread_local! {
    static LINK_BANDWIDTHS: RefCell<LinkBandwidths> = RefCell::default();
}

/// Sets the default bandwidth, for links without a limit of their own. `None`: no limit.
pub fn set_default_bandwidth(kbit_per_s: Option<NonZeroU64>) {
    LINK_BANDWIDTHS.with_borrow_mut(|links| links.usual_kbit_per_s = kbit_per_s);
}

/// Sets the bandwidth from one machine to another. `None`: the default bandwidth.
pub fn limit(from: Place, to: Place, kbit_per_s: Option<NonZeroU64>) {
    LINK_BANDWIDTHS.with_borrow_mut(|links| match kbit_per_s {
        Some(limit) => links.kbit_per_s.insert((from, to), limit),
        None => links.kbit_per_s.remove(&(from, to)),
    });
}

impl LinkBandwidths {
    /// Queues a frame, and returns when it will have been sent. `None`: the link has no limit.
    fn queue_frame(&mut self, link: (Place, Place), bytes: usize) -> Option<Instant> {
        let kbit_per_s = self.kbit_per_s.get(&link).copied().or(self.usual_kbit_per_s)?;
        let now = Instant::now();
        let busy_until = self.busy_until.entry(link).or_insert(now);
        *busy_until = now.max(*busy_until) + Duration::from_nanos(bytes as u64 * 8_000_000 / kbit_per_s);
        Some(*busy_until)
    }
}

/// Waits until the link has transmitted `bytes` bytes. The wait does not include the link's
/// latency.
pub(crate) async fn transmit(from: Place, to: Place, bytes: usize) {
    for sent in (0..bytes).step_by(FRAME_BYTES) {
        // While the link is cut, the sender gets no TCP acknowledgements, and cannot send further
        // frames.
        while sent > 0 && !network::is_link_open(from, to) {
            sleep(network::RETRANSMIT_DELAY).await;
        }
        let frame = FRAME_BYTES.min(bytes - sent);
        match LINK_BANDWIDTHS.with_borrow_mut(|links| links.queue_frame((from, to), frame)) {
            None => return,
            Some(at) if at >= Instant::now() + SLEEP_MIN => sleep_until(at).await,
            Some(_) => {}
        }
    }
}
