//! What an operator should do about a problem.
//!
//! No advice suggests accepting a difference in the duration of a ban.

use super::{KIND_COLLISION, KIND_DIFFERS, KIND_PURGED, KIND_STRAY_ID, KIND_UNREADABLE, KIND_VANISHED};
use crate::restrictions::{BAN_CODE_PATH, BAN_EXPIRY_PATH, RESTRICTIONS_PATH};
use crate::settings::is_path_allowed_to_differ;

/// The pseudo field path that a comparison reports for a row without an account.
const MISSING_ACCOUNT_PSEUDO_PATH: &str = "account";

const ACCEPT_ADVICE: &str = "or accept the loss with --accept ID";
const REPAIR_COMMAND: &str = "`holdfast move verify --repair`";

/// The advice for a problem of this kind, with these differing paths.
pub(super) fn advice(kind: &str, paths: &[String], is_switched: bool) -> String {
    let fix = match kind {
        KIND_DIFFERS if is_switched => return advice_after_switch(paths),
        KIND_DIFFERS if paths.iter().any(|path| path.starts_with(RESTRICTIONS_PATH)) => {
            return format!("correct the ban in the row; only if the row is right, run {REPAIR_COMMAND}");
        }
        KIND_DIFFERS => {
            &format!("re-apply the account's change to the row, overwrite the account with {REPAIR_COMMAND}")
        }
        KIND_COLLISION => "change one of the two users",
        KIND_PURGED => "delete the row",
        KIND_STRAY_ID => "correct the column in [tables] and verify",
        KIND_VANISHED => "fix the view, raise deletions_per_minute_max",
        KIND_UNREADABLE if is_switched => {
            "fix the row, the view or the mapping and run `holdfast move settle`"
        }
        _ => "fix the row, the view or the mapping",
    };
    format!("{fix}, {ACCEPT_ADVICE}")
}

fn advice_after_switch(paths: &[String]) -> String {
    // The paths of a migrated problem come from its description, so other text may follow one.
    let has = |wanted: &str| paths.iter().any(|path| path.split(';').next() == Some(wanted));
    let to_accept: Vec<&String> = paths.iter().filter(|path| *path != BAN_CODE_PATH).collect();
    if has(MISSING_ACCOUNT_PSEUDO_PATH) {
        "the row has no account; create the account, or delete the row after `SET holdfast_move.putting_back = on`"
            .to_owned()
    } else if has(RESTRICTIONS_PATH) {
        format!(
            "one side lacks a ban of the other; correct the account, put_back or the view, and run {REPAIR_COMMAND}; \
             if the row can hold only one ban, keep only the strictest one in the account"
        )
    } else if has(BAN_EXPIRY_PATH) {
        format!(
            "the row would stay banned after the restriction ends; wait until then; or, if your service honours a \
             column for the end, let put_back write that instead of the flag, map it to restriction_ends.CODE with \
             the row's code, and run {REPAIR_COMMAND}"
        )
    } else if !to_accept.is_empty() && to_accept.iter().all(|path| is_path_allowed_to_differ(path)) {
        format!(
            "fix put_back or the view and run {REPAIR_COMMAND}; if the source cannot store this, accept the loss with \
             --accept ID, or for all users with the setting `accept = {to_accept:?}` and a restart of `run`"
        )
    } else {
        format!("fix put_back or the view and run {REPAIR_COMMAND}, {ACCEPT_ADVICE}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_advice_accepts_a_difference_in_bans() {
        for paths in [
            "restrictions",
            "locale, restrictions.expire_time",
            "restrictions.code, restrictions.expire_time; password_hash: is no hash",
        ] {
            let paths: Vec<String> = paths.split(", ").map(str::to_owned).collect();
            for is_switched in [false, true] {
                let advice = advice(KIND_DIFFERS, &paths, is_switched);
                assert!(!advice.contains("accept"), "{advice}");
            }
        }
    }
}
