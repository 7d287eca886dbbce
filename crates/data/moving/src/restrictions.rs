//! Compares an account's restrictions with those of a source that may have only one flag for them.
//!
//! A *lockout* is the restriction that Holdfast adds for a while after too many failed logins.
//! Anyone can cause one, so it never counts as a difference, and must not set the source's flag.
//! Every other restriction is a *ban*. For bans, what counts is how long the user cannot log in.
//! [`ban_flag`](crate::ban_flag) compares bans with different codes.

use std::collections::BTreeSet;
use std::time::SystemTime;

use holdfast_accounts::LOCKED_OUT;
use holdfast_client::v1;
use holdfast_formats::json::time_text;
use prost_types::Timestamp;

use crate::RetryableResult;
use crate::importer::{ImportResults, Importer};
use crate::problems::{self, KIND_DIFFERS};
use crate::queue;
use crate::session::Session;
use crate::view::{USERS_PER_PAGE, User, Users};

/// The field's name. As a differing path, it means that only the account or only the row has a ban.
pub(crate) const RESTRICTIONS_PATH: &str = "restrictions";
/// The differing field path that is reported if the source row bans its user for as long as the
/// account does, but with other codes.
pub(crate) const BAN_CODE_PATH: &str = "restrictions.code";
/// The differing field path that is reported if the source row bans its user for longer than the
/// account does.
pub(crate) const BAN_EXPIRY_PATH: &str = "restrictions.expire_time";

/// Expiry times closer than this count as equal, because sources often store whole seconds.
const EXPIRY_TOLERANCE_MS: u64 = 1_000;
/// An expiry more than 100 years away counts as none, because sources often store "forever" as a
/// distant date.
const PERMANENT_BAN_THRESHOLD_MS: i64 = 36_500 * 86_400_000;

/// Whether this is a temporary lockout after failed logins. `LOCKED_OUT` without an expiry time
/// counts as a ban.
pub(crate) fn is_lockout(restriction: &v1::Restriction) -> bool {
    restriction.code == LOCKED_OUT && restriction.expire_time.is_some()
}

/// Keeps `put_back` from turning a temporary lockout into a ban, as it usually does for the state
/// `SUSPENDED`. The lockout stays among the restrictions only if the source can store it with its
/// expiry time (`stores_lockouts`).
pub(crate) fn hide_lockout_from_put_back(account: &mut v1::Account, stores_lockouts: bool) {
    if account.state() == v1::AccountState::Suspended && account.restrictions.iter().all(is_lockout) {
        account.set_state(v1::AccountState::Active);
    }
    (account.restrictions).retain(|one| stores_lockouts || !is_lockout(one));
}

/// Truncates a time to milliseconds, the precision of accounts. PostgreSQL has microseconds.
fn millis(time: Timestamp) -> i64 {
    time.seconds.saturating_mul(1_000) + i64::from(time.nanos / 1_000_000)
}

pub(crate) fn expiry_ms(restriction: &v1::Restriction) -> i64 {
    restriction.expire_time.map_or(i64::MAX, millis)
}

/// The bans that have not ended.
pub(crate) fn active_bans(all: &[v1::Restriction], now_ms: i64) -> impl Iterator<Item = &v1::Restriction> {
    all.iter()
        .filter(move |one| !is_lockout(one) && expiry_ms(one) > now_ms)
}

pub(crate) fn ban_codes(all: &[v1::Restriction], now_ms: i64) -> BTreeSet<String> {
    active_bans(all, now_ms).map(|ban| ban.code.clone()).collect()
}

/// Whether a source row's restrictions have exactly the same codes and expiry times as the
/// account's.
pub(crate) fn row_has_same_restrictions(account: &v1::Account, row: &User) -> bool {
    let terms = |all: &[v1::Restriction]| {
        BTreeSet::from_iter(all.iter().map(|one| (one.code.clone(), expiry_ms(one))))
    };
    matches!(row, User::Present(_)) && terms(&account.restrictions) == terms(restrictions_of_row(row))
}

