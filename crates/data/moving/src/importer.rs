//! Sends users to the realm, to store or to compare them.
//!
//! A call returns once each item has its result. A broken stream is not resumed: `run` increments
//! the mirror's generation, and rereads the users. So no old item can take effect after a newer
//! one.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::channel::mpsc;
use holdfast_client::{Import, ImportEvent, ImportOptions, new_request_id, v1};
use holdfast_external::AttemptError;
use tokio::time::Instant;

use crate::view::{USERS_PER_PAGE, User};
use crate::{Move, RetryableResult};

/// A stream is replaced at this age, before a node would end it for being idle.
const STREAM_AGE_MAX: Duration = Duration::from_secs(300);

pub(crate) struct Importer<'m> {
    migration: &'m Move,
    /// The mirror generation to write with. `None`: the users are only compared.
    generation: Option<u64>,
    import: Import,
    items: mpsc::UnboundedSender<v1::ImportItem>,
    index: u64,
    opened: Instant,
}

/// The import results of the users whose accounts differed from their rows, by user ID.
pub(crate) type ImportResults = BTreeMap<String, v1::ImportItemResult>;

impl<'m> Importer<'m> {
    /// An importer that connects when the first user is sent.
    pub(crate) fn new(migration: &'m Move, generation: Option<u64>) -> Self {
        let mut options = ImportOptions::new(&migration.realm, new_request_id(), v1::ImportMode::Compare);
        options.window = USERS_PER_PAGE as usize;
        options.stall_timeout = Duration::from_secs(20);
        if generation.is_some() {
            options.mode = v1::ImportMode::Mirror;
            options.patience = Duration::ZERO;
        }
        let (items, source) = mpsc::unbounded();
        let import = migration
            .client
            .import_accounts(options, source)
            .mirroring(generation.unwrap_or(0));
        Importer {
            migration,
            generation,
            import,
            items,
            index: 0,
            opened: Instant::now(),
        }
    }

    pub(crate) async fn send(
        &mut self,
        users: impl IntoIterator<Item = (&String, &User)>,
    ) -> RetryableResult<ImportResults> {
        if self.opened.elapsed() > STREAM_AGE_MAX {
            *self = Importer::new(self.migration, self.generation);
        }
        let users: Vec<_> = users.into_iter().collect();
        for (id, user) in &users {
            let mut item = user.to_import_item(id);
            self.index += 1;
            item.index = self.index;
            self.items
                .unbounded_send(item)
                .map_err(|why| AttemptError::Passing(why.to_string()))?;
        }
        let mut results = ImportResults::new();
        for (id, user) in users {
            let result = self.next_result().await?;
            // An absent user with an invalid ID is no difference, because no such account can
            // exist.
            let is_absent =
                matches!(user, User::Absent { .. }) && result.reason() == v1::Reason::InvalidField;
            if result.action() != v1::ImportAction::Skipped && !is_absent {
                results.insert(id.clone(), result);
            }
        }
        Ok(results)
    }

    async fn next_result(&mut self) -> RetryableResult<v1::ImportItemResult> {
        loop {
            match self.import.next().await {
                Some(Ok(ImportEvent::Result(result))) => return Ok(result),
                Some(Ok(ImportEvent::Resumed { .. })) => {}
                // Mark a missing role as not applied. A stream's errors have an unknown outcome, so
                // they would otherwise be retried.
                Some(Err(mut error)) if error.reason == "ROLE_MISSING" => {
                    error.outcome = holdfast_client::Outcome::NotApplied;
                    return Err(error.into());
                }
                Some(Err(error)) => return Err(AttemptError::Passing(format!("Holdfast: {error}"))),
                None => return Err(AttemptError::Passing("the import has ended early".to_owned())),
            }
        }
    }
}
