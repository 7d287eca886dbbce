//! The sink for failures that must stop the node.
//!
//! After a failed sync, damage, or an entry that does not decode, the node must not acknowledge,
//! vote or retry. The module that notices reports the failure here once and does nothing more. The
//! owner of the process waits here, and ends the process with the message.

use std::any::Any;
use std::future::{Future, poll_fn};
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use futures::FutureExt;
use tokio::sync::watch;

use crate::metric_definitions::RAFT_FATAL_TOTAL;

/// Receives the first fatal failure of a node. Clones share it.
#[derive(Debug, Clone)]
pub struct FatalSink {
    sender: Arc<watch::Sender<Option<String>>>,
}

impl FatalSink {
    /// A sink to which nothing has been reported.
    pub fn new() -> Self {
        FatalSink {
            sender: Arc::new(watch::channel(None).0),
        }
    }

    /// Reports a failure that must stop the node. The first report is kept, because later ones are
    /// consequences of it.
    pub fn report(&self, message: impl Into<String>) {
        let message = message.into();
        let first = self.sender.send_if_modified(|slot| {
            if slot.is_some() {
                return false;
            }
            *slot = Some(message.clone());
            true
        });
        if first {
            tracing::error!(why = message, "fatal: this node must stop");
            metrics::counter!(RAFT_FATAL_TOTAL).increment(1);
        }
    }

    /// Runs a task that the node needs. A panic in it is fatal.
    ///
    /// # Panics
    ///
    /// If the task panics, after reporting it.
    pub async fn guard<F: Future>(self, what: &'static str, task: F) -> F::Output {
        // The state the task leaves behind is not used again, because the node stops.
        match AssertUnwindSafe(task).catch_unwind().await {
            Ok(output) => output,
            Err(panic) => {
                let message = panic_message(&*panic);
                self.report(format!(
                    "{what} panicked ({message}). This is a bug in Holdfast, please report it. Restart the node: all \
                     acknowledged data is on its disk"
                ));
                std::panic::resume_unwind(panic)
            }
        }
    }

    /// Runs `work` unless this node has failed. This is checked each time the work is polled, so a
    /// failed node hands nothing more to Raft, and takes no answer from it.
    pub(crate) async fn unless_failed<F: Future>(&self, work: F) -> Option<F::Output> {
        let mut work = pin!(work);
        poll_fn(|context| {
            if self.has_failed() {
                return Poll::Ready(None);
            }
            work.as_mut().poll(context).map(Some)
        })
        .await
    }

    /// The failure, if there was one.
    pub fn reason(&self) -> Option<String> {
        self.sender.borrow().clone()
    }

    /// Whether a failure has been reported.
    pub fn has_failed(&self) -> bool {
        self.sender.borrow().is_some()
    }

    /// Waits for the failure.
    pub async fn wait(&self) -> String {
        let mut receiver = self.sender.subscribe();
        loop {
            if let Some(reason) = receiver.borrow_and_update().clone() {
                return reason;
            }
            if receiver.changed().await.is_err() {
                // Waiting cannot fail, because `self` holds the channel's sender.
                std::future::pending::<()>().await;
            }
        }
    }
}

impl Default for FatalSink {
    fn default() -> Self {
        Self::new()
    }
}

/// The message of a panic.
fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&'static str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("without a message")
}
