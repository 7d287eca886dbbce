//! Listens to the messages between machines. It passes each one to the judges in `fail_stop` and
//! `suspects`, and keeps the latest ones for reports.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::sync::Arc;

use parking_lot::Mutex;
use tonic::network::{self, MessageKind};

use crate::cluster::Cluster;
use crate::fail_stop::FailStopJudge;
use crate::trace;

/// The number of messages that are kept. Most runs send fewer.
const KEPT_MESSAGES_MAX: usize = 200_000;

static LATEST_MESSAGES: Mutex<VecDeque<(u64, network::SentMessage)>> = Mutex::new(VecDeque::new());

/// Starts recording and checking the messages on the network.
pub(crate) fn start_recording(cluster: &Arc<Cluster>, fail_stop: &Arc<FailStopJudge>) {
    let (cluster, fail_stop) = (Arc::clone(cluster), Arc::clone(fail_stop));
    network::set_message_listener(move |overheard| {
        fail_stop.check_message(&cluster, &overheard);
        cluster.divergence_judge().check_message(&cluster, &overheard);
        let mut latest = LATEST_MESSAGES.lock();
        if latest.len() == KEPT_MESSAGES_MAX {
            latest.pop_front();
        }
        latest.push_back((trace::now(), overheard));
    });
}

/// Removes and returns the messages kept, formatted like lines of the trace. Machines are named by
/// the simulator's numbers.
pub(crate) fn take_lines() -> Vec<String> {
    let Some(mut latest) = LATEST_MESSAGES.try_lock() else {
        return vec!["the messages are lost, because the run panicked while it recorded one".to_owned()];
    };
    let lines = std::mem::take(&mut *latest).into_iter().map(|(at, overheard)| {
        let mut line = format!(
            "{at:>14} message {} -> {} {} ",
            overheard.from,
            overheard.to,
            overheard.path.path()
        );
        // Writing to a string does not fail.
        let _ = match overheard.said {
            MessageKind::Asks => write!(line, "asks"),
            MessageKind::AsksMore => write!(line, "asks more"),
            MessageKind::Answers => write!(line, "answers"),
            MessageKind::Refuses(code) => write!(line, "refuses: {code:?}"),
        };
        line
    });
    lines.collect()
}
