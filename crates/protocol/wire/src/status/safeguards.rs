//! The errors of requests that would admit the wrong person, weaken a ban or drop a value.

use super::{Problem, Reason};

pub(super) fn second_factor_required() -> Problem {
    let message = "this account requires two factors. Begin a pending login and send it with the second \
                   factor, or say in `second_factor_waiver` why none is needed";
    Problem::new(Reason::SecondFactorRequired, message)
}

pub(super) fn session_token_reused() -> Problem {
    let message =
        "this token was rotated before, so it may be stolen and its session has ended; log in again";
    Problem::new(Reason::SessionTokenReused, message)
}

pub(super) fn identifier_spelling_differs() -> Problem {
    let why = "is spelled differently from the account's address, and may be another mailbox; send the \
               stored value";
    Problem::new(Reason::IdentifierSpellingDiffers, format!("the address {why}"))
        .violation("identifier.value", why)
}

pub(super) fn restriction_weakened(code: &str) -> Problem {
    let message = format!(
        "this would remove or shorten the restriction `{code}`. Keep it, or say so with \
         `lift_restrictions` or `shorten`"
    );
    Problem::new(Reason::RestrictionWeakened, message).fact("code", code)
}

pub(super) fn merge_conflict(field: &str) -> Problem {
    let message = format!(
        "both accounts have a value in `{field}`, and the merge would drop one. Combine them first, or set \
         `keep_survivor_values`"
    );
    Problem::new(Reason::MergeConflict, message).fact("field", field)
}

pub(super) fn collection_undecided(collections: &[String]) -> Problem {
    let message = format!(
        "the account's items in {} may be tokens of the intruder. Name each of these collections in \
         `empty_collections` or `keep_collections`",
        collections.join(", ")
    );
    Problem::new(Reason::CollectionUndecided, message).fact("collections", collections.join(","))
}

impl Problem {
    /// The error for a pending login that has ended, or that was never issued.
    pub fn pending_login_not_found() -> Self {
        let message = "this pending login has ended or never existed; ask for the first factor again";
        Problem::new(Reason::PendingLoginNotFound, message)
    }
}
