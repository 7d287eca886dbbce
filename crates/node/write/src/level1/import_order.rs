//! Orders the items of an import stream at feature level 1. At higher levels, items are sent in
//! batches that keep their order.
//!
//! Many items are in progress at once, and the leader may finish them in any order. That order must
//! not decide which of two items for the same account wins. So an item waits until all earlier
//! items of its account are finished. It also waits for earlier items with one of its identifiers,
//! so that the first of them gets it.
//!
//! IDs and identifiers are compared without case and punctuation, because the realm's rules may
//! treat such spellings as the same. An item that waits without need is only a little slower.

use std::collections::HashMap;

use holdfast_wire::v1;
use tokio::sync::watch;

use crate::level1::latches::hash_key;

/// Maps each account ID and identifier in an import stream to the latest item that may change it.
#[derive(Default)]
pub struct ImportOrder {
    /// For each key, whether the newest item with this key is finished.
    newest: HashMap<u64, watch::Receiver<bool>>,
    /// The size of `newest` at which finished items are pruned.
    prune_at: usize,
}

/// One item's position in the order: the earlier items that it must wait for.
pub struct ItemDependencies {
    earlier: Vec<watch::Receiver<bool>>,
    finished: watch::Sender<bool>,
}

impl ImportOrder {
    /// Adds the next item of the stream.
    pub fn add(&mut self, item: &v1::ImportItem) -> ItemDependencies {
        if self.newest.len() >= self.prune_at {
            self.newest.retain(|_, finished| !*finished.borrow());
            self.prune_at = self.newest.len() * 2 + 64;
        }
        let keys = conflict_keys(item);
        let earlier = keys.iter().filter_map(|key| self.newest.get(key).cloned());
        let earlier = earlier.collect();
        let (finished, watched) = watch::channel(false);
        for key in keys {
            self.newest.insert(key, watched.clone());
        }
        ItemDependencies { earlier, finished }
    }
}

impl ItemDependencies {
    /// Waits until the earlier items with the same keys are finished. If one of them fails without
    /// a final result, this never returns. The failure ends the stream, and both items are sent
    /// again, so the later one must not have taken effect by then.
    pub async fn wait(&mut self) {
        for earlier in &mut self.earlier {
            let failed = earlier.wait_for(|finished| *finished).await.is_err();
            if failed {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Marks this item as finished, which lets later items with the same keys begin.
    pub fn finish(&self) {
        self.finished.send_replace(true);
    }
}

/// The hashes of the account's ID and identifiers. Two keys with the same hash are harmless.
fn conflict_keys(item: &v1::ImportItem) -> Vec<u64> {
    let account = (!item.account_id.is_empty()).then(|| hash_key(lowercase_alphanumerics(&item.account_id)));
    let identifiers = item.account.iter().flat_map(|account| &account.identifiers);
    let identifiers = identifiers.map(|one| {
        hash_key((
            one.kind,
            lowercase_alphanumerics(&one.issuer),
            lowercase_alphanumerics(&one.value),
        ))
    });
    account.into_iter().chain(identifiers).collect()
}

fn lowercase_alphanumerics(text: &str) -> String {
    let letters = text.chars().filter(|c| c.is_alphanumeric());
    letters.flat_map(char::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn item(account_id: &str, email: &str) -> v1::ImportItem {
        let identifier = v1::Identifier {
            kind: v1::IdentifierKind::Email.into(),
            value: email.into(),
            ..v1::Identifier::default()
        };
        let account = v1::Account {
            // The same identifier twice must not make an item wait for itself.
            identifiers: vec![identifier.clone(), identifier],
            ..v1::Account::default()
        };
        v1::ImportItem {
            index: 1,
            account_id: account_id.into(),
            account: Some(account),
            ..v1::ImportItem::default()
        }
    }

    #[test]
    fn an_item_waits_for_earlier_ones_with_its_account_or_identifier() {
        let mut order = ImportOrder::default();
        let mut first = order.add(&item("ann", "ann@example.com"));
        let mut same_account = order.add(&item("ann", "new@example.com"));
        let mut same_email = order.add(&item("", "Ann@example.com"));
        let mut other = order.add(&item("ben", "ben@example.com"));
        assert!(first.wait().now_or_never().is_some());
        assert!(other.wait().now_or_never().is_some());
        assert!(same_account.wait().now_or_never().is_none());
        assert!(same_email.wait().now_or_never().is_none());
        first.finish();
        assert!(same_account.wait().now_or_never().is_some());
        assert!(same_email.wait().now_or_never().is_some());
    }

    #[test]
    fn an_item_never_overtakes_one_that_failed() {
        let mut order = ImportOrder::default();
        drop(order.add(&item("ann", "ann@example.com")));
        let mut second = order.add(&item("ann", "ann@example.com"));
        assert!(second.wait().now_or_never().is_none());
    }

    #[test]
    fn finished_items_are_forgotten() {
        let mut order = ImportOrder::default();
        for number in 0..10_000 {
            order.add(&item(&number.to_string(), "")).finish();
        }
        assert!(order.newest.len() < 100, "{}", order.newest.len());
    }
}
