//! The steps that undo a job and look back, and the backups that they need.

use std::fs;
use std::time::SystemTime;

use anyhow::{Context, Result};
use futures::{StreamExt, TryStreamExt};
use holdfast_client::{CallOptions, v1};

use super::command::Call;
use super::{Step, Turn};
use crate::cluster::Nodes;
use crate::sample::Figure;
use crate::stores::holdfast::{CALL_LIMIT, client};
use crate::task::block_on;

/// The file with a moment after the full backup.
const MOMENT: &str = "backed-up";

impl Turn<'_> {
    /// Begins only now, because the log of the fill would double the disk.
    pub(super) fn archive(&mut self) -> Result<()> {
        let site = self.cluster.site.clone();
        let place = site.home.join("backups");
        fs::create_dir(&place)?;
        for id in site.layout.initial_member_ids() {
            let config = site.node(id).config();
            let section =
                format!("\n[backup]\nplace = {place:?}\nlog_interval_seconds = 1\nrate_mb_max = 1000\n");
            fs::write(&config, fs::read_to_string(&config)? + &section)?;
        }
        self.take_all(&[Step::Stop { nodes: Nodes::All }, Step::Start {}])?;
        self.call(&Call {
            command: "backup list backups --output json".into(),
            until: Some("rows_digest".into()),
            ..Call::default()
        })?;
        Ok(fs::write(
            site.home.join(MOMENT),
            prost_types::Timestamp::from(SystemTime::now()).to_string(),
        )?)
    }

    /// Overwrites an attribute of accounts that are scattered over all files.
    pub(super) fn overwrite(&mut self, accounts: u64) -> Result<()> {
        self.cluster.last_seed += 1;
        let (population, actor) = (
            self.options(self.accounts(), 1).population(),
            format!("job{}", self.cluster.last_seed),
        );
        let request = |number| {
            let mut request = v1::UpdateAccountRequest::default();
            request.account.get_or_insert_default().name =
                format!("realms/default/accounts/{}", population.id(number));
            request.set_attributes.entry("plan".into()).or_default().value =
                Some(v1::attribute::Value::StringValue(actor.clone()));
            request.context.get_or_insert_default().actor.clone_from(&actor);
            request
        };
        block_on(async {
            let (client, options) = (
                client(&self.cluster.site)?.gathering(),
                CallOptions::deadline(CALL_LIMIT),
            );
            let numbers = futures::stream::iter(0..accounts.min(self.accounts()));
            let calls = numbers.map(|number| client.update_account(request(number), &options));
            Ok(calls.buffer_unordered(128).map_ok(drop).try_collect().await?)
        })
    }

    fn moment(&self) -> Result<String> {
        fs::read_to_string(self.cluster.site.home.join(MOMENT)).context("the step `archive` must come first")
    }

    /// The command that undoes the last job. It fails unless all is reverted.
    pub(super) fn undo_command(&self) -> Result<String> {
        let (job, since) = (self.cluster.last_seed, self.moment()?);
        Ok(format!(
            "undo backups --by-actor job{job} --since {since} --apply --quiet \
             --accept-no-feed tokens,cookies,credit,bench_visits"
        ))
    }

    pub(super) fn undo(&mut self, row: &str) -> Result<()> {
        self.wait_until_idle()?;
        self.call(&Call {
            row: Some(row.into()),
            command: self.undo_command()?,
            ..Call::default()
        })
    }

    pub(super) fn look_back(&mut self, row: &str) -> Result<()> {
        let id = self.options(self.accounts(), 1).population().id(0);
        let words = format!("account past {id} backups --at {} --output json", self.moment()?);
        let mut files = None;
        let mut figures = self.timed(|turn| {
            let output = super::command::run(&turn.cluster.site, &words, &|| false)?.output;
            files = serde_json::from_str::<serde_json::Value>(&output)?["backup_files_read"].as_f64();
            Ok(())
        })?;
        figures.push((
            Figure::BackupFiles,
            files.context("the command has not counted its files")?,
        ));
        self.report(row, &figures)
    }
}
