//! What a node tells operators.

pub(crate) mod gauges;
pub(crate) mod health;
pub(crate) mod log_level;
pub(crate) mod overview;
pub(crate) mod status;
pub(crate) mod stragglers;
