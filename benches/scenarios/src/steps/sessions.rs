//! The step `end-sessions`: what it costs to end the sessions of an account or of the realm.

use std::num::NonZeroU64;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use holdfast_client::{CallOptions, Client, v1};
use serde::Deserialize;

use super::Turn;
use super::each::account_name;
use super::load::per_operation;
use crate::items::{Items, SESSIONS, account_id};
use crate::sample::Figure;
use crate::stores::holdfast::items::{REALM, realm};
use crate::stores::holdfast::{CALL_LIMIT, client};
use crate::task::block_on;
use crate::usage::Used;

/// Whose sessions end.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Owner {
    /// The first account has them all.
    Account,
    /// They are spread over all accounts.
    Realm,
}

impl Turn<'_> {
    /// The usage counts until the nodes are idle, so it includes work that the call leaves behind.
    pub(super) fn end_sessions(&mut self, row: &str, of: Owner, count: Option<NonZeroU64>) -> Result<()> {
        let all = NonZeroU64::new(self.accounts()).context("there are no accounts")?;
        let accounts = match of {
            Owner::Account => NonZeroU64::MIN,
            Owner::Realm => all,
        };
        self.fill_items(None, Items::sessions(count.unwrap_or(all), accounts))?;
        let meter = self.cluster.meter()?;
        let first = meter.read()?;
        let took = block_on(async {
            let client = client(&self.cluster.site)?;
            // These reads also open the connections, which the measured call would wait for.
            realm(&client).await?;
            ensure!(has_first_session(&client).await?, "a session was not stored");
            let began = Instant::now();
            end(&client, of).await?;
            let took = began.elapsed();
            ensure!(!has_first_session(&client).await?, "a session has not ended");
            Ok(took)
        })?;
        self.wait_until_idle()?;
        let mut figures = vec![(Figure::Slowest, took.as_secs_f64() * 1e3)];
        figures.extend(per_operation(Used::between(&first, &meter.read()?), 1.0));
        self.report(row, &figures)
    }
}

async fn end(client: &Client, of: Owner) -> Result<()> {
    let options = CallOptions::deadline(CALL_LIMIT);
    match of {
        Owner::Account => {
            let request = v1::EndSessionsRequest {
                name: account_name(0),
                ..Default::default()
            };
            client.end_sessions(request, &options).await?;
        }
        Owner::Realm => {
            let request = v1::EndRealmSessionsRequest {
                name: REALM.to_owned(),
                confirm: "default".to_owned(),
                context: None,
            };
            client.end_realm_sessions(request, &options).await?;
        }
    }
    Ok(())
}

async fn has_first_session(client: &Client) -> Result<bool> {
    let request = v1::LookupItemRequest {
        parent: REALM.to_owned(),
        collection: SESSIONS.to_owned(),
        // The load generator gives items the ids of accounts as their keys.
        key: account_id(0),
        ..Default::default()
    };
    match client
        .lookup_item(request, &CallOptions::deadline(CALL_LIMIT))
        .await
    {
        Ok(_) => Ok(true),
        Err(error) if error.reason == "ITEM_NOT_FOUND" => Ok(false),
        Err(error) => Err(error.into()),
    }
}
