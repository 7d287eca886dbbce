//! Takes the data out of one cluster, and makes a new cluster from it.
//!
//! `state_export` and `applied_log` read the state and the log for a backup. `from_backup` loads
//! such a state into an empty data directory, and `replay` rolls it forward to a point in time.
//! `recovery` starts from the directory of a surviving node instead, and `from_tables` from the
//! rows of a load. All of these end in `new_cluster`.

pub(crate) mod amend;
pub(crate) mod applied_log;
pub(crate) mod bookmark;
pub(crate) mod from_backup;
pub(crate) mod from_tables;
pub(crate) mod new_cluster;
pub(crate) mod recovery;
pub(crate) mod replay;
pub(crate) mod state_export;
