//! Each node's use of its root key: it unwraps new data keys, checks that it could still restart,
//! and renews its token for the key service.
//!
//! A running node does not need its root key. So only the periodic check detects a lost root key
//! while the data keys in memory can still be saved.

use std::sync::Arc;
use std::time::Duration;

use holdfast_keys::Token;
use holdfast_node_shard::Shard;
use holdfast_storage::schema::keys;
use tokio::time::{Instant, sleep};

use crate::LOG_CLOCK_TICK;

/// The pause before the root key is tried again after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(3);
/// The longest pause between two renewals of the key service's token. It is short, because the
/// token may be replaced by one that expires sooner.
const RENEWAL_PAUSE_MAX: Duration = Duration::from_secs(30);

/// Unwraps new data keys as they are applied, as long as the node runs.
pub(crate) async fn unwrap_keys(shard: Arc<Shard>) {
    let mut checked = Instant::now();
    while let (applied, Ok(stored)) = (shard.group.applied_index(), shard.read_applied(keys::read)) {
        shard.keys.unwrap_stored(&stored.value).await;
        if shard
            .keys
            .root()
            .is_ok_and(|root| checked.elapsed() >= root.check_every())
        {
            shard.keys.check(&stored.value).await;
            checked = Instant::now();
        }
        if stored.stamp.is_none() && shard.keys.root().is_ok() {
            // A new cluster uses its first data keys immediately. So check for them after each
            // applied log entry.
            let _timeout = shard
                .group
                .wait_applied(applied + 1, Instant::now() + LOG_CLOCK_TICK)
                .await;
        } else if shard.keys.progress().problem.is_some() {
            sleep(RETRY_PAUSE).await;
        } else {
            sleep(LOG_CLOCK_TICK).await;
        }
    }
}

/// Renews this node's tokens for the key services (Vault transit) that hold its root keys. Returns
/// at once if there are none.
pub(crate) async fn renew_tokens(shard: Arc<Shard>) {
    let Ok(root) = shard.keys.root() else { return };
    let mut logged = Vec::new();
    loop {
        let renewed = root.renew_tokens().await;
        if renewed.is_empty() {
            return;
        }
        // Renewal errors raise no alarm here. If a token no longer works, the periodic check of the
        // root key fails and raises one.
        let errors: Vec<_> = renewed.iter().filter_map(|one| one.clone().err()).collect();
        for error in errors.iter().filter(|error| !logged.contains(*error)) {
            tracing::warn!(%error, "this node does not know when its token ends, and keeps trying");
        }
        let warning = renewed.iter().flatten().find_map(Token::warning);
        let is_fine = errors.is_empty() && warning.is_none();
        shard.keys.note_token_warning(warning);
        let pause_max = if is_fine { RENEWAL_PAUSE_MAX } else { RETRY_PAUSE };
        let pause = renewed
            .iter()
            .flatten()
            .filter_map(Token::renew_after)
            .fold(pause_max, Duration::min);
        logged = errors;
        sleep(pause).await;
    }
}
