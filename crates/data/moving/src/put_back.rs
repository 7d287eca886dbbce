//! Calls `put_back`, the operator's SQL function that writes an account to the source's tables.

use std::collections::BTreeSet;

use futures::{TryStreamExt, stream::FuturesOrdered};
use holdfast_accounts::{LOCKED_OUT, hash};
use holdfast_client::v1;
use holdfast_client::v1::credential::Value;
use holdfast_external::{AttemptError, Error};
use holdfast_formats::json::AccountJson;
use holdfast_formats::providers::ConvertedSourceRow;
use holdfast_types::Secret;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Statement};

use crate::encoding::{EncodingSupport, replace_nul_in_json};
use crate::session::Session;
use crate::settings::Settings;
use crate::view::User;
use crate::{RetryableResult, catalog, message_with_hint, redact_error, refusal, restrictions, withheld};

/// Begins a transaction that may write to the source although the fence (the trigger that rejects
/// writes) is enabled.
pub(crate) const BEGIN_BYPASSING_FENCE: &str = "BEGIN; SET LOCAL holdfast_move.putting_back = 'on'";

/// How many accounts the dry run before a switch passes to `put_back`.
const DRY_RUN_ACCOUNTS: usize = 20;

pub(crate) struct PutBackStatement {
    statement: Statement,
    encoding: EncodingSupport,
}

/// The arguments for one call of the SQL function `put_back`.
pub(crate) struct PutBackArguments {
    id: String,
    /// The account as JSON.
    account: String,
    fields: Vec<String>,
    /// The hash as the row stores it, if the password has not changed.
    original_hash: Option<Secret<String>>,
}

impl PutBackStatement {
    pub(crate) async fn prepare(db: &Client, settings: &Settings) -> RetryableResult<Self> {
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
        Ok(PutBackStatement {
            statement: db.prepare(call.get(0)).await?,
            encoding: EncodingSupport::default(),
        })
    }

    /// The arguments of `put_back` for these changes. The connection must not be in a transaction.
    pub(crate) async fn build_arguments(
        &mut self,
        session: &Session<'_>,
        changes: Vec<v1::AccountChange>,
    ) -> RetryableResult<Vec<PutBackArguments>> {
        let ids = changes
            .iter()
            .map(|change| session.source_user_id(change))
            .collect();
        let rows = session.view.read_users(session.db, &ids).await?;
        let stores_lockouts = session.view.mapping.can_store_restriction_end(LOCKED_OUT);
        let (mut all, mut called) = (Vec::new(), BTreeSet::new());
        for mut change in changes {
            let (id, is_automatic) = (
                session.source_user_id(&change),
                withheld::is_lockout_or_expiry(&change),
            );
            // A change lacks an account only if the whole realm was purged, and that must not empty
            // the source.
            let mut account = change
                .account
                .ok_or_else(|| Error::invalid("the realm is being purged"))?;
            restrictions::hide_lockout_from_put_back(&mut account, stores_lockouts);
            // Skip the call if only a lockout or an expiry has changed, and the row already has the
            // account's restrictions. A needless call could turn another restriction of a
            // locked-out user into a ban.
            if is_automatic
                && !called.contains(&id)
                && restrictions::row_has_same_restrictions(&account, &rows[&id])
            {
                continue;
            }
            called.insert(id.clone());
            let mut secrets = change.secrets.unwrap_or_default();
            // `put_back` would delete the row's credentials that could not be converted. So omit
            // the field, and let the next comparison report the difference.
            if has_unconverted_credentials(&rows[&id], &secrets) {
                change.fields.retain(|field| field != "credentials");
            }
            // `put_back` gets the whole list of restrictions, so it needs no single codes.
            change
                .fields
                .retain(|field| !holdfast_accounts::is_restriction_code_field(field));
            let original_hash = match &rows[&id] {
                User::Present(row) => restore_row_hash_if_unchanged(&mut secrets, row),
                _ => None,
            };
            let json = serde_json::to_string(&AccountJson::with_secrets(account, secrets));
            let json = json.map_err(|why| Error::invalid(format!("the account {id}: {why}")))?;
            all.push(PutBackArguments {
                id,
                account: self
                    .encoding
                    .replace_unsupported(session.db, &replace_nul_in_json(&json))
                    .await?,
                fields: change.fields,
                original_hash,
            });
        }
        Ok(all)
    }

    /// Calls the function for each change, in order and pipelined.
    pub(crate) async fn call(&self, db: &Client, all: &[PutBackArguments]) -> Result<(), PutBackFailure> {
        let calls = all.iter().map(async |one| {
            let called = db.execute(&self.statement, &[&one.account, &one.fields]).await;
            called
                .map(drop)
                .map_err(|error| PutBackFailure(one.id.clone(), error))
        });
        calls.collect::<FuturesOrdered<_>>().try_collect().await
    }
}

fn password_hash(secrets: &v1::AccountSecrets) -> Option<&String> {
    secrets.credentials.iter().find_map(|one| match &one.value {
        Some(Value::PasswordHash(password)) => Some(&password.hash),
        _ => None,
    })
}