/// Copies the account's expiry time to each of the row's restrictions whose expiry differs only by
/// rounding, or by how "forever" is stored.
fn align_expiry_times(account: &[v1::Restriction], row: &mut [v1::Restriction], now_ms: i64) {
    let capped = |one: &v1::Restriction| expiry_ms(one).min(now_ms + PERMANENT_BAN_THRESHOLD_MS);
    for one in row {
        let near = account
            .iter()
            .filter(|own| capped(own).abs_diff(capped(one)) < EXPIRY_TOLERANCE_MS);
        if let Some(own) = near.max_by_key(|own| (own.code == one.code, expiry_ms(own))) {
            one.expire_time = own.expire_time;
        }
    }
}

pub(crate) fn restrictions_of_row(user: &User) -> &[v1::Restriction] {
    match user {
        User::Present(row) => (row.item.account.as_ref()).map_or(&[], |row| &row.restrictions),
        _ => &[],
    }
}

/// Adjusts a source row's restrictions, so that lockouts and rounded expiry times do not count as
/// differences from the account.
fn drop_irrelevant_differences(account: &v1::Account, user: &mut User, now_ms: i64) {
    let User::Present(row) = user else { return };
    let row = &mut row.item.account.get_or_insert_default().restrictions;
    align_expiry_times(&account.restrictions, row, now_ms);
    row.retain(|one| !is_lockout(one));
    if let Some(lockout) = account.restrictions.iter().find(|one| is_lockout(one))
        && row.iter().all(|one| one.code != LOCKED_OUT)
    {
        row.push(v1::Restriction {
            code: LOCKED_OUT.to_owned(),
            expire_time: lockout.expire_time,
            ..v1::Restriction::default()
        });
    }
}

fn describe_bans(all: &[v1::Restriction]) -> String {
    let describe = |ban: &v1::Restriction| {
        let case = Some(&ban.case_reference).filter(|case| !case.is_empty());
        let case = case.map(|case| format!(" for the case {case:?}"));
        let end = ban.expire_time.map(|end| format!(" until {}", time_text(end)));
        [Some(ban.code.clone()), case, end]
            .into_iter()
            .flatten()
            .collect()
    };
    let bans: Vec<String> = all.iter().filter(|one| !is_lockout(one)).map(describe).collect();
    match bans.is_empty() {
        true => "none".to_owned(),
        false => bans.join(", "),
    }
}

