//! Shows whether a read is waiting for this node to catch up with the leader.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

tokio::task_local! {
    /// The catch-up timer of the read that the current task serves.
    static CURRENT_READ: CatchUp;
}

/// Records when a read began to wait for this node to apply the log.
#[derive(Debug, Clone, Default)]
pub struct CatchUp(Arc<Mutex<Option<Instant>>>);

impl CatchUp {
    /// Runs a read, and records when it waits for this node to apply the log.
    pub fn observe<F: Future>(&self, read: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT_READ.scope(self.clone(), read)
    }

    /// Completes once the read passed to [`Self::observe`] has waited longer than `patience` for
    /// this node to apply the log.
    pub async fn wait_until_read_stalled(&self, patience: Duration) {
        loop {
            let waited = self.0.lock().map_or(Duration::ZERO, |since| since.elapsed());
            if waited >= patience {
                return;
            }
            tokio::time::sleep(patience - waited).await;
        }
    }
}

/// Marks the current read as waiting until this is dropped.
pub(crate) struct CatchUpWaitGuard(Option<CatchUp>);

impl CatchUpWaitGuard {
    pub(crate) fn begin() -> Self {
        let read = CURRENT_READ.try_with(CatchUp::clone).ok();
        if let Some(read) = &read {
            *read.0.lock() = Some(Instant::now());
        }
        CatchUpWaitGuard(read)
    }
}

impl Drop for CatchUpWaitGuard {
    fn drop(&mut self) {
        if let Some(read) = &self.0 {
            *read.0.lock() = None;
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_long_wait_without_a_break_is_noticed() {
        const TIMEOUT: Duration = Duration::from_millis(200);
        const SHORT_WAIT: Duration = Duration::from_millis(1);
        let catch_up = CatchUp::default();
        let read = catch_up.observe(async {
            tokio::time::sleep(TIMEOUT + SHORT_WAIT).await;
            for wait in [SHORT_WAIT, SHORT_WAIT, Duration::from_secs(60)] {
                let _waiting = CatchUpWaitGuard::begin();
                tokio::time::sleep(wait).await;
            }
        });
        let began = Instant::now();
        tokio::select! {
            () = read => panic!("the last wait was not noticed"),
            () = catch_up.wait_until_read_stalled(TIMEOUT) => {}
        }
        assert!(began.elapsed() >= TIMEOUT * 2, "{:?}", began.elapsed());
    }
}
