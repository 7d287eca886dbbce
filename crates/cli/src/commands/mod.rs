//! The commands, one file each.

pub(crate) mod access;
pub(crate) mod account;
pub(crate) mod backup;
pub(crate) mod bench;
pub(crate) mod cert;
pub(crate) mod cluster;
pub(crate) mod collection;
pub(crate) mod consent;
pub(crate) mod consumer;
pub(crate) mod credential;
pub(crate) mod demo;
pub(crate) mod export;
pub(crate) mod identifier;
pub(crate) mod import;
pub(crate) mod item;
pub(crate) mod key;
pub(crate) mod purpose;
pub(crate) mod realm;
pub(crate) mod receipt;
pub(crate) mod recover;
pub(crate) mod retention;
pub(crate) mod serve;
pub(crate) mod test_node;
pub(crate) mod top;
pub(crate) mod watch;