impl Session<'_> {
    /// Re-evaluates the `results` in which restrictions differ. It ignores lockouts and rounded
    /// expiry times. After the switch, it also matches bans with different codes.
    pub(crate) async fn compare_restrictions(
        &self,
        comparer: &mut Importer<'_>,
        users: &mut Users,
        results: &mut ImportResults,
        is_switched: bool,
    ) -> RetryableResult<()> {
        let differs = |result: &v1::ImportItemResult| {
            problems::kind_of_rejection(result) == KIND_DIFFERS
                && problems::violated_fields(result).contains(&RESTRICTIONS_PATH.to_owned())
        };
        let ids = results
            .iter()
            .filter(|(id, result)| differs(result) && matches!(users[*id], User::Present(_)));
        let accounts = self
            .fetch_accounts(&Vec::from_iter(ids.map(|(id, _)| id.clone())))
            .await?;
        let now_ms = millis(SystemTime::now().into());
        for (id, user) in users.iter_mut() {
            if let Some(account) = accounts.get(id) {
                drop_irrelevant_differences(account, user, now_ms);
                results.remove(id);
            }
        }
        // Compare these users again with the aligned restrictions. The first comparison reported a
        // difference, which may have hidden a collision of identifiers.
        let again = users.iter().filter(|(id, _)| accounts.contains_key(*id));
        for (id, mut result) in comparer.send(again).await? {
            let (account, user) = (&accounts[&id], &users[&id]);
            // Bans with equal codes were compared exactly by the cluster. Only different codes need
            // the dry run of `put_back`.
            if let User::Present(row) = user
                && is_switched
                && differs(&result)
                && ban_codes(&account.restrictions, now_ms) != ban_codes(restrictions_of_row(user), now_ms)
            {
                let own = Box::pin(self.compare_bans(account, row, now_ms)).await?;
                let mut paths = problems::differing_path_list(&result);
                paths.retain(|path| problems::top_level_field(path) != RESTRICTIONS_PATH);
                paths.extend(own.iter().copied().map(str::to_owned));
                problems::set_differing_paths(&mut result, paths);
            }
            results.insert(id, result);
        }
        Ok(())
    }

    /// The users whose stored problems have one of these paths.
    async fn users_with_differing_paths(&self, wanted: &[&str]) -> RetryableResult<Vec<String>> {
        let sql = format!(
            "SELECT user_id FROM holdfast_move.problems WHERE kind = '{KIND_DIFFERS}' AND paths && $1::text[]"
        );
        let rows = self.db.query(&sql, &[&wanted]).await?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }

    /// Queues the users whose bans differ for a new comparison, because an earlier release may have
    /// compared them by different rules.
    pub(crate) async fn queue_users_with_differing_bans(&self) -> RetryableResult<()> {
        queue::add(
            self.db,
            &self
                .users_with_differing_paths(&[RESTRICTIONS_PATH, BAN_EXPIRY_PATH])
                .await?,
            true,
        )
        .await
    }

    /// Warns of each account whose bans a rollback replaces with those of its row. The warning is
    /// the only remaining record of those bans.
    pub(crate) async fn warn_of_replaced_bans(&self) -> RetryableResult<()> {
        let ids = self
            .users_with_differing_paths(&[RESTRICTIONS_PATH, BAN_CODE_PATH, BAN_EXPIRY_PATH])
            .await?;
        for page in ids.chunks(USERS_PER_PAGE as usize) {
            let users = self
                .view
                .read_users(self.db, &page.iter().cloned().collect())
                .await?;
            for (id, account) in self.fetch_accounts(page).await? {
                (self.migration.notify)(&format!(
                    "warning: the return replaces the restrictions of the user {id:?} ({}) with those of the row ({})",
                    describe_bans(&account.restrictions),
                    describe_bans(users.get(&id).map_or(&[], restrictions_of_row))
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Reads `code` and `code=SECONDS`, with spaces between them.
    pub(crate) fn restrictions(text: &str) -> Vec<v1::Restriction> {
        let restriction = |word: &str| {
            let (code, end) = word.split_once('=').unwrap_or((word, ""));
            v1::Restriction {
                code: code.to_owned(),
                expire_time: end.parse().ok().map(|seconds| Timestamp { seconds, nanos: 0 }),
                ..v1::Restriction::default()
            }
        };
        text.split_whitespace().map(restriction).collect()
    }

    #[test]
    fn an_end_may_be_rounded_and_forever_may_be_a_date() {
        let mut account = restrictions("fraud spam=50");
        account[1].expire_time = Some(Timestamp {
            seconds: 50,
            nanos: 600_000_000,
        });
        let mut row = restrictions("a=50 b=51 c=52 d=32000000000 e=2000000000");
        align_expiry_times(&account, &mut row, 10_000);
        let ends: Vec<i64> = row.iter().map(expiry_ms).collect();
        assert_eq!(ends, [50_600, 50_600, 52_000, i64::MAX, 2_000_000_000_000]);
    }

    #[test]
    fn a_lockout_suspends_no_row() {
        use v1::AccountState::{Active, PendingDeletion, Suspended};
        for (before, stores_lockouts, after) in [
            ((Suspended, "login_failures=20"), false, (Active, "")),
            (
                (Suspended, "login_failures=20"),
                true,
                (Active, "login_failures=20"),
            ),
            (
                (Suspended, "fraud login_failures=20"),
                false,
                (Suspended, "fraud"),
            ),
            (
                (Suspended, "login_failures"),
                false,
                (Suspended, "login_failures"),
            ),
            (
                (PendingDeletion, "login_failures=20"),
                false,
                (PendingDeletion, ""),
            ),
        ] {
            let account = |(state, all): (v1::AccountState, &str)| v1::Account {
                state: state.into(),
                restrictions: restrictions(all),
                ..v1::Account::default()
            };
            let mut found = account(before);
            hide_lockout_from_put_back(&mut found, stores_lockouts);
            assert_eq!(found, account(after));
        }
    }
}
