//! Makes reads linearizable, without leases and without writing to the log.
//!
//! A reader waits in `barrier` until this node has applied what the leader had committed. The
//! leader confirms in `leader_rounds` that it still leads. One round serves all waiting readers.

pub(crate) mod barrier;
pub(crate) mod leader_rounds;
mod pace;
