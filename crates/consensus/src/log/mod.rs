//! Raft's log on this node.
//!
//! `store` is what openraft sees: it keeps the newest entries in memory, and queues each write.
//! `writer` combines everything in that queue into one batch and one sync. `change_count` counts
//! the changes in the log, by which history is limited.

pub(crate) mod change_count;
pub(crate) mod store;
pub(crate) mod writer;
