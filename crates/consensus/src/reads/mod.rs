//! Makes reads linearizable, without leases and without writing to the log.
//!
//! A reader waits in `barrier` until this node has applied what the leader had committed. The
//! leader confirms that it still leads: in `own_rounds` for its own readers, and in `leader_rounds`
//! for those of other members. One round serves all waiting readers.

pub(crate) mod barrier;
pub(crate) mod leader_rounds;
pub(crate) mod leader_state;
mod own_rounds;
mod pace;
