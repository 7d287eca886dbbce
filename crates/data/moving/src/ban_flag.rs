//! Compares bans whose codes differ between the source row and the account.
//!
//! Suppose that an account has the ban `fraud`, and its row `inactive`. If that is the source's
//! flag for all bans, nothing is lost. If it means "address not confirmed", the user can lift it,
//! and `fraud` is lost. The data cannot tell, but a dry run of `put_back` can. The *flags* of a ban
//! are the codes that the row has with that ban alone, but not without any ban.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_client::v1;
use holdfast_formats::providers::ConvertedSourceRow;

use crate::put_back::{self, PutBackArguments, PutBackStatement};
use crate::restrictions::{
    BAN_CODE_PATH, BAN_EXPIRY_PATH, RESTRICTIONS_PATH, active_bans, ban_codes, expiry_ms, is_lockout,
    restrictions_of_row,
};
use crate::session::Session;
use crate::{RetryableResult, message_with_hint};

/// For each ban code of an account, the codes that this ban sets in the source row (its *flags*).
type RowCodesByBanCode = BTreeMap<String, BTreeSet<String>>;

impl Session<'_> {
    /// The field paths in which the bans of an account and of its source row differ. Changes
    /// nothing. The fence, which blocks the application's writes to the source, must be enabled.
    pub(crate) async fn compare_bans(
        &self,
        account: &v1::Account,
        row: &ConvertedSourceRow,
        now_ms: i64,
    ) -> RetryableResult<&'static [&'static str]> {
        let bans = active_bans(&account.restrictions, now_ms);
        let mut changes = vec![synthetic_change_with_only_ban(account, row, None)];
        changes.extend(bans.map(|ban| synthetic_change_with_only_ban(account, row, Some(ban))));
        let mut put_back = PutBackStatement::prepare(self.db, &self.migration.settings).await?;
        let calls = Box::pin(put_back.build_arguments(self, changes)).await?;
        self.db.batch_execute(put_back::BEGIN_BYPASSING_FENCE).await?;
        let flags = Box::pin(self.find_row_codes_for_bans(&put_back, &calls, account, now_ms)).await;
        self.db.batch_execute("ROLLBACK").await?;
        let stored = row.item.account.as_ref().map_or(&[][..], |row| &row.restrictions);
        Ok(match flags {
            Ok(flags) => differing_paths(&account.restrictions, stored, &flags, now_ms),
            // An error must not stop the replication of other users. This user stays in the table
            // `problems`.
            Err(trouble) => {
                let (name, why) = (&account.name, message_with_hint(&trouble));
                (self.migration.notify)(&format!(
                    "warning: the bans of {name} count as different, because a dry run has failed: {why}"
                ));
                &[RESTRICTIONS_PATH]
            }
        })
    }

    /// Finds the ban codes that `put_back` writes to the row for each ban. `calls` has one call
    /// without bans, and then one for each active ban of the account.
    async fn find_row_codes_for_bans(
        &self,
        put_back: &PutBackStatement,
        calls: &[PutBackArguments],
        account: &v1::Account,
        now_ms: i64,
    ) -> RetryableResult<RowCodesByBanCode> {
        let (id, mut codes) = (self.view.id_in_source_format(&account.account_id), Vec::new());
        for call in calls.chunks(1) {
            put_back.call(self.db, call).await?;
            let users = self.view.read_users(self.db, &[id.clone()].into()).await?;
            codes.push(ban_codes(restrictions_of_row(&users[&id]), now_ms));
        }
        let bans = active_bans(&account.restrictions, now_ms).zip(&codes[1..]);
        Ok(bans
            .map(|(ban, with)| (ban.code.clone(), with - &codes[0]))
            .collect())
    }
}

/// A synthetic change for the dry run, in which the account has only `ban`, or no restriction.
fn synthetic_change_with_only_ban(
    account: &v1::Account,
    row: &ConvertedSourceRow,
    ban: Option<&v1::Restriction>,
) -> v1::AccountChange {
    let account = v1::Account {
        restrictions: ban.into_iter().cloned().collect(),
        ..account.clone()
    };
    v1::AccountChange {
        name: account.name.clone(),
        account: Some(account),
        // Include the secrets, because `put_back` may write all columns, whatever has changed.
        secrets: row.item.secrets.clone(),
        fields: vec![RESTRICTIONS_PATH.to_owned()],
        ..v1::AccountChange::default()
    }
}

