//! Imports, exports and streams of changes.

pub(crate) mod bulk_reads;
pub(crate) mod export;
pub(crate) mod import;
pub(crate) mod outbox;
pub(crate) mod pace;
pub(crate) mod state_export;
pub(crate) mod watch;
pub(crate) mod watchers;
