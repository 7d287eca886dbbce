//! What clients do with LifecycleService.

use serde::{Deserialize, Serialize};

/// The code of the restriction that clients add and remove with LifecycleService.
pub const SUPPORT_RESTRICTION_CODE: &str = "support";

/// A call of LifecycleService: a change of a restriction or a legal hold, or a purge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LifecycleChange {
    /// AddRestriction, always with the same code. The restriction ends by itself.
    Restrict,
    /// RemoveRestriction.
    Unrestrict,
    /// PlaceLegalHold, always for the same case.
    Hold,
    /// LiftLegalHold.
    Lift,
    /// PurgeAccount.
    Purge,
}
