//! The features that the previous release cannot read or would ignore.
//!
//! During a rolling upgrade, members of two releases share one log. The cluster's *feature level*
//! says what all of them support. It rises from [`LEVEL_MIN`] to [`FEATURE_LEVEL`] when the upgrade
//! is final. Code asks for a [`Feature`], and not for a number.
//!
//! After each release, both levels rise by one, and all features and their gates are deleted.

/// The floor: the lowest feature level at which this build serves. It is that of the previous
/// release.
pub const LEVEL_MIN: u32 = 7;

/// The newest feature level that this build supports.
pub const FEATURE_LEVEL: u32 = LEVEL_MIN + 1;

/// A feature that a cluster may use only once its upgrade to this release is final.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// A login needs an active account, and each factor that the account requires.
    LoginChecks,
    /// A request must name each restriction that it removes or shortens.
    NamedLiftings,
    /// A merge must choose between two values of one key.
    MergeConflicts,
    /// A unique key does not lead to a banned or deleted account.
    HiddenTokens,
    /// The reuse of a rotated token ends its session.
    TokenReuse,
    /// Events for logins and the end of sessions.
    LoginEvents,
    /// The rule `tokens` of collections.
    LoginRules,
    /// Request records with the refusals of this release.
    NewRefusals,
}

impl Feature {
    /// Whether this feature is available at the feature level `level`.
    pub const fn is_available_at(self, level: u32) -> bool {
        level >= FEATURE_LEVEL
    }
}
