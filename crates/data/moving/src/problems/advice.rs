//! What an operator should do about a problem.
//!
//! No advice names a way to accept a difference in how long a user is banned.

use super::{COLLISION, DIFFERS, PURGED, STRAY, UNREADABLE, VANISHED};
use crate::restrictions::{CODE, EXPIRE_TIME, FIELD};
use crate::settings::is_acceptable;

/// The path of a row that has no account.
const NO_ACCOUNT: &str = "account";

const OR_ACCEPT: &str = "or accept the loss with --accept ID";
const REPAIR: &str = "`holdfast move verify --repair`";

/// The advice for a problem of this kind, with these differing paths.
pub(super) fn advice(kind: &str, paths: &[String], is_switched: bool) -> String {
    let fix = match kind {
        DIFFERS if is_switched => return after_switch(paths),
        DIFFERS if paths.iter().any(|path| path.starts_with(FIELD)) => {
            return format!("correct the ban in the row; only if the row is right, run {REPAIR}");
        }
        DIFFERS => &format!("re-apply the account's change to the row, overwrite the account with {REPAIR}"),
        COLLISION => "change one of the two users",
        PURGED => "delete the row",
        STRAY => "correct the column in [tables] and verify",
        VANISHED => "fix the view, raise deletions_per_minute_max",
        UNREADABLE if is_switched => "fix the row, the view or the mapping and run `holdfast move settle`",
        _ => "fix the row, the view or the mapping",
    };
    format!("{fix}, {OR_ACCEPT}")
}

fn after_switch(paths: &[String]) -> String {
    // With an earlier setup, a path is cut from the description, and other text may follow it.
    let has = |wanted: &str| paths.iter().any(|path| path.split(';').next() == Some(wanted));
    let to_accept: Vec<&String> = paths.iter().filter(|path| *path != CODE).collect();
    if has(NO_ACCOUNT) {
        "the row has no account; create the account, or delete the row after `SET holdfast_move.putting_back = on`"
            .to_owned()
    } else if has(FIELD) {
        format!(
            "one side lacks a ban of the other; correct the account, put_back or the view, and run {REPAIR}"
        )
    } else if has(EXPIRE_TIME) {
        format!(
            "the row would stay banned after the restriction ends; wait until then; or, if your service honours a \
             column for the end, let put_back write that instead of the flag, map it to restriction_ends.CODE with \
             the row's code, and run {REPAIR}"
        )
    } else if !to_accept.is_empty() && to_accept.iter().all(|path| is_acceptable(path)) {
        format!(
            "fix put_back or the view and run {REPAIR}; if the source cannot store this, accept the loss with \
             --accept ID, or for all users with the setting `accept = {to_accept:?}` and a restart of `run`"
        )
    } else {
        format!("fix put_back or the view and run {REPAIR}, {OR_ACCEPT}")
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
                let advice = advice(DIFFERS, &paths, is_switched);
                assert!(!advice.contains("accept"), "{advice}");
            }
        }
    }
}
