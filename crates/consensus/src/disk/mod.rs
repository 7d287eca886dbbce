//! What consensus stores beside the state, and how it knows that a data directory is the right one.
//!
//! `keys`, `codec` and `entry` define the stored bytes. `identity` and `rollback_guard` detect data
//! directories that were swapped, lost or restored from an older copy. `bootstrap` tells two
//! clusters with the same id apart.

pub(crate) mod bootstrap;
pub(crate) mod codec;
pub(crate) mod entry;
pub(crate) mod identity;
pub(crate) mod keys;
pub(crate) mod rollback_guard;
