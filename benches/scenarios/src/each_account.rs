//! Does something with each of many accounts, several at a time.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::task::JoinSet;

/// Concurrent calls.
const CONCURRENT: u64 = 64;

/// Does `work` for the accounts with the numbers `0..accounts`, and adds up what it returns. Ends
/// with the first failure.
pub(crate) async fn for_each_account<W, F>(accounts: u64, work: W) -> Result<u64, String>
where
    W: Fn(u64) -> F + Clone + Send + 'static,
    F: Future<Output = Result<u64, String>> + Send + 'static,
{
    let next = Arc::new(AtomicU64::new(0));
    let mut workers = JoinSet::new();
    for _ in 0..CONCURRENT.min(accounts) {
        let (work, next) = (work.clone(), next.clone());
        workers.spawn(async move {
            let mut sum = 0;
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= accounts {
                    return Ok::<u64, String>(sum);
                }
                let working = work(number);
                sum += working.await?;
            }
        });
    }
    let mut sum = 0;
    while let Some(worker) = workers.join_next().await {
        sum += worker.map_err(|why| why.to_string())??;
    }
    Ok(sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_account_is_visited_once() {
        let sum = for_each_account(1_000, |number| async move { Ok(number) }).await;
        assert_eq!(sum, Ok(999 * 1_000 / 2));
        let failed = for_each_account(1_000, |number| async move {
            match number {
                500 => Err("it does not exist".to_owned()),
                _ => Ok(1),
            }
        });
        assert_eq!(failed.await, Err("it does not exist".to_owned()));
        assert_eq!(for_each_account(0, |_| async { Ok(1) }).await, Ok(0));
    }
}
