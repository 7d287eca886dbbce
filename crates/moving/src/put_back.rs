//! Calls the team's function that writes an account to the source's tables.

use futures::{TryStreamExt, stream::FuturesOrdered};
use holdfast_client::v1;
use holdfast_formats::json::{AccountJson, account_id};
use holdfast_sinks::{Error, Trouble};
use tokio_postgres::{Client, Statement};

use crate::settings::Settings;
use crate::{Attempt, Move, told, without_values};

/// Begins a transaction that passes the fence.
pub(crate) const BEGIN: &str = "BEGIN; SET LOCAL holdfast_move.putting_back = 'on'";

/// How many accounts the trial before a switch puts back.
const TRIAL_ACCOUNTS: usize = 20;

pub(crate) struct PutBack(Statement);

impl PutBack {
    pub(crate) async fn prepare(db: &Client, settings: &Settings) -> Attempt<Self> {
        let sql =
            "SELECT format('SELECT %s.%I($1::text::jsonb, $2::text[])', pronamespace::regnamespace, proname)
                   FROM pg_proc WHERE oid = to_regprocedure($1 || '(jsonb, text[])')";
        let missing = || {
            Error::invalid(format!(
                "put_back: there is no function {}(jsonb, text[])",
                settings.put_back
            ))
        };
        let call = db
            .query_opt(sql, &[&settings.put_back])
            .await?
            .ok_or_else(missing)?;
        Ok(PutBack(db.prepare(call.get(0)).await?))
    }

    /// Calls the function for each change, in order, without waiting in between.
    pub(crate) async fn call(&self, db: &Client, changes: Vec<v1::AccountChange>) -> Attempt<()> {
        let calls = changes.into_iter().map(async |change| {
            let id = account_id(&change.name);
            // Only the purge of a whole realm has no accounts, and it must not empty the source.
            let account = change
                .account
                .ok_or_else(|| Error::invalid("the realm is being purged"))?;
            let json = serde_json::to_string(&AccountJson::with_secrets(
                account,
                change.secrets.unwrap_or_default(),
            ));
            let json = json.map_err(|why| Error::invalid(format!("the account {id}: {why}")))?;
            let json = without_nul(&json);
            let called = db.execute(&self.0, &[&json, &change.fields]).await;
            called.map(drop).map_err(|error| failed(&id, error))
        });
        calls.collect::<FuturesOrdered<_>>().try_collect().await
    }
}

/// `jsonb` refuses a NUL, so one user's attribute could stop all changes. The comparison names the
/// account whose NUL was replaced.
fn without_nul(json: &str) -> String {
    let parts = json.split(r"\\").map(|part| part.replace(r"\u0000", r"\ufffd"));
    parts.collect::<Vec<_>>().join(r"\\")
}

/// The team can replace the function while `run` waits.
fn failed(id: &str, error: tokio_postgres::Error) -> Trouble {
    let why = told(&without_values(error));
    Trouble::Passing(format!("put_back fails for the account {id}: {why}"))
}

/// The names of all fields that an account can bring to the source.
pub(crate) fn all_fields(change: &v1::AccountChange) -> Vec<String> {
    let fixed = "consents credentials deletion display_name identifiers labels locale restrictions time_zone";
    let attributes = change
        .account
        .iter()
        .flat_map(|account| account.attributes.keys());
    let attributes = attributes.map(|name| format!("attributes.{name}"));
    attributes.chain(fixed.split(' ').map(str::to_owned)).collect()
}

impl Move {
    /// Puts some accounts back, and rolls that back. Each has a short transaction of its own,
    /// because the application still writes.
    pub(crate) async fn try_put_back(&self, db: &Client) -> Attempt<()> {
        let put_back = PutBack::prepare(db, &self.settings).await?;
        let mut accounts = self.watch(Some(&[])).await?;
        let mut message = accounts.next().await?;
        while message.changes.is_empty() && message.complete_time.is_none() {
            message = accounts.next().await?;
        }
        for mut change in message.changes.into_iter().take(TRIAL_ACCOUNTS) {
            change.fields = all_fields(&change);
            let mut tried = Ok(());
            // A writer may hold the row. The trial then yields, before the writer sees a deadlock.
            for _ in 0..10 {
                db.batch_execute(&format!("{BEGIN}; SET LOCAL lock_timeout = '300ms'"))
                    .await?;
                tried = put_back.call(db, vec![change.clone()]).await;
                db.batch_execute("ROLLBACK").await?;
                if tried.is_ok() {
                    break;
                }
            }
            tried.map_err(|why| {
                crate::refusal(told(&why), "mend the function or its rights; nothing was changed")
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_real_nul_is_replaced() {
        let json = serde_json::to_string("\0 \\u0000 \\\0").unwrap();
        let text: String = serde_json::from_str(&super::without_nul(&json)).unwrap();
        assert_eq!(text, "\u{fffd} \\u0000 \\\u{fffd}");
    }
}
