//! Shared by the tests of requests.

use std::fmt::Debug;

use holdfast_types::Rejection;

/// The invalid fields of a request, in order. Each must have a description.
#[track_caller]
pub(crate) fn wrong_fields<T: Debug>(result: Result<T, Rejection>) -> Vec<String> {
    match result {
        Err(Rejection::Invalid(violations)) => {
            let described = violations.iter().all(|wrong| !wrong.description.is_empty());
            assert!(described, "{violations:?}");
            violations.into_iter().map(|wrong| wrong.field).collect()
        }
        other => panic!("{other:?}"),
    }
}
