//! The step `batches`: reads of 100 random accounts, or of their purpose keys.

use std::time::Instant;

use anyhow::{Result, ensure};
use holdfast_client::{CallOptions, Client, v1};

use super::Turn;
use super::each::{PURPOSE, account_name};
use super::load::per_operation;
use crate::sample::Figure;
use crate::stores::holdfast::items::REALM;
use crate::stores::holdfast::{CALL_LIMIT, client};
use crate::task::block_on;
use crate::usage::Used;

const CLIENTS: usize = 8;
const BATCH: usize = 100;

impl Turn<'_> {
    /// The figures are per account.
    pub(super) fn batches(&mut self, row: &str, keys: bool) -> Result<()> {
        // The ids are hashes, so neighbours in this list are anywhere in the store.
        let names: Vec<String> = (0..self.accounts()).map(account_name).collect();
        let (meter, length) = (self.cluster.meter()?, self.part.length());
        let (first, began) = (meter.read()?, Instant::now());
        let counts = block_on(async {
            let client = client(&self.cluster.site)?;
            let work = async |whose: usize| {
                let batches = names.chunks(BATCH).cycle().skip(whose).step_by(CLIENTS);
                let mut count = 0;
                for names in batches.take_while(|_| began.elapsed() < length) {
                    ensure!(
                        read(&client, names.to_vec(), keys).await? == names.len(),
                        "some were not found"
                    );
                    count += names.len();
                }
                Ok(count)
            };
            futures::future::try_join_all((0..CLIENTS).map(work)).await
        })?;
        let count = counts.into_iter().sum::<usize>() as f64;
        let mut figures = vec![(Figure::PerSecond, count / began.elapsed().as_secs_f64())];
        figures.extend(per_operation(Used::between(&first, &meter.read()?), count));
        self.report(row, &figures)
    }
}

/// Returns how many were found.
async fn read(client: &Client, names: Vec<String>, keys: bool) -> Result<usize> {
    let (parent, options) = (REALM.to_owned(), CallOptions::deadline(CALL_LIMIT));
    if keys {
        let request = v1::BatchGetPurposeKeysRequest {
            parent,
            names,
            purpose: PURPOSE.into(),
        };
        return Ok(client.batch_get_purpose_keys(request, &options).await?.keys.len());
    }
    let request = v1::BatchGetAccountsRequest {
        parent,
        names,
        ..Default::default()
    };
    Ok(client.batch_get_accounts(request, &options).await?.accounts.len())
}
