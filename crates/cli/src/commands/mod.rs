//! The commands, one file each.

pub(crate) mod access;
pub(crate) mod account;
pub(crate) mod backup;
pub(crate) mod bench;
pub(crate) mod cert;
pub(crate) mod cluster;
pub(crate) mod collection;
pub(crate) mod credential;
pub(crate) mod demo;
pub(crate) mod export;
pub(crate) mod identifier;
pub(crate) mod import;
pub(crate) mod item;
pub(crate) mod realm;
pub(crate) mod recover;
pub(crate) mod serve;
pub(crate) mod test_node;
pub(crate) mod top;
pub(crate) mod watch;
