//! The failures of mirrored realms and of comparisons.

use holdfast_types::FieldViolation;

use super::{Problem, Reason};

pub(super) fn mirrored() -> Problem {
    Problem::new(
        Reason::RealmMirrored,
        "this realm mirrors another database until the switch; make the change there",
    )
}

pub(super) fn not_the_mirror() -> Problem {
    Problem::new(
        Reason::RealmMirrored,
        "a mirrored realm takes only imports with the mode MIRROR and with the caller and generation of its mirror, and \
         no other realm takes those; read the realm to see whether another process has taken over",
    )
}

pub(super) fn differs(fields: &[String]) -> Problem {
    Problem {
        violations: fields
            .iter()
            .map(|field| FieldViolation::new(field, "differs"))
            .collect(),
        ..Problem::new(Reason::AccountDiffers, "the account differs from the item")
    }
}
