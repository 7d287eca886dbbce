//! The items of an import that have no result yet, and the messages that carry them.
//!
//! Almost all results come from the service. It cannot return one for an item that is too large for
//! any message, or for an item whose result it has forgotten. Sending such an item again would fail
//! each time, so the client creates its result here.

use std::collections::VecDeque;

use holdfast_api::v1;
use prost::Message;
use tonic::Code;

/// Maximum number of items in one message. The service accepts ten times as many.
pub(super) const BATCH_ITEMS_MAX: usize = 100;
/// Maximum size of a message with several items, in bytes: half of the smallest limit that a node
/// can be configured with.
const BATCH_BYTES_MAX: usize = 256 * 1024;
/// Maximum overhead of a message with a single item, in bytes.
const MESSAGE_OVERHEAD_BYTES: usize = 32;
/// Maximum size of all items without a result, in bytes. A single item may be larger.
const WINDOW_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Items without a result, oldest first.
#[derive(Default)]
pub(super) struct PendingItemWindow {
    items: VecDeque<PendingItem>,
    bytes: usize,
    /// The service's message size limit. It is known only after the service has refused a message
    /// as too large.
    message_bytes_max: Option<usize>,
    /// The service's results for the items up to this index have expired.
    forgotten_through: u64,
}

struct PendingItem {
    item: v1::ImportItem,
    bytes: usize,
}

impl PendingItemWindow {
    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Whether there is space for another item, with at most `items_max` in total.
    pub(super) fn has_room(&self, items_max: usize) -> bool {
        self.items.len() < items_max && self.bytes < WINDOW_BYTES_MAX
    }

    /// The index of the oldest item.
    pub(super) fn oldest_index(&self) -> Option<u64> {
        self.items.front().map(|waiting| waiting.item.index)
    }

    pub(super) fn push(&mut self, item: v1::ImportItem) {
        let bytes = item.encoded_len();
        self.bytes += bytes;
        self.items.push_back(PendingItem { item, bytes });
    }

    /// Removes the oldest item, after its result has arrived.
    pub(super) fn pop(&mut self) {
        if let Some(waiting) = self.items.pop_front() {
            self.bytes -= waiting.bytes;
        }
    }

    /// Messages for the items from this position in the window. An item that would make a message
    /// too large starts the next one.
    pub(super) fn batches(&self, from: usize) -> Vec<v1::ImportBatch> {
        let bytes_max = self.message_bytes_max.unwrap_or(usize::MAX).min(BATCH_BYTES_MAX);
        let mut batches: Vec<v1::ImportBatch> = Vec::new();
        let mut bytes = 0;
        for waiting in self.items.range(from..) {
            if self.reason_to_reject_locally(waiting).is_some() {
                continue;
            }
            bytes += waiting.bytes + MESSAGE_OVERHEAD_BYTES;
            match batches.last_mut() {
                Some(batch) if batch.items.len() < BATCH_ITEMS_MAX && bytes <= bytes_max => {
                    batch.items.push(waiting.item.clone());
                }
                _ => {
                    bytes = waiting.bytes + MESSAGE_OVERHEAD_BYTES;
                    batches.push(v1::ImportBatch {
                        items: vec![waiting.item.clone()],
                    });
                }
            }
        }
        batches
    }

    /// If the service cannot return a result for the oldest item (too large, or its result has
    /// expired), creates one locally and removes the item from the window.
    pub(super) fn pop_locally_rejected_item(&mut self) -> Option<v1::ImportItemResult> {
        let oldest = self.items.front()?;
        let (code, reason, message) = self.reason_to_reject_locally(oldest)?;
        let result = v1::ImportItemResult {
            index: oldest.item.index,
            code: code as i32,
            reason: reason.into(),
            message,
            action: v1::ImportAction::Rejected.into(),
            ..v1::ImportItemResult::default()
        };
        self.pop();
        Some(result)
    }

    fn reason_to_reject_locally(&self, waiting: &PendingItem) -> Option<(Code, v1::Reason, String)> {
        if waiting.item.index <= self.forgotten_through {
            let message = "an earlier run completed this item, but its result is no longer known; check \
                           the account";
            return Some((Code::Unknown, v1::Reason::RequestIdExpired, message.to_owned()));
        }
        let limit = self.message_bytes_max?;
        (waiting.bytes + MESSAGE_OVERHEAD_BYTES > limit).then(|| {
            let message = format!(
                "the item has {} bytes, but the service accepts messages of at most {limit} bytes",
                waiting.bytes
            );
            (Code::InvalidArgument, v1::Reason::LimitExceeded, message)
        })
    }

