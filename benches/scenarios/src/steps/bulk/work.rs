//! The kinds of bulk work: how each is prepared, and when it really runs. A node begins a purge or
//! a pass up to some seconds after the request, and that time must not count.

use std::fs;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, TryStreamExt};
use holdfast_bench::{Holdfast, Options, Workload};
use holdfast_client::{CallOptions, Client, ClientError, v1};
use serde::Deserialize;
use tonic::Code;

use super::LIMIT;
use crate::items::{COLLECTION, VALUE_BYTES, account_id};
use crate::steps::each::purge;
use crate::steps::load::measured;
use crate::steps::{Turn, command};
use crate::stores::holdfast::{CALL_LIMIT, client};
use crate::task::block_on;

const IMPORT_STREAMS: u32 = 4;
/// Accounts that are purged before a pass. Their keys are scattered over all tables of accounts.
const ERASED: u64 = 1_000;
const ITEMS_PER_TRANSACTION: u64 = 100;
/// Time between two looks at the progress.
const PAUSE: Duration = Duration::from_millis(50);

/// Work that is not a request.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Work {
    /// Four streams import new accounts for the part's `seconds`.
    Import,
    /// A pass at full speed, as after `holdfast cluster forget`.
    Pass,
    /// The purge of another realm. It has this many accounts for each of the part's.
    RealmPurge(f64),
    /// The purge of one account. It has this many items for each of the part's accounts.
    ItemPurge(f64),
    /// `holdfast backup create`, into a folder on the same disk.
    Backup,
    /// `holdfast undo` of a job that has changed this many accounts.
    Undo(u64),
}

/// Work that is done.
pub(super) struct Ran {
    pub(super) period: Range<Instant>,
    /// Accounts or items.
    pub(super) units: u64,
    pub(super) errors: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum State {
    Waiting,
    Running,
    Done,
}

impl Turn<'_> {
    /// Creates what the work removes.
    pub(super) fn prepare_work(&mut self, work: Work) -> Result<()> {
        self.cluster.last_seed += 1;
        match work {
            Work::Import | Work::Backup => Ok(()),
            Work::Undo(accounts) => self.overwrite(accounts),
            Work::Pass => self.erase_new_accounts(),
            Work::RealmPurge(_) => self.ask(async |client| self.fill_realm(client, self.units(work)).await),
            Work::ItemPurge(_) => self.ask(async |client| {
                self.fill_realm(client, 1).await?;
                self.fill_account(client, self.units(work)).await
            }),
        }
    }

    pub(super) fn do_work(&self, work: Work) -> Result<Ran> {
        let (realm, units) = (self.other_realm(), self.units(work));
        let period = match work {
            Work::Import => return self.import(),
            Work::Backup => self.back_up()?,
            Work::Undo(_) => {
                let began = Instant::now();
                command::remotely(self.cluster.site.clone(), self.undo_command()?)?;
                began..Instant::now()
            }
            Work::Pass => self.ask(pass)?,
            Work::RealmPurge(_) => self.ask(async |client| purge_realm(client, &realm).await)?,
            Work::ItemPurge(_) => self.ask(async |client| purge_items(client, &realm).await)?,
        };
        Ok(Ran {
            period,
            units,
            errors: 0,
        })
    }

    fn ask<T>(&self, calls: impl AsyncFnOnce(&Client) -> Result<T>) -> Result<T> {
        block_on(async { calls(&client(&self.cluster.site)?).await })
    }

    fn units(&self, work: Work) -> u64 {
        match work {
            Work::RealmPurge(share) | Work::ItemPurge(share) => {
                (self.accounts() as f64 * share).ceil() as u64
            }
            Work::Undo(accounts) => accounts.min(self.accounts()),
            _ => self.accounts(),
        }
    }

    fn other_realm(&self) -> String {
        format!("purged{}", self.cluster.last_seed)
    }

    fn erase_new_accounts(&self) -> Result<()> {
        let new = self.options(ERASED, self.cluster.last_seed);
        let (population, options) = (new.population(), options());
        self.create(new, None)?;
        self.ask(async |client| {
            let name = |number| format!("realms/default/accounts/{}", population.id(number));
            let calls = futures::stream::iter(0..ERASED)
                .map(|number| client.purge_account(purge(name(number)), &options));
            Ok(calls.buffer_unordered(64).map_ok(drop).try_collect().await?)
        })
    }

    async fn fill_realm(&self, client: &Client, accounts: u64) -> Result<()> {
        let mut request = v1::CreateRealmRequest::default();
        request.update_mask.get_or_insert_default().paths = vec!["config.collections".to_owned()];
        let realm = request.realm.get_or_insert_default();
        realm.name = format!("realms/{}", self.other_realm());
        let collections = &mut realm.config.get_or_insert_default().collections;
        collections.entry(COLLECTION.to_owned()).or_default().items_max = 100_000_000;
        client.create_realm(request, &options()).await?;
        let store = Holdfast::new(vec![client.clone()], &self.other_realm(), options());
        holdfast_bench::prepare(&store, &self.options(accounts, 1), 0..accounts, |_| {}).await?;
        Ok(())
    }

