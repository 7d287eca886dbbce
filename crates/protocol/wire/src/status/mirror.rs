//! The errors for realms that mirror another database, and for imported accounts that differ from
//! the stored ones.

use holdfast_types::FieldViolation;

use super::{Problem, Reason};
use crate::v1;

pub(super) fn realm_mirrored_error() -> Problem {
    Problem::new(
        Reason::RealmMirrored,
        "this realm mirrors another database until the switch; make the change there",
    )
}

pub(super) fn mirror_mismatch_error() -> Problem {
    Problem::new(
        Reason::RealmMirrored,
        "a mirrored realm takes only imports with the mode MIRROR and with the caller and generation of its mirror, and \
         no other realm takes those; read the realm to see whether another process has taken over",
    )
}

/// The prefix of a description that lists which subfields of a field differ.
const DIFFERING_PATHS_PREFIX: &str = "differs in ";

/// The field that a path such as `credentials.display_name` is a part of.
fn top_level_field(path: &str) -> &str {
    match path.split_once('.') {
        Some((field, _)) if field != "attributes" => field,
        _ => path,
    }
}

pub(super) fn account_differs_error(paths: &[String]) -> Problem {
    let violation = |paths: &[String]| match top_level_field(&paths[0]) {
        // A path to the whole field sorts before those of its subfields, and covers them.
        field if paths[0] == field => FieldViolation::new(field, "differs"),
        field => FieldViolation::new(field, format!("{DIFFERING_PATHS_PREFIX}{}", paths.join(", "))),
    };
    let by_field = paths.chunk_by(|one, next| top_level_field(one) == top_level_field(next));
    Problem {
        violations: by_field.map(violation).collect(),
        ..Problem::new(Reason::AccountDiffers, "the account differs from the item")
    }
}

/// Lists the paths in which an imported account differs from the stored one, separated by commas.
/// It lists subfields where the result names them, and whole fields otherwise.
pub fn differing_paths(result: &v1::ImportItemResult) -> String {
    let violations = result.violations.iter();
    let paths = violations.map(|one| {
        let subfields = one.description.strip_prefix(DIFFERING_PATHS_PREFIX);
        subfields.unwrap_or(&one.field)
    });
    paths.collect::<Vec<_>>().join(", ")
}
