//! Makes a new cluster from a backup and the archived log, or from a surviving node. A running node
//! needs none of this.
//!
//! A restore must not bring back a person who was erased or banned after the restored point in
//! time. So it also re-applies two kinds of later changes: erasures, from the ledger, and
//! restrictions, revocations and removed identifiers, from the archived log. The operator can
//! *spare* a change, which excludes it from that.
//!
//! Each module imports only from modules above it in this table.
//!
//! | module | job |
//! |---|---|
//! | `support` | the shard, and local errors |
//! | `load` | [`restore()`]: loads a backup, and replays the archived log to a point in time |
//! | `newest_state` | refuses a state that is wanted as the newest, if a later one exists |
//! | `archive_directory` | [`archive_log_of_stopped_node`], for entries that only it has |
//! | `erasures` | re-applies the later entries of the ledgers |
//! | `log_reader` | turns archived log entries into the rows that they wrote |
//! | `account_history` | records what those rows did to each account |
//! | `sparing` | decides which later changes the operator has spared |
//! | `comparison` | compares each restored account with its last version |
//! | `report`, `options` | the output and the input of a restore |
//! | `sessions`, `root_key` | ends sessions and codes; opens or replaces the data keys |
//! | `metadata`, `preflight` | [`Preflight`]: the checks before the copy |
//! | `later_changes` | reads the logs of all later generations, and re-applies their changes |
//! | `plan` | writes the plan, and checks an edited one |
//! | `restoring` | [`Restore`]: all steps in their order. Start reading here |
#![forbid(unsafe_code)]

mod account_history;
mod archive_directory;
mod comparison;
mod erasures;
mod later_changes;
mod load;
mod log_reader;
mod metadata;
mod newest_state;
mod options;
mod plan;
mod preflight;
mod report;
mod restoring;
mod root_key;
mod sessions;
mod sparing;
mod support;

pub use account_history::{Author, ScratchStore};
pub use archive_directory::archive_log_of_stopped_node;
pub use comparison::{CREDENTIALS_OUTDATED_RESTRICTION, Change, Finding, Outcome, Part};
pub use erasures::{ErasureToReapply, ReappliedErasures, losses};
pub use load::{RestoreStep, restore};
pub use newest_state::require_newest_state;
pub use options::{Origin, Purpose, RestoreHost, RestoreOptions, RootKeyChoice};
pub use preflight::Preflight;
pub use report::{Changes, EndedSessions, ErasureReport, LogArchiveCompleteness, Report};
pub use restoring::Restore;
pub use root_key::open_keys;
pub use sparing::ExemptedChanges;
