//! The errors of LifecycleService: refused requests about restrictions, legal holds and merges.

use holdfast_types::{MergeObstacle, Refusal};

use super::{Problem, Reason};

/// The error for a refused request about a restriction or a legal hold.
pub(super) fn refusal_problem(refusal: &Refusal) -> Problem {
    let (reason, message) = match refusal {
        Refusal::RestrictionNotFound => (
            Reason::RestrictionNotFound,
            "the account does not have this restriction; it may have ended by itself",
        ),
        Refusal::LegalHoldNotFound => (
            Reason::LegalHoldNotFound,
            "the account does not have a legal hold for this case",
        ),
        _ => (
            Reason::LegalHold,
            "a legal hold forbids deleting this account's data; lift all its holds first",
        ),
    };
    Problem::new(reason, message)
}

/// The error for a refused merge, or a refused undo of a merge.
pub(super) fn merge_forbidden_error(obstacle: MergeObstacle) -> Problem {
    let (name, message) = match obstacle {
        MergeObstacle::NotFound => ("NOT_FOUND", "the account to merge does not exist"),
        MergeObstacle::Deleted => (
            "DELETED",
            "the account to merge was deleted; if its deletion is pending, undo that first",
        ),
        MergeObstacle::Merged => ("MERGED", "the account to merge was merged before"),
        MergeObstacle::LegalHold => (
            "LEGAL_HOLD",
            "a legal hold forbids merging this account away; merge the other account into it",
        ),
        MergeObstacle::HasMerges => (
            "HAS_MERGES",
            "accounts were merged into the account to merge, and that can still be undone; merge the \
             other one into it",
        ),
        MergeObstacle::NotMerged => ("NOT_MERGED", "this account is not merged into another one"),
        MergeObstacle::Final => (
            "FINAL",
            "this merge can no longer be undone: the time for it is over, or the survivor was purged",
        ),
    };
    Problem::new(Reason::MergeForbidden, message).fact("obstacle", name)
}
