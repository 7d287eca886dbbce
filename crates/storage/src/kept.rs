//! Kept views: frozen views that stay on disk under a name, and outlive the process.
//!
//! A copy of a large state takes hours. If it is read from a kept view, it can continue after a
//! restart of the node, because the same rows are still there.
//!
//! A kept view pins files that the store no longer needs, including data that was erased since. So
//! its user should release it as soon as possible, and the engine releases it if it [costs too
//! much](must_release_view). Any read may therefore fail with [`EngineError::NotKept`].

use std::time::Duration;

use async_trait::async_trait;

use crate::engine::{EngineError, Usage, View};

/// A kept view (a named on-disk checkpoint) is released once nobody has had it open for this long.
pub const KEPT_VIEW_IDLE_MAX: Duration = Duration::from_secs(86_400);
/// The maximum length of a kept view's name.
const NAME_LEN_MAX: usize = 100;

/// An engine's kept views: named checkpoints that survive a restart. These methods fail with
/// [`EngineError::NotKept`], which does not stop the engine. But damage that is found while reading
/// a view does stop the engine, because the view shares its files with the store.
#[async_trait]
pub trait KeptViews: Send + Sync {
    /// Keeps a view of everything written before the call, and perhaps of some later batches. It
    /// replaces a view of the same name, and is durable when this returns. This costs a flush.
    async fn keep(&self, name: &str) -> Result<Box<dyn View>, EngineError>;

    /// Opens the view that is kept under this name. `None`: it never existed, or was released.
    async fn open(&self, name: &str) -> Result<Option<Box<dyn View>>, EngineError>;

    /// Releases the view of this name, if there is one. Its readers fail from now on.
    async fn release(&self, name: &str) -> Result<(), EngineError>;
}

/// Checks the name of a view, which becomes the name of a directory.
pub fn check_name(name: &str) -> Result<(), EngineError> {
    let valid = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    if (1..=NAME_LEN_MAX).contains(&name.len()) && name.bytes().all(valid) {
        return Ok(());
    }
    Err(EngineError::NotKept {
        message: format!("its name must have 1 to {NAME_LEN_MAX} letters, digits and hyphens"),
    })
}

/// The error of a read from a view that was released.
pub fn released() -> EngineError {
    EngineError::NotKept {
        message: "it was released, perhaps because the disk is running full".into(),
    }
}

/// Whether a view must be released: it was idle for too long, or the disk is nearly full and the
/// view contributes to that. `pinned_bytes` returns the size of the files that only kept views
/// need. That function examines every file, so it is called only if the disk is nearly full.
pub fn must_release_view(idle: Duration, usage: &Usage, pinned_bytes: impl FnOnce() -> u64) -> bool {
    let disk = usage.disk_free_bytes.zip(usage.disk_total_bytes);
    idle >= KEPT_VIEW_IDLE_MAX
        || disk.is_some_and(|(free, total)| free < total / 6 && pinned_bytes() > free / 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_is_released_if_it_is_idle_or_fills_the_disk() {
        let is_released = |idle, free_bytes, pinned_bytes| {
            let usage = Usage {
                disk_free_bytes: Some(free_bytes),
                disk_total_bytes: Some(1_200),
                ..Usage::default()
            };
            must_release_view(idle, &usage, || pinned_bytes)
        };
        assert!(is_released(KEPT_VIEW_IDLE_MAX, 1_000, 0));
        assert!(!is_released(KEPT_VIEW_IDLE_MAX / 2, 200, 500));
        assert!(is_released(Duration::ZERO, 199, 20));
        assert!(!is_released(Duration::ZERO, 199, 19), "that would not help");
    }
}
