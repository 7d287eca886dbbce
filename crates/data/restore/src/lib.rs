//! Makes a new cluster from the files of [`holdfast_backup`], or from a surviving node. A running
//! node needs none of this.
//!
//! [`restore()`] loads the chunks of a backup into an empty data directory, and compares the result
//! with the manifest. It then applies the archived log up to the wanted
//! [`Moment`](holdfast_consensus::Moment).
//!
//! [`Asked`] and [`Restore`] take all steps around that, so that no erased or banned person comes
//! back. `restoring` has their order, `erasing` repeats the later erasures, and `giving_up` deletes
//! the secrets whose root key is lost. [`archive_rest`] first gives the place what only a stopped
//! node has.
#![forbid(unsafe_code)]

mod erasing;
mod giving_up;
mod newest;
mod rest;
mod restore;
mod restoring;

pub use erasing::{Loss, Repeated, losses};
pub use newest::require_newest;
pub use rest::archive_rest;
pub use restore::{RestoreStep, restore};
pub use restoring::{
    Asked, Author, Change, Changes, Ended, Ending, Erased, Finding, OUTDATED, Order, Origin, Outcome, Part,
    Purpose, Report, Restore, RootKeyChoice, Scratch, Sparing, Surroundings, open_keys,
};
