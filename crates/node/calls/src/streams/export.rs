//! ExportAccounts: streams the accounts of one consistent snapshot.
//!
//! The header has the view's position in the change log and the realm's rules. Batches follow as
//! fast as the caller reads them. A batch is sent every few seconds even if nothing matches the
//! caller's filter. Otherwise the caller could not distinguish a long search from a node that
//! hangs. An open view keeps compaction from removing old rows, so the node ends an export that the
//! caller does not read.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use crate::access;
use crate::call::Call;
use futures::Stream;
use holdfast_accounts::Versioned;
use holdfast_api::methods;
use holdfast_markers::crash_point;
use holdfast_node_base::admission::Permit;
use holdfast_node_base::budget::Priority;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::legal_holds::HoldRedactor;
use holdfast_node_shard::reads::{FreshView, ROWS_PER_YIELD, fresh_view};
use holdfast_node_shard::{SHARD, realms};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema;
use holdfast_types::{AccountId, Realm};
use holdfast_wire::convert::reads::ExportAccounts;
use holdfast_wire::convert::{accounts as messages, realms as realm_messages};
use holdfast_wire::status::{OutcomeView, Problem};
use holdfast_wire::v1;
use holdfast_wire::v1::export_accounts_response::Payload;
use prost::Message;
use tokio::time::Instant;
use tonic::Status;
use tracing::Instrument;

use super::outbox::Outbox;
use super::secrets::SecretReader;
use crate::streams::Streams;

/// The response stream of an export.
pub type ExportStream = Pin<Box<dyn Stream<Item = Result<v1::ExportAccountsResponse, Status>> + Send>>;

/// A batch is sent once it has this many bytes, or after [`BATCH_INTERVAL`].
const BATCH_BYTES: usize = 1024 * 1024;
/// A batch is sent after this long, even if it is empty.
const BATCH_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of unread batches.
const UNREAD_BATCHES_MAX: usize = 2;
/// How long a caller may take to read one batch.
const CALLER_READ_TIMEOUT: Duration = Duration::from_secs(120);
/// How long an export waits for a storage snapshot that is fresh enough.
const FRESH_VIEW_TIMEOUT: Duration = Duration::from_secs(15);

/// Starts an ExportAccounts stream.
pub async fn start(
    streams: &Arc<Streams>,
    export: ExportAccounts,
    call: &Call,
    permit: Option<Permit>,
) -> Result<ExportStream, Failure> {
    let fresh = fresh_view(
        &streams.shard,
        &export.freshness,
        call.deadline.at_most(FRESH_VIEW_TIMEOUT),
    )
    .await?;
    let realm = realms::by_name(&streams.shard, &fresh.view, &export.realm)?;
    let secrets = export
        .include_secrets
        .then(|| SecretReader::open(&streams.shard, &realm, &call.caller))
        .transpose()?;
    let outbox = Outbox::new(UNREAD_BATCHES_MAX, CALLER_READ_TIMEOUT);
    let answers = outbox.response_stream(streams.shard.clone());
    let work = {
        let (streams, call) = (streams.clone(), call.clone());
        async move {
            // `send_accounts` owns the storage snapshot, so it is released without waiting for the
            // caller to read the last batches.
            let export = Box::pin(send_accounts(
                &streams, fresh, realm, export, secrets, &call, &outbox,
            ));
            let export =
                access::run_while_authorized(&streams.shard, methods::EXPORT_ACCOUNTS.callers, &call, export);
            let ended = outbox.produce_and_wait_until_read(&streams.shard, export).await;
            outbox.end(ended);
            drop(permit);
        }
    };
    streams.node.tasks.spawn(work.in_current_span());
    Ok(Box::pin(answers))
}

