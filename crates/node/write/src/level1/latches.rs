//! Latches: while a request is evaluated, no other request is evaluated against the same keys.
//!
//! They are used until an upgrade from 0.1.0 is finalized. After that, the
//! [`sequencer`](crate::sequencer) evaluates all requests serially.
//!
//! Without latches, two such requests would often be evaluated on the same rows. Only the first
//! could take effect, and the second would have to be evaluated again. So latches save work, but
//! correctness does not depend on them. They exist only in the leader's memory, and are gone after
//! a crash.
//!
//! Each key has a FIFO queue. A request takes its keys in ascending order, so requests cannot
//! deadlock. It releases them when its proposal is applied or its term is over. It does not release
//! them when its caller gives up, because the proposal may still be in progress.
//!
//! A key is identified by its hash. Two keys with the same hash share a queue, which is harmless.

use std::collections::{HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use holdfast_markers::reached;
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The latches of one node.
#[derive(Debug)]
pub(crate) struct Latches {
    queues: Arc<WaitQueues>,
}

/// A key's hash.
type KeyHash = u64;

/// The wait queue of each latched key. A key is held while it has an entry, even an empty one.
#[derive(Debug)]
struct WaitQueues(Mutex<HashMap<KeyHash, VecDeque<oneshot::Sender<HeldKey>>>>);

/// One held key. Dropping it passes the key to the next request in the queue, even if the holder
/// had stopped waiting before it got the key.
#[derive(Debug)]
struct HeldKey {
    queues: Arc<WaitQueues>,
    key: KeyHash,
}

/// All keys of one request, held until dropped.
#[derive(Debug)]
pub(crate) struct LatchGuard {
    _held: Vec<HeldKey>,
}

impl Latches {
    pub(crate) fn new() -> Self {
        Latches {
            queues: Arc::new(WaitQueues(Mutex::default())),
        }
    }

    /// Waits for all the keys. Dropping the future gives up its places in the queues.
    pub(crate) async fn acquire(&self, keys: impl IntoIterator<Item = impl Hash>) -> LatchGuard {
        let mut keys: Vec<KeyHash> = keys.into_iter().map(hash_key).collect();
        keys.sort_unstable();
        keys.dedup();
        let mut held = Vec::with_capacity(keys.len());
        for key in keys {
            let waiting = {
                let mut queues = self.queues.0.lock();
                match queues.get_mut(&key) {
                    Some(queue) => {
                        reached!("latch.waited");
                        let (sender, receiver) = oneshot::channel();
                        queue.push_back(sender);
                        Some(receiver)
                    }
                    None => {
                        queues.insert(key, VecDeque::new());
                        None
                    }
                }
            };
            held.push(match waiting {
                None => HeldKey {
                    queues: self.queues.clone(),
                    key,
                },
                Some(receiver) => receiver
                    .await
                    .expect("a queue is removed only when it is empty, so each sender is used"),
            });
        }
        LatchGuard { _held: held }
    }

    /// How many requests wait for a key.
    pub(crate) fn waiting_count(&self) -> usize {
        self.queues.0.lock().values().map(VecDeque::len).sum()
    }

    /// How many keys are held.
    #[cfg(test)]
    fn held_count(&self) -> usize {
        self.queues.0.lock().len()
    }
}

/// The hash of a key. It is the same in every process, so that simulated runs repeat exactly.
pub(crate) fn hash_key(key: impl Hash) -> KeyHash {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish()
}

impl Drop for HeldKey {
    fn drop(&mut self) {
        let next = {
            let mut queues = self.queues.0.lock();
            // Skip requests that gave up. Otherwise each would get the key only to pass it on.
            let next = queues.get_mut(&self.key).and_then(|queue| {
                while queue.front().is_some_and(oneshot::Sender::is_closed) {
                    queue.pop_front();
                }
                queue.pop_front()
            });
            if next.is_none() {
                queues.remove(&self.key);
            }
            next
        };
        if let Some(next) = next {
            // If the waiting request has just given up, the send fails. The key is then released
            // again here, outside the lock.
            drop(next.send(HeldKey {
                queues: self.queues.clone(),
                key: self.key,
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn a_latch_has_one_holder_at_a_time_in_order_of_arrival() {
        let latches = Arc::new(Latches::new());
        let first = latches.acquire(["a", "b"]).await;
        let order = Arc::new(Mutex::new(Vec::new()));
        let mut tasks = Vec::new();
        for name in 0..4 {
            let (latches, order) = (latches.clone(), order.clone());
            tasks.push(tokio::spawn(async move {
                let _guard = latches.acquire(["b"]).await;
                order.lock().push(name);
            }));
            tokio::task::yield_now().await;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert!(order.lock().is_empty());
        drop(first);
        for task in tasks {
            task.await.unwrap();
        }
        assert_eq!(*order.lock(), [0, 1, 2, 3]);
        assert_eq!(latches.held_count(), 0);
    }

    #[tokio::test]
    async fn a_request_that_gives_up_does_not_block_later_ones() {
        let latches = Latches::new();
        let first = latches.acquire([1]).await;
        let mut gone = Box::pin(latches.acquire([1]));
        assert!(gone.as_mut().now_or_never().is_none());
        let mut last = Box::pin(latches.acquire([1]));
        assert!(last.as_mut().now_or_never().is_none());
        // The second request gives up after the key has been passed to it.
        drop(first);
        drop(gone);
        timeout(Duration::from_secs(1), last).await.unwrap();
        assert_eq!(latches.held_count(), 0);
    }

    #[tokio::test]
    async fn overlapping_sets_of_keys_do_not_deadlock() {
        let latches = Arc::new(Latches::new());
        let tasks: Vec<_> = (0..64_u32)
            .map(|n| {
                let latches = latches.clone();
                tokio::spawn(async move {
                    for round in 0..20 {
                        let keys = [(n + round) % 5, (n * 7 + round) % 5, (n * 3) % 5];
                        let _guard = latches.acquire(keys).await;
                        tokio::task::yield_now().await;
                    }
                })
            })
            .collect();
        for task in tasks {
            timeout(Duration::from_secs(10), task).await.unwrap().unwrap();
        }
        assert_eq!(latches.held_count(), 0);
    }
}
