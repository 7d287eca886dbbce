//! The leader's scan of all rows, which re-encrypts secrets and deletes expired hashes.
//! [`schema::visit`] has the details.

use holdfast_markers::reached;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::realms;
use holdfast_storage::schema::{self, realm};

use crate::runner::{ScanStep, Task};

/// Runs the scan until there is nothing left to do.
pub(crate) async fn scan_rows(task: &Task) -> Result<(), Failure> {
    if task
        .shard
        .read_applied(|view| realm::read(view, realms::DEFAULT))?
        .is_none()
    {
        return Ok(());
    }
    let visited = task.scan(None, |input, after| {
        let view = &*input.view;
        let ratio = schema::visit::read(view)?.value.fraction_of_all_rows();
        let step = schema::visit::step(view, &input.shard.keys.ring, input.safe_time, after.take())?;
        Ok(step.map(|(mutation, last)| {
            reached!("visit.step-taken");
            *after = last;
            ScanStep::write(mutation).with_progress(ratio)
        }))
    });
    visited.await.map(drop)
}
