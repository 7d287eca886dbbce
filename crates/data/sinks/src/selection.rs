//! Filters changes by caller, actor or import, and stops at a given time. The filter runs in the
//! client.

use async_trait::async_trait;
use holdfast_external::Error;
use prost_types::Timestamp;

use crate::{Batch, Lines, Sink, Written};

/// Writes only the changes that meet all conditions that are set.
pub struct Selection {
    /// The sink for the selected changes.
    pub lines: Lines,
    /// Only changes by this caller.
    pub caller: Option<String>,
    /// Only changes with this actor in their request context.
    pub actor: Option<String>,
    /// Only changes by this import.
    pub import_id: Option<String>,
    /// Only changes before this time. The stream ends once it has passed it.
    pub until: Option<Timestamp>,
}

impl Selection {
    fn is_past_end(&self, time: Option<Timestamp>) -> bool {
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
                && !self.is_past_end(change.change_time)
        });
        let is_last = self.is_past_end(batch.complete_time);
        let written = self.lines.write(batch).await?;
        Ok(if is_last { Written::NoLongerWanted } else { written })
    }
}
