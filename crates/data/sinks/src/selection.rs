//! Selects changes by who made them, and ends at a time. The cluster knows nothing of this, so it
//! works with nodes of any release.

use async_trait::async_trait;
use prost_types::Timestamp;

use crate::{Batch, Error, Lines, Sink, Written};

/// Writes only the changes that meet all conditions that are set.
pub struct Selection {
    /// Where they go.
    pub lines: Lines,
    /// The caller that made them.
    pub caller: Option<String>,
    /// The actor in their context.
    pub actor: Option<String>,
    /// The import that made them.
    pub import_id: Option<String>,
    /// They happened before this time. The stream ends once it has passed it.
    pub until: Option<Timestamp>,
}

impl Selection {
    fn is_over(&self, time: Option<Timestamp>) -> bool {
        time.zip(self.until)
            .is_some_and(|(time, until)| (time.seconds, time.nanos) >= (until.seconds, until.nanos))
    }
}

#[async_trait]
impl Sink for Selection {
    async fn write(&mut self, mut batch: Batch) -> Result<Written, Error> {
        let is = |wanted: &Option<String>, found: &str| wanted.as_ref().is_none_or(|wanted| wanted == found);
        batch.changes.retain(|change| {
            is(&self.caller, &change.caller)
                && is(
                    &self.actor,
                    change.context.as_ref().map_or("", |context| &context.actor),
                )
                && is(&self.import_id, &change.import_id)
                && !self.is_over(change.change_time)
        });
        let is_last = self.is_over(batch.complete_time);
        let written = self.lines.write(batch).await?;
        Ok(if is_last { Written::Unwanted } else { written })
    }
}
