//! Converts between the messages of the public API and the types of the other crates.
//!
//! There is one file for each part of the API. [`mutations`], [`reads`], [`batch`], [`search`],
//! [`credentials`], [`identifiers`], [`lifecycle`], [`changes`], [`import`], [`realms`],
//! [`realm_life`], [`items`], [`transactions`], [`privacy`], [`members`], [`access`] and [`audit`]
//! read requests, [`accounts`] contains what they share and converts accounts for responses,
//! [`read_mask`] leaves out what a read did not ask for, [`page`] and [`cursor`] handle opaque
//! positions, and [`time`] converts times. All of them report violations through [`check::Check`],
//! which collects them, so that a caller learns of all problems at once.

pub mod access;
pub mod accounts;
pub mod audit;
pub mod batch;
pub mod changes;
pub mod check;
pub mod collections;
pub mod credentials;
pub mod cursor;
mod encrypted_position;
pub mod identifiers;
pub mod import;
pub mod items;
pub mod lifecycle;
pub mod members;
pub mod mirror;
pub mod mutations;
mod opaque;
pub mod page;
pub mod privacy;
pub mod read_mask;
pub mod reads;
pub mod realm_life;
pub mod realms;
mod restore;
pub mod search;
pub mod secrets;
pub mod time;
pub mod transactions;
mod update_mask;
