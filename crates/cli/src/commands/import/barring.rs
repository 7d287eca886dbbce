//! Restricts an account if a mirror import rejects that account's input line. The line may contain
//! a ban or a new password, so the account must not keep its old access.

use std::collections::VecDeque;
use std::sync::Arc;

use holdfast_client::{Client, ImportEvent, ImportOptions, new_request_id, v1};
use holdfast_import::ACCOUNT_BLOCKED_NOTE;
use holdfast_types::AccountId;
use parking_lot::Mutex;

use crate::terminal::exit::Failure;

pub(super) struct RejectedAccountBlocker {
    client: Client,
    options: ImportOptions,
    generation: u64,
    /// The item index and the account ID of each import item that has no result yet.
    sent: Arc<Mutex<VecDeque<(u64, String)>>>,
}

impl RejectedAccountBlocker {
    pub(super) fn new(client: Client, options: ImportOptions, generation: u64) -> Self {
        RejectedAccountBlocker {
            client,
            options,
            generation,
            sent: Arc::default(),
        }
    }

    /// A callback that records each item as pending. Call it before the item is sent.
    pub(super) fn sent_item_recorder(&self) -> impl Fn(&v1::ImportItem) + use<> {
        let (sent, mirrors) = (self.sent.clone(), self.options.mode == v1::ImportMode::Mirror);
        move |item| {
            if mirrors && AccountId::new(item.account_id.as_str()).is_ok() {
                sent.lock().push_back((item.index, item.account_id.clone()));
            }
        }
    }

    /// The account to block because its line was rejected, which would leave its credentials or
    /// bans outdated. `None` if a later line for that account is pending.
    fn account_to_block(&self, result: &v1::ImportItemResult) -> Option<String> {
        let mut sent = self.sent.lock();
        sent.front().filter(|(index, _)| *index == result.index)?;
        let (_, id) = sent.pop_front()?;
        let is_settled = result.code == 0
            || matches!(
                result.reason(),
                v1::Reason::IdentifierUnavailable | v1::Reason::RequestIdExpired
            );
        (!is_settled && sent.iter().all(|(_, later)| *later != id)).then_some(id)
    }

    /// Blocks the account if its line was rejected, and adds that to the result's message.
    pub(super) async fn block_if_rejected(&self, result: &mut v1::ImportItemResult) -> Result<(), Failure> {
        let Some(account_id) = self.account_to_block(result) else {
            return Ok(());
        };
        let item = v1::ImportItem {
            index: 1,
            account_id,
            source_row: v1::SourceRow::Unreadable.into(),
            ..v1::ImportItem::default()
        };
        let mut options = self.options.clone();
        options.import_id = new_request_id();
        let mut events = self
            .client
            .import_accounts(options, futures::stream::iter([item]))
            .mirroring(self.generation);
        while let Some(event) = Box::pin(events.next()).await {
            let failed = |error| {
                Failure::from(error).hint(format!(
                    "line {} was rejected, and its account may have its old rights; import it again",
                    result.index
                ))
            };
            if let ImportEvent::Result(barred) = event.map_err(failed)? {
                result.message = match barred.code {
                    0 => format!("{}. {ACCOUNT_BLOCKED_NOTE}", result.message),
                    _ => format!(
                        "{}. The account stays as it was: {}",
                        result.message, barred.message
                    ),
                };
            }
        }
        Ok(())
    }
}
