//! What all calls have in common.

pub(crate) mod access;
pub(crate) mod audit;
pub(crate) mod call;
pub(crate) mod leader_reads;
pub(crate) mod load;
pub(crate) mod router;
pub(crate) mod slow_requests;
pub(crate) mod telemetry;