    async fn fill_account(&self, client: &Client, items: u64) -> Result<()> {
        let mut population = self.options(items, 1).population();
        population.payload_bytes = VALUE_BYTES as usize;
        let write = |number| v1::ItemWrite {
            collection: COLLECTION.to_owned(),
            key: population.id(number),
            change: Some(v1::item_write::Change::Data(population.payload(number, 1).into())),
            ..Default::default()
        };
        for first in (0..items).step_by(ITEMS_PER_TRANSACTION as usize) {
            let request = v1::TransactRequest {
                name: first_account(&self.other_realm()),
                writes: (first..items.min(first + ITEMS_PER_TRANSACTION))
                    .map(write)
                    .collect(),
                ..Default::default()
            };
            client.transact(request, &options()).await?;
        }
        Ok(())
    }

    fn import(&self) -> Result<Ran> {
        let options = Options {
            workload: Some(Workload::Import),
            clients: IMPORT_STREAMS,
            ..self.options(self.accounts(), 1)
        };
        let (task, began) = (self.start(options, None, None)?, Instant::now());
        let (measurement, _) = measured(task)?;
        Ok(Ran {
            period: began..began + self.part.length(),
            units: measurement.windows.iter().map(|window| window.done).sum(),
            errors: measurement.errors,
        })
    }

    fn back_up(&self) -> Result<Range<Instant>> {
        let (site, began) = (&self.cluster.site, Instant::now());
        command::remotely(
            site.clone(),
            "backup create bulk --no-progress --timeout 1h".into(),
        )?;
        let period = began..Instant::now();
        fs::remove_dir_all(site.home.join("bulk"))?;
        Ok(period)
    }
}

async fn pass(client: &Client) -> Result<Range<Instant>> {
    let number = client
        .forget(v1::ForgetRequest::default(), &options())
        .await?
        .number;
    watch(async || {
        let status = privacy(client).await?;
        let mut members = status.members.into_iter().filter_map(|member| member.privacy);
        let runs = members.any(|node| node.pass_ratio.is_some() && node.pass_obstacle.is_empty());
        Ok(match status.erasures {
            Some(erasures) if erasures.clean_number >= number => State::Done,
            _ if runs => State::Running,
            _ => State::Waiting,
        })
    })
    .await
}

async fn purge_realm(client: &Client, id: &str) -> Result<Range<Instant>> {
    let last_erasure = async || anyhow::Ok(privacy(client).await?.erasures.unwrap_or_default().last_number);
    let before = last_erasure().await?;
    let request = v1::DeleteRealmRequest {
        name: format!("realms/{id}"),
        confirm: id.to_owned(),
        grace: Some(Duration::ZERO.try_into()?),
        context: Some(v1::RequestContext {
            reason: "benchmark".to_owned(),
            ..Default::default()
        }),
        validate_only: false,
    };
    client.delete_realm(request, &options()).await?;
    // A purge begins with an entry in the ledger, and removes the realm's own row last.
    let mut has_begun = false;
    watch(async || {
        has_begun = has_begun || last_erasure().await? > before;
        match realm(client, id).await {
            Ok(_) if has_begun => Ok(State::Running),
            Ok(_) => Ok(State::Waiting),
            Err(error) if error.code == Code::NotFound => Ok(State::Done),
            Err(error) => Err(error.into()),
        }
    })
    .await
}

async fn purge_items(client: &Client, id: &str) -> Result<Range<Instant>> {
    client.purge_account(purge(first_account(id)), &options()).await?;
    let mut before = None;
    watch(async || {
        let left = realm(client, id)
            .await?
            .usage
            .context("the realm has no usage")?
            .items;
        // The call itself may remove the first items.
        Ok(match left {
            0 => State::Done,
            _ if left < *before.get_or_insert(left) => State::Running,
            _ => State::Waiting,
        })
    })
    .await
}

/// The time from the first look that finds the work running to the last. It is empty if the work
/// was too short for that.
async fn watch(mut look: impl AsyncFnMut() -> Result<State>) -> Result<Range<Instant>> {
    let (asked, mut period) = (Instant::now(), None);
    loop {
        let (state, now) = (look().await?, Instant::now());
        match state {
            State::Waiting => {}
            State::Running => period.get_or_insert(now..now).end = now,
            State::Done => return Ok(period.unwrap_or(now..now)),
        }
        ensure!(now - asked < LIMIT, "the work is not done after {LIMIT:?}");
        tokio::time::sleep(PAUSE).await;
    }
}

async fn privacy(client: &Client) -> Result<v1::GetPrivacyStatusResponse, ClientError> {
    client
        .get_privacy_status(v1::GetPrivacyStatusRequest {}, &options())
        .await
}

async fn realm(client: &Client, id: &str) -> Result<v1::Realm, ClientError> {
    let request = v1::GetRealmRequest {
        name: format!("realms/{id}"),
        consistency: None,
    };
    Ok(client
        .get_realm(request, &options())
        .await?
        .realm
        .unwrap_or_default())
}

fn first_account(realm: &str) -> String {
    format!("realms/{realm}/accounts/{}", account_id(0))
}

fn options() -> CallOptions {
    CallOptions::deadline(CALL_LIMIT)
}
