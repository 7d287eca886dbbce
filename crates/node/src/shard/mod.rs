//! Reads of the shard.

pub(crate) mod reads;
pub(crate) mod realm_cache;
pub(crate) mod realms;
