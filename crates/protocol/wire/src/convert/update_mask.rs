//! Reads the mask of an update.

use prost_types::FieldMask;

use super::check::Check;

/// The maximum number of distinct paths in an update mask. It exceeds the number of updatable
/// fields of any message.
const PATHS_MAX: usize = 64;

/// Returns each different path with the index of its first occurrence.
///
/// A path takes only a few bytes, but for each one the server copies a whole field or reports a
/// violation. So duplicate paths are dropped, and a mask with too many distinct paths yields
/// `None`.
pub(super) fn read_update_paths(check: &mut Check, mask: Option<FieldMask>) -> Option<Vec<(usize, String)>> {
    let mut paths: Vec<(usize, String)> = Vec::new();
    for (at, path) in mask.unwrap_or_default().paths.into_iter().enumerate() {
        if paths.iter().any(|(_, seen)| *seen == path) {
            continue;
        }
        if paths.len() == PATHS_MAX {
            check.wrong(
                "update_mask.paths",
                format!("must have at most {PATHS_MAX} different paths"),
            );
            return None;
        }
        paths.push((at, path));
    }
    Some(paths)
}
