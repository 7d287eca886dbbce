//! The shop's database, and its services.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::num::NonZeroU32;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::TryStreamExt;
use holdfast_client::{CallOptions, v1};
use holdfast_local::Endpoint;
use tokio::runtime::{Builder, Runtime};
use tokio_postgres::{Client, NoTls};

use crate::cluster::{START_LIMIT, Site};
use crate::stores::holdfast;
use crate::task::{POLL, Task, block_on};

const WRITERS: u32 = 16;
const RENAME: &str = "UPDATE users SET name = $2 WHERE id = $1";

pub(super) struct Shop {
    pub(super) url: String,
    users: u64,
    db: Client,
    runtime: Runtime,
}

/// What the services have seen.
pub(super) struct Written {
    pub(super) per_second: f64,
    /// With all its attempts on both sides.
    pub(super) longest_write: Duration,
}

async fn connect(url: &str) -> Result<Client> {
    let (db, connection) = tokio_postgres::connect(url, NoTls).await?;
    tokio::spawn(connection);
    Ok(db)
}

impl Shop {
    pub(super) fn open(source: &Site, users: u64) -> Result<Self> {
        let url = format!(
            "postgres://postgres@{}/postgres",
            source.layout.address(Endpoint::Client, 1)
        );
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let db = runtime.block_on(connect(&url))?;
        let shop = Shop {
            url,
            users,
            db,
            runtime,
        };
        shop.execute(include_str!("../../../../../examples/moving/shop.sql"))?;
        shop.execute(include_str!("../../../../../examples/moving/move.sql"))?;
        shop.execute(&format!(
            "SET synchronous_commit = off; CALL invent_users(1001, {users})"
        ))?;
        source.system.flush(source)?;
        Ok(shop)
    }

    pub(super) fn execute(&self, sql: &str) -> Result<()> {
        Ok(self.runtime.block_on(self.db.batch_execute(sql))?)
    }

    pub(super) fn number(&self, query: &str) -> Result<f64> {
        let sql = format!("SELECT ({query})::float8");
        Ok(self.runtime.block_on(self.db.query_one(&sql, &[]))?.get(0))
    }

    /// Renames the first users, one in each transaction.
    pub(super) fn update(&self, times: u32) -> Result<()> {
        self.runtime.block_on(async {
            let rename = self.db.prepare(RENAME).await?;
            for number in 0..i64::from(times) {
                self.db
                    .execute(&rename, &[&(1 + number % 1_000), &format!("User {number}")])
                    .await?;
            }
            Ok(())
        })
    }

    /// Writes the view as CSV.
    pub(super) fn export(&self, path: &Path) -> Result<()> {
        self.runtime.block_on(async {
            let mut file = BufWriter::new(File::create(path)?);
            let mut rows = Box::pin(
                self.db
                    .copy_out("COPY (TABLE holdfast_accounts) TO STDOUT CSV HEADER")
                    .await?,
            );
            while let Some(row) = rows.try_next().await? {
                file.write_all(&row)?;
            }
            Ok(file.flush()?)
        })
    }

    /// Renames users at a fixed rate, on whichever side takes the writes.
    pub(super) fn writers(&self, site: &Site, per_second: NonZeroU32) -> Task<Written> {
        let (url, users, site) = (self.url.clone(), self.users, site.clone());
        Task::start(move |signals| {
            let write = async |client: &holdfast_client::Client| {
                let db = connect(&url).await?;
                let rename = db.prepare(RENAME).await?;
                let mut due = tokio::time::interval(Duration::from_secs(WRITERS.into()) / per_second.get());
                let (mut count, mut longest, mut uses_holdfast) = (0.0, Duration::ZERO, false);
                signals.begin();
                while !signals.must_stop() {
                    due.tick().await;
                    let (began, random) = (Instant::now(), uuid::Uuid::now_v7().as_u128() as u32);
                    let (user, name) = ((1 + u64::from(random) % users) as i64, format!("User {random}"));
                    while !match uses_holdfast {
                        true => rename_account(client, user, &name).await?,
                        false => is_taken(db.execute(&rename, &[&user, &name]).await)?,
                    } {
                        ensure!(began.elapsed() < START_LIMIT, "neither side takes writes");
                        uses_holdfast = !uses_holdfast;
                        tokio::time::sleep(2 * POLL).await;
                    }
                    (count, longest) = (count + 1.0, longest.max(began.elapsed()));
                }
                Ok((count, longest))
            };
            block_on(async {
                let (began, client) = (Instant::now(), holdfast::client(&site)?);
                let all = futures::future::try_join_all((0..WRITERS).map(|_| write(&client))).await?;
                Ok(Written {
                    per_second: all.iter().map(|(count, _)| count).sum::<f64>()
                        / began.elapsed().as_secs_f64(),
                    longest_write: all.iter().map(|(_, longest)| *longest).max().unwrap_or_default(),
                })
            })
        })
    }
}

fn is_taken(written: Result<u64, tokio_postgres::Error>) -> Result<bool> {
    match written {
        Err(error) if error.code().is_some_and(|state| state.code() == "HF001") => Ok(false),
        written => Ok(written.map(|_| true)?),
    }
}

/// Returns whether Holdfast has taken the write.
async fn rename_account(client: &holdfast_client::Client, user: i64, name: &str) -> Result<bool> {
    let account = v1::Account {
        name: format!("realms/default/accounts/{user}"),
        display_name: name.to_owned(),
        ..v1::Account::default()
    };
    let mut request = v1::UpdateAccountRequest {
        account: Some(account),
        ..Default::default()
    };
    request
        .update_mask
        .get_or_insert_default()
        .paths
        .push("display_name".to_owned());
    match client
        .update_account(request, &CallOptions::deadline(START_LIMIT))
        .await
    {
        Err(error) if error.reason == "REALM_MIRRORED" => Ok(false),
        written => Ok(written.map(|_| true)?),
    }
}