async fn send_accounts(
    streams: &Streams,
    fresh: FreshView,
    realm: Arc<Versioned<Realm>>,
    export: ExportAccounts,
    secrets: Option<SecretReader>,
    call: &Call,
    outbox: &Outbox<v1::ExportAccountsResponse>,
) -> Result<(), Failure> {
    let position = v1::ShardPosition {
        shard: SHARD.0,
        epoch: streams.shard.group.state().epoch.0,
        log_index: fresh.index,
    };
    let header = v1::ExportHeader {
        positions: vec![position],
        secrets: secrets.is_some(),
        consistency_token: streams.shard.token(realm.value.number, fresh.index),
        realm: Some(realm_messages::to_message(&realm.value)),
    };
    outbox
        .send(response_with_payload(Payload::Header(header)))
        .await?;
    crash_point!("export.begun").await;
    let export = Arc::new(export);
    let mut builder = BatchBuilder::new(Instant::now());
    loop {
        let read = {
            let (view, realm, export) = (fresh.view.clone(), realm.clone(), export.clone());
            let secrets = secrets.clone();
            move |builder: &mut BatchBuilder| builder.read(&view, &realm.value, &export, secrets.as_ref())
        };
        let (returned, has_more) = streams.node.budget.run(Priority::Lowest, builder, read).await;
        builder = returned;
        let has_more = has_more.map_err(|error| streams.shard.stop_on_unreadable_row(&error))?;
        let now = Instant::now();
        let is_last = !has_more && !builder.batch.accounts.is_empty();
        if builder.is_due(now) || is_last {
            secrets
                .iter()
                .try_for_each(|secrets| secrets.require_role(&streams.shard))?;
            HoldRedactor::of(&streams.shard, &call.caller, Some(&realm.value.id))
                .redact(&mut builder.batch.accounts);
            outbox
                .send(response_with_payload(Payload::Batch(builder.take(now))))
                .await?;
        }
        if !has_more {
            return Ok(());
        }
        if call.deadline.has_passed() {
            return Err(Problem::deadline(OutcomeView::NotApplied).into());
        }
        tokio::task::yield_now().await;
    }
}

fn response_with_payload(payload: Payload) -> v1::ExportAccountsResponse {
    v1::ExportAccountsResponse {
        payload: Some(payload),
    }
}

/// The batch that is being filled.
struct BatchBuilder {
    batch: v1::ExportBatch,
    bytes: usize,
    since: Instant,
    /// The last account that was read, for this batch or an earlier one.
    last: Option<AccountId>,
}

impl BatchBuilder {
    fn new(now: Instant) -> Self {
        BatchBuilder {
            batch: v1::ExportBatch::default(),
            bytes: 0,
            since: now,
            last: None,
        }
    }

    /// Reads the next accounts, until the batch is full or it is time to yield to other streams.
    /// Returns whether there may be more.
    fn read(
        &mut self,
        view: &Arc<dyn View>,
        realm: &Realm,
        export: &ExportAccounts,
        secrets: Option<&SecretReader>,
    ) -> Result<bool, EngineError> {
        let mut rows = schema::account::accounts_after(&**view, realm, self.last.as_ref());
        for _ in 0..ROWS_PER_YIELD {
            let Some(row) = rows.next().transpose()? else {
                return Ok(false);
            };
            let account = row.value;
            self.last = Some(account.id.clone());
            if export.states.contains(&account.state()) {
                if let Some(secrets) = secrets {
                    let secrets = secrets.read_secrets(view, &account.id)?;
                    self.bytes += secrets.encoded_len();
                    self.batch.secrets.push(secrets);
                }
                self.add(export.mask.apply(messages::to_message(&realm.id, account)));
            }
            if self.bytes >= BATCH_BYTES {
                break;
            }
        }
        Ok(true)
    }

    fn add(&mut self, account: v1::Account) {
        self.bytes += account.encoded_len();
        self.batch.accounts.push(account);
    }

    fn is_due(&self, now: Instant) -> bool {
        self.bytes >= BATCH_BYTES || now.duration_since(self.since) >= BATCH_INTERVAL
    }

    fn take(&mut self, now: Instant) -> v1::ExportBatch {
        self.bytes = 0;
        self.since = now;
        std::mem::take(&mut self.batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_sent_after_a_while_even_if_it_is_empty() {
        let begun = Instant::now();
        let mut builder = BatchBuilder::new(begun);
        assert!(!builder.is_due(begun));
        assert!(builder.is_due(begun + BATCH_INTERVAL));
        assert!(builder.take(begun + BATCH_INTERVAL).accounts.is_empty());
        assert!(
            !builder.is_due(begun + BATCH_INTERVAL),
            "the next one begins then"
        );
        let large = v1::Account {
            display_name: "x".repeat(BATCH_BYTES),
            ..v1::Account::default()
        };
        builder.add(large);
        assert!(builder.is_due(begun + BATCH_INTERVAL));
    }
}
