//! The threads that hash, compress and encrypt. The threads of the async runtime must not do that,
//! because they serve a node's requests.

use std::sync::Arc;

use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::BoxFuture;

/// A piece of work that takes some milliseconds.
pub type Work = Box<dyn FnOnce() + Send>;

/// Threads for CPU-bound work. The default is the runtime's pool for blocking work.
#[derive(Clone)]
pub struct Workers(Arc<dyn Fn(Work) -> BoxFuture<'static, ()> + Send + Sync>);

impl Workers {
    /// Workers that pass each piece of work to `run`, and await the future that it returns.
    pub fn new<F>(run: impl Fn(Work) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        Workers(Arc::new(move |work| run(work).boxed()))
    }

    /// Does the work on one of the threads.
    pub(crate) async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let (sender, result) = oneshot::channel();
        // Sending fails if the caller no longer waits.
        self.0(Box::new(move || drop(sender.send(work())))).await;
        result.await.expect("work for a backup has panicked")
    }
}

impl std::fmt::Debug for Workers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Workers")
    }
}

/// Runs a future as a task, so that it goes on while its caller does something else. Dropping the
/// result cancels it.
pub fn spawn_eager<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> impl Future<Output = T> + Send {
    let (task, result) = future.remote_handle();
    tokio::spawn(task);
    result
}