    /// Records that the service refused a message as too large. `said` is the size limit, if the
    /// error included it. Returns whether the known limit became lower.
    pub(super) fn learn_message_limit(&mut self, said: Option<usize>) -> bool {
        // If the limit is unknown, assume that the largest item cannot be sent.
        let largest = self.items.iter().map(|waiting| waiting.bytes).max().unwrap_or(0);
        let limit = said.unwrap_or(largest);
        let news = self.message_bytes_max.is_none_or(|known| limit < known);
        if news {
            self.message_bytes_max = Some(limit);
        }
        news
    }

    /// Records that the service's results up to this index have expired. Returns whether that was
    /// not known yet.
    pub(super) fn mark_expired_through(&mut self, index: u64) -> bool {
        let news = index > self.forgotten_through;
        self.forgotten_through = self.forgotten_through.max(index);
        news
    }
}

#[allow(clippy::unwrap_used)]
#[cfg(test)]
mod tests {
    use super::*;

    fn item(index: u64, bytes: usize) -> v1::ImportItem {
        let account = v1::Account {
            display_name: "x".repeat(bytes),
            ..v1::Account::default()
        };
        v1::ImportItem {
            index,
            account: Some(account),
            ..v1::ImportItem::default()
        }
    }

    fn window_of_sizes(sizes: &[usize]) -> PendingItemWindow {
        let mut window = PendingItemWindow::default();
        for (at, bytes) in sizes.iter().enumerate() {
            window.push(item(at as u64 + 1, *bytes));
        }
        window
    }

    fn batch_indexes(window: &PendingItemWindow, from: usize) -> Vec<Vec<u64>> {
        let indexes = |batch: v1::ImportBatch| batch.items.iter().map(|item| item.index).collect();
        window.batches(from).into_iter().map(indexes).collect()
    }

    #[test]
    fn an_item_that_does_not_fit_begins_a_new_message() {
        let mut sizes = vec![5_000; 10];
        sizes.extend([3_900_000, 5_000]);
        let window = window_of_sizes(&sizes);
        assert_eq!(
            batch_indexes(&window, 0),
            [(1..=10).collect(), vec![11], vec![12]]
        );
        assert_eq!(batch_indexes(&window, 9), [[10], [11], [12]]);
        for batch in window.batches(0) {
            let payload = Some(v1::import_accounts_request::Payload::Batch(batch));
            let message = v1::ImportAccountsRequest { payload };
            assert!(message.encoded_len() < 4 * 1024 * 1024);
        }
    }

    #[test]
    fn the_largest_message_of_the_smallest_limit_fits() {
        let window = window_of_sizes(&[6_000; 250]);
        let batches = window.batches(0);
        assert_eq!(batches.iter().map(|batch| batch.items.len()).sum::<usize>(), 250);
        assert!(batches.iter().all(|batch| batch.encoded_len() < 512 * 1024));
    }

    #[test]
    fn what_no_message_can_carry_is_answered_here_in_its_turn() {
        let mut window = window_of_sizes(&[10, 600_000, 10]);
        assert!(window.learn_message_limit(Some(512 * 1024)));
        assert!(
            !window.learn_message_limit(Some(512 * 1024)),
            "no news the second time"
        );
        assert_eq!(batch_indexes(&window, 0), [[1, 3]]);
        assert_eq!(
            window.pop_locally_rejected_item(),
            None,
            "the first comes from the service"
        );
        window.pop();
        let refused = window.pop_locally_rejected_item().unwrap();
        assert_eq!((refused.index, refused.reason()), (2, v1::Reason::LimitExceeded));
        assert_eq!(window.oldest_index(), Some(3));
    }

    #[test]
    fn a_limit_that_is_not_said_is_found() {
        let mut window = window_of_sizes(&[10, 600_000, 300_000]);
        assert!(window.learn_message_limit(None));
        assert_eq!(batch_indexes(&window, 0), [[1], [3]]);
    }

    #[test]
    fn forgotten_results_are_told_as_unknown() {
        let mut window = window_of_sizes(&[1, 1, 1]);
        assert!(window.mark_expired_through(2));
        assert_eq!(batch_indexes(&window, 0), [[3]]);
        for index in [1, 2] {
            let result = window.pop_locally_rejected_item().unwrap();
            assert_eq!((result.index, result.code), (index, Code::Unknown as i32));
        }
        assert_eq!(window.pop_locally_rejected_item(), None);
    }

    #[test]
    fn there_is_room_for_one_item_of_any_size() {
        let mut window = PendingItemWindow::default();
        assert!(window.has_room(2));
        window.push(item(1, WINDOW_BYTES_MAX));
        assert!(!window.has_room(2));
        window.pop();
        assert!(window.has_room(2));
    }
}
