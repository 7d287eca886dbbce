//! Compares all users with their accounts, for `check` and `verify`.
//!
//! One connection reads the pages. Several are converted and compared at once, each on a stream of
//! its own, because a node works through one stream in order.

use std::cell::RefCell;
use std::rc::Rc;

use futures::{Stream, TryStreamExt, stream};

use crate::RetryableResult;
use crate::importer::{ImportResults, Importer};
use crate::session::Session;
use crate::view::Users;

/// The most import streams used at once: half of what a node allows by default. `run` needs two
/// more.
const IMPORT_STREAMS_MAX: usize = 8;

impl Session<'_> {
    /// The pages of the view with their results, in order.
    ///
    /// Between two pages, the caller must not query this connection. That would deadlock: the
    /// response would wait behind the rows of a later page, which are read only while the stream is
    /// polled.
    pub(crate) fn pages_with_comparison_results(
        &self,
    ) -> impl Stream<Item = RetryableResult<(Users, ImportResults)>> + Unpin {
        let Session {
            db, view, migration, ..
        } = self;
        let pages = stream::try_unfold(Some(None::<String>), move |after| async move {
            let Some(after) = after else {
                return RetryableResult::Ok(None);
            };
            let (rows, last) = view.read_page_rows_throttled(db, after.as_deref()).await?;
            Ok(Some((rows, last.map(Some))))
        });
        let idle = Rc::new(RefCell::new(Vec::new()));
        let compared = pages.map_ok(move |rows| {
            let idle = idle.clone();
            Box::pin(async move {
                let users = view.convert_rows(rows).await?;
                let mut comparer = idle
                    .borrow_mut()
                    .pop()
                    .unwrap_or_else(|| Importer::new(migration, None));
                let results = comparer.send(&users).await?;
                idle.borrow_mut().push(comparer);
                Ok((users, results))
            })
        });
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Box::pin(compared.try_buffered((cores + 1).min(IMPORT_STREAMS_MAX)))
    }
}
