//! The members of the cluster.

pub(crate) mod changes;
pub(crate) mod comparison;
pub(crate) mod joining;
pub(crate) mod leadership;
pub(crate) mod rebuilding;
pub(crate) mod replicas;
pub(crate) mod roster;
pub(crate) mod spares;
