//! The keys that protect stored secrets, and the signatures of receipts.
//!
//! A [`DataKey`] seals rows. Each node keeps the cluster's data keys in a [`Keyring`], and only in
//! memory. The cluster stores them [wrapped](WrappedDataKey) by a root key, which is in a file,
//! comes from a command, or stays inside a transit server such as OpenBao. A copy of a disk or a
//! backup is therefore not enough to read a secret.
//!
//! [`note`] signs texts, and verifies them without a cluster.
//!
//! Root keys are behind the feature `root`. A simulation has only simulated ones. This crate knows
//! no other crate of Holdfast, and none of its messages contains a key.

mod data_key;
mod keyring;
pub mod note;
mod receipt_key;
#[cfg(feature = "root")]
mod root;
#[cfg(feature = "tls")]
pub mod tls;

pub use data_key::{DataKey, WrappedDataKey};
pub use keyring::{Keyring, OpenError};
pub use receipt_key::ReceiptKey;
#[cfg(feature = "root")]
pub use root::*;
