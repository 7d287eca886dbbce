//! The leader's visit of all rows. [`schema::visit`] says what it does.

use holdfast_markers::reached;
use holdfast_storage::schema::{self, realm};

use super::Privacy;
use crate::base::budget::Priority;
use crate::base::failure::Failure;
use crate::shard::realms;
use crate::write::proposal;

/// Takes steps until there is nothing to do.
pub(crate) async fn lead(privacy: &Privacy) -> Result<(), Failure> {
    let shard = &privacy.shard;
    let (term, mut after) = (proposal::leading(shard)?, None);
    if !privacy.has_level() || shard.look(|view| realm::read(view, realms::DEFAULT))?.is_none() {
        return Ok(());
    }
    loop {
        let (ring, log_clock, from) = (
            shard.keys.ring.clone(),
            shard.group.state().stamp.millis(),
            after.clone(),
        );
        let level = shard.group.state().feature_level;
        let step = privacy.scan(Priority::Lowest, move |view| {
            schema::visit::step(&**view, &ring, log_clock, level, from)
        });
        let Some((mutation, last)) = step.await? else {
            return Ok(());
        };
        // Otherwise a row has changed, and the step is made again.
        if privacy.writer.mutate(mutation, term).await? {
            reached!("visit.step-taken");
            after = last;
        }
    }
}
