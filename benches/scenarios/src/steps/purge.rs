//! The step `purge`: how long Holdfast takes to remove the items of an account, and in how much
//! memory.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_client::{CallOptions, v1};

use super::Turn;
use crate::items::account_id;
use crate::sample::{Figure, mib};
use crate::stores::holdfast::items::{REALM, realm};
use crate::stores::holdfast::{CALL_LIMIT, client};
use crate::task::block_on;
use crate::usage::memory_bytes;

/// Time between two readings. Reading the memory of a node takes milliseconds.
const PAUSE: Duration = Duration::from_millis(250);
/// Time limit for the removal.
const LIMIT: Duration = Duration::from_secs(600);

impl Turn<'_> {
    pub(super) fn purge(&mut self, row: &str) -> Result<()> {
        let request = v1::PurgeAccountRequest {
            name: format!("{REALM}/accounts/{}", account_id(0)),
            context: Some(v1::RequestContext {
                reason: "benchmark".to_owned(),
                ..Default::default()
            }),
            ..Default::default()
        };
        let nodes = self.cluster.meter()?.pids;
        let figures = block_on(async {
            let client = client(&self.cluster.site)?;
            let (began, mut most) = (Instant::now(), 0);
            client
                .purge_account(request, &CallOptions::deadline(CALL_LIMIT))
                .await?;
            let answered = began.elapsed();
            loop {
                for (_, pid) in &nodes {
                    most = most.max(memory_bytes(*pid)?);
                }
                let left = realm(&client)
                    .await?
                    .usage
                    .context("the realm has no usage")?
                    .items;
                if left == 0 {
                    return Ok([
                        (Figure::Slowest, answered.as_secs_f64() * 1e3),
                        (Figure::Seconds, began.elapsed().as_secs_f64()),
                        (Figure::Memory, mib(most)),
                    ]);
                }
                ensure!(began.elapsed() < LIMIT, "{left} items are left after {LIMIT:?}");
                tokio::time::sleep(PAUSE).await;
            }
        })?;
        self.report(row, &figures)
    }
}