/// Whether the row may have a credential that was not converted, and no new password replaces it.
fn has_unconverted_credentials(row: &User, secrets: &v1::AccountSecrets) -> bool {
    let User::Present(row) = row else {
        return matches!(row, User::Unreadable(..));
    };
    let is_reset =
        row.item.secrets.as_ref().and_then(password_hash).is_none() && password_hash(secrets).is_some();
    row.lost_credentials > usize::from(is_reset)
}

/// If the password is unchanged, replaces its hash with the row's original text, and returns that.
/// The old service may not understand Holdfast's normalized format.
fn restore_row_hash_if_unchanged(
    secrets: &mut v1::AccountSecrets,
    row: &ConvertedSourceRow,
) -> Option<Secret<String>> {
    let converted = password_hash(row.item.secrets.as_ref()?)?;
    let stored = secrets
        .credentials
        .iter_mut()
        .find_map(|one| match &mut one.value {
            Some(Value::PasswordHash(password)) => Some(&mut password.hash),
            _ => None,
        })?;
    let is_same = stored == converted || stored == hash::strip_scheme_label(converted);
    let original = row.original_hash.clone().filter(|_| is_same)?;
    stored.clone_from(&original.0);
    Some(original)
}

/// The ID of the account for which `put_back` has failed, and PostgreSQL's error.
pub(crate) struct PutBackFailure(String, tokio_postgres::Error);

impl From<PutBackFailure> for AttemptError {
    /// Treat the error as transient, because the operator can fix the SQL function while `run`
    /// retries.
    fn from(PutBackFailure(id, error): PutBackFailure) -> Self {
        let why = message_with_hint(&redact_error(error));
        AttemptError::Passing(format!("put_back fails for the account {id}: {why}"))
    }
}

/// The names of all account fields that `put_back` can write to the source.
pub(crate) fn writable_field_paths(change: &v1::AccountChange) -> Vec<String> {
    let fixed = "consents credentials deletion display_name identifiers labels locale restrictions time_zone";
    let attributes = change
        .account
        .iter()
        .flat_map(|account| account.attributes.keys());
    let attributes = attributes.map(|name| format!("attributes.{name}"));
    attributes.chain(fixed.split(' ').map(str::to_owned)).collect()
}

impl Session<'_> {
    /// Fails if `put_back` has altered the row's password hash although the password is unchanged.
    async fn require_password_hash_unchanged(&self, called: &PutBackArguments) -> RetryableResult<()> {
        let PutBackArguments {
            id, original_hash, ..
        } = called;
        if original_hash.is_some()
            && let User::Present(row) = &self.view.read_users(self.db, &[id.clone()].into()).await?[id]
            && row.original_hash != *original_hash
        {
            return Err(refusal(
                format!("put_back changes the hash of the user {id}, whose password is the same"),
                "it gets such a hash as the row has it, and must leave it so; nothing was changed",
            ));
        }
        Ok(())
    }

    /// A dry run: calls `put_back` for some accounts, and rolls back. Each call has its own short
    /// transaction, because the application is still writing.
    pub(crate) async fn dry_run_put_back(&self) -> RetryableResult<()> {
        let Session { db, migration, .. } = self;
        let mut put_back = PutBackStatement::prepare(db, &migration.settings).await?;
        let mut accounts = migration.watch(Some(&[])).await?;
        let mut message = accounts.next().await?;
        while message.changes.is_empty() && message.complete_time.is_none() {
            message = accounts.next().await?;
        }
        let protected = self.protections_for_changes(&message.changes).await?;
        self.withhold_changes_to_protected_rows(&mut message.changes, &protected);
        message.changes.truncate(DRY_RUN_ACCOUNTS);
        for change in &mut message.changes {
            change.fields = writable_field_paths(change);
        }
        for one in Box::pin(put_back.build_arguments(self, message.changes))
            .await?
            .chunks(1)
        {
            let mut tried = Ok(());
            // The application may have locked the row. Retry with a short lock timeout, so that in
            // a deadlock the dry run fails, not the application's transaction.
            for _ in 0..10 {
                db.batch_execute(&format!(
                    "{BEGIN_BYPASSING_FENCE}; SET LOCAL lock_timeout = '300ms'"
                ))
                .await?;
                tried = put_back.call(db, one).await;
                let kept = match tried {
                    Ok(()) => self.require_password_hash_unchanged(&one[0]).await,
                    Err(_) => Ok(()),
                };
                db.batch_execute("ROLLBACK").await?;
                kept?;
                if tried.is_ok() {
                    break;
                }
            }
            match tried {
                Ok(()) => {}
                Err(PutBackFailure(id, error)) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => {
                    let writer = catalog::describe_oldest_writer(db, &migration.settings).await?;
                    let why = format!("a long transaction holds the rows of the user {id} ({writer})");
                    return Err(AttemptError::Passing(why));
                }
                Err(failed) => {
                    let hint = "fix the function or its privileges; nothing was changed";
                    return Err(refusal(message_with_hint(&failed.into()), hint));
                }
            }
        }
        Ok(())
    }
}
