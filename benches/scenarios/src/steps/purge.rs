//! The steps `purge` and `forget`: how long Holdfast takes to remove the items of an account, or
//! erased data from its files, and in how much memory.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_client::{CallOptions, Client, v1};

use super::Turn;
use super::each::{account_name, purge};
use crate::sample::{Figure, mib};
use crate::stores::holdfast::items::realm;
use crate::stores::holdfast::{CALL_LIMIT, client};
use crate::task::block_on;
use crate::usage::memory_bytes;

/// Time between two readings. Reading the memory of a node takes milliseconds.
const PAUSE: Duration = Duration::from_millis(250);
/// Time limit for the removal.
const LIMIT: Duration = Duration::from_secs(600);

impl Turn<'_> {
    pub(super) fn purge(&mut self, row: &str) -> Result<()> {
        let options = CallOptions::deadline(CALL_LIMIT);
        self.removal(
            row,
            async |client| {
                Ok(client
                    .purge_account(purge(account_name(0)), &options)
                    .await
                    .map(drop)?)
            },
            async |client| {
                Ok(realm(client)
                    .await?
                    .usage
                    .context("the realm has no usage")?
                    .items)
            },
        )
    }

    pub(super) fn forget(&mut self, row: &str) -> Result<()> {
        let options = CallOptions::deadline(CALL_LIMIT);
        let left = async |client: &Client| {
            let status = client
                .get_privacy_status(v1::GetPrivacyStatusRequest {}, &options)
                .await?;
            let erasures = status.erasures.unwrap_or_default();
            let is_one_pass = [0, erasures.last_number].contains(&erasures.ordered_number);
            ensure!(is_one_pass, "a pass covers only some erasures: {erasures:?}");
            Ok(erasures.last_number - erasures.clean_number)
        };
        let begin = async |client: &Client| {
            Ok(client
                .forget(v1::ForgetRequest::default(), &options)
                .await
                .map(drop)?)
        };
        self.removal(row, begin, left)
    }

    /// Calls `begin`, and watches the nodes until nothing is `left`.
    fn removal(
        &mut self,
        row: &str,
        begin: impl AsyncFnOnce(&Client) -> Result<()>,
        left: impl AsyncFn(&Client) -> Result<u64>,
    ) -> Result<()> {
        let nodes = self.cluster.meter()?.pids;
        let figures = block_on(async {
            let client = client(&self.cluster.site)?;
            let (began, mut most) = (Instant::now(), 0);
            begin(&client).await?;
            let answered = began.elapsed();
            loop {
                for (_, pid) in &nodes {
                    most = most.max(memory_bytes(*pid)?);
                }
                let left = left(&client).await?;
                if left == 0 {
                    return Ok([
                        (Figure::Slowest, answered.as_secs_f64() * 1e3),
                        (Figure::Seconds, began.elapsed().as_secs_f64()),
                        (Figure::Memory, mib(most)),
                    ]);
                }
                ensure!(began.elapsed() < LIMIT, "{left} are left after {LIMIT:?}");
                tokio::time::sleep(PAUSE).await;
            }
        })?;
        self.report(row, &figures)
    }
}