/// The field paths in which the account's bans and the source row's bans differ. A ban that the row
/// lacks is no difference if the row has one of its flags for at least as long. A ban that only the
/// row has is no difference if it is a flag, and does not outlast the account's bans that set it.
fn differing_paths(
    account: &[v1::Restriction],
    row: &[v1::Restriction],
    flags: &RowCodesByBanCode,
    now_ms: i64,
) -> &'static [&'static str] {
    let is_in = |all: &[v1::Restriction], ban: &v1::Restriction| {
        (all.iter()).any(|other| other.code == ban.code && expiry_ms(other) == expiry_ms(ban))
    };
    let is_covered = |ban: &v1::Restriction| {
        let own = &flags[&ban.code];
        let mut lasting = active_bans(row, now_ms).filter(|stored| expiry_ms(stored) >= expiry_ms(ban));
        // A status column holds only one code. So the flag of another ban may have overwritten the
        // flag of this ban, and counts as well.
        lasting.any(|stored| own.contains(&stored.code) || !own.is_empty() && !is_in(account, stored))
    };
    let lockout_end = account.iter().find(|one| is_lockout(one)).map(expiry_ms);
    let (mut is_longer, mut is_unexplained) = (false, false);
    for stored in active_bans(row, now_ms).filter(|stored| !is_in(account, stored)) {
        let causes = active_bans(account, now_ms).filter(|ban| flags[&ban.code].contains(&stored.code));
        let end = causes.map(expiry_ms).max();
        if Some(expiry_ms(stored)) > end.max(lockout_end) {
            is_longer = true;
            is_unexplained |= end.is_none();
        }
    }
    if is_unexplained || !active_bans(account, now_ms).all(|ban| is_in(row, ban) || is_covered(ban)) {
        &[RESTRICTIONS_PATH]
    } else if is_longer {
        &[BAN_CODE_PATH, BAN_EXPIRY_PATH]
    } else {
        &[BAN_CODE_PATH]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restrictions::tests::restrictions;

    /// Checks accounts and rows. `flag_of` says which code `put_back` stores for a ban.
    fn check(flag_of: impl Fn(&str) -> Option<&str>, cases: &[(&str, &str, &[&str])]) {
        for (account, row, expected) in cases {
            let all = restrictions(account);
            let flags = all.iter().map(|ban| {
                let flag = flag_of(&ban.code).map(str::to_owned);
                (ban.code.clone(), flag.into_iter().collect())
            });
            let found = differing_paths(&all, &restrictions(row), &flags.collect(), 10_000);
            assert_eq!(found, *expected, "{account} / {row}");
        }
    }

    #[test]
    fn one_flag_stands_for_all_bans() {
        check(
            |code| (code != "unconfirmed").then_some("banned"),
            &[
                ("fraud", "banned", &[BAN_CODE_PATH]),
                ("fraud spam=50", "banned", &[BAN_CODE_PATH]),
                ("banned fraud", "banned", &[BAN_CODE_PATH]),
                ("unconfirmed fraud", "unconfirmed banned", &[BAN_CODE_PATH]),
                ("fraud=50 login_failures=20", "banned=50", &[BAN_CODE_PATH]),
                ("fraud=50", "banned", &[BAN_CODE_PATH, BAN_EXPIRY_PATH]),
                (
                    "unconfirmed spam=50",
                    "unconfirmed banned",
                    &[BAN_CODE_PATH, BAN_EXPIRY_PATH],
                ),
                ("unconfirmed fraud", "unconfirmed", &[RESTRICTIONS_PATH]),
                ("unconfirmed fraud", "unconfirmed banned=50", &[RESTRICTIONS_PATH]),
                (
                    "unconfirmed login_failures=20",
                    "unconfirmed banned",
                    &[RESTRICTIONS_PATH],
                ),
                ("fraud", "unconfirmed", &[RESTRICTIONS_PATH]),
                ("fraud", "unconfirmed banned", &[RESTRICTIONS_PATH]),
                ("fraud", "banned=50", &[RESTRICTIONS_PATH]),
                ("fraud spam=50", "spam=50", &[RESTRICTIONS_PATH]),
                (
                    "fraud login_failures=20",
                    "login_failures=20",
                    &[RESTRICTIONS_PATH],
                ),
                ("login_failures=20", "banned", &[RESTRICTIONS_PATH]),
                ("login_failures", "", &[RESTRICTIONS_PATH]),
                ("expired=5", "banned", &[RESTRICTIONS_PATH]),
            ],
        );
    }

    #[test]
    fn a_status_column_holds_only_one_code() {
        check(
            |code| match code {
                "unconfirmed" => Some(code),
                "dropped" => None,
                _ => Some("banned"),
            },
            &[
                ("unconfirmed fraud", "banned", &[BAN_CODE_PATH]),
                ("unconfirmed spam=50", "banned", &[BAN_CODE_PATH, BAN_EXPIRY_PATH]),
                ("unconfirmed fraud", "unconfirmed", &[RESTRICTIONS_PATH]),
                ("dropped fraud", "banned", &[RESTRICTIONS_PATH]),
            ],
        );
    }
}
