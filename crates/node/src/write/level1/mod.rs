//! The write path until an upgrade from 0.1.0 is final.

pub(crate) mod import_order;
pub(crate) mod latches;
