//! The leader's part in removing erased data from the members' files.
//!
//! A *round* covers all erasures so far. It waits until their items are deleted, redacts the text
//! about them in the change log and the audit log, and orders an erasure compaction. The erasures
//! are *clean* once every member has finished that compaction. A member that is down delays this,
//! but not the later rounds of the others.

use holdfast_markers::{planted, reached};
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::write::proposal;
use holdfast_storage::schema;
use holdfast_storage::schema::ledger::{self, Order};
use holdfast_storage::schema::redaction::{self, Progress};
use holdfast_wire::v1;

use super::{Privacy, Stage, update_erasure_stages};
use crate::LOG_CLOCK_TICK;
use crate::runner::{ScanStep, Task};

/// The most requests for an erasure compaction that are remembered while backups may still hold the
/// erased data.
const REMEMBERED_COMPACTIONS_MAX: usize = 400;

/// If an erasure compaction is due, removes what is left of the erased data from the state, and
/// then tells the members to run that compaction.
pub(crate) async fn order_erasure_compaction_if_due(privacy: &Privacy, task: &Task) -> Result<(), Failure> {
    let (shard, stages) = (&privacy.shard, privacy.stages()?);
    let number = shard.read_applied(ledger::last)?;
    let ordered = stages.order().number;
    if number <= ordered {
        return Ok(());
    }
    let log_clock = || shard.group.state().stamp.millis();
    let time_of = |number| {
        shard.read_applied(|view| {
            let stamp = ledger::entry(view, number)?.map(|entry| entry.stamp);
            Ok(schema::clock::corrections(view)?.time_of(stamp.unwrap_or_default()))
        })
    };
    if stages.asked <= ordered
        && log_clock() < time_of(ordered + 1)?.plus(shard.node.config.erasure.pass_after_s * 1_000)
    {
        return Ok(());
    }
    update_erasure_stages(&privacy.writer, |stages| stages.begun = stages.begun.max(number)).await?;
    loop {
        let rows_are_left = task
            .read(move |input| {
                redaction::has_purged_rows_to_delete(&input.view, number, input.state.stamp.millis())
            })
            .await?;
        let why = "the items of purged accounts, or the rows of a purged realm, are still being deleted";
        privacy.set_erasure_blocker(Stage::Ordered, rows_are_left.then(|| why.to_owned()));
        if !rows_are_left {
            break;
        }
        task.pause(LOG_CLOCK_TICK).await;
        proposal::leader_term(shard)?;
    }
    task.scan(
        Progress::through(shard.group.applied_index()),
        |input, progress| Ok(redaction::step(&input.view, progress)?.map(ScanStep::write)),
    )
    .await?;
    let order = Order {
        number,
        log_index: shard.group.applied_index(),
    };
    let ordered = update_erasure_stages(&privacy.writer, |stages| {
        if stages.order().number < number {
            // Drop the compaction requests whose erased data is gone from all backups, except the
            // newest. That one is needed to notice if an older backup reappears.
            stages.orders.retain(|earlier| earlier.number >= stages.settled);
            // If too many compaction requests are stored, drop one. The erasures that it covered
            // are then reported as final only when those of the new request are.
            if stages.orders.len() >= REMEMBERED_COMPACTIONS_MAX {
                stages.orders.pop();
            }
            stages.orders.push(order);
        }
    });
    ordered.await?;
    reached!("erasure.pass-ordered");
    tracing::info!(
        number,
        "the members were told to remove erased data from their files"
    );
    Ok(())
}

/// Marks erasures as clean (gone from all data files) once all members have finished their erasure
/// compaction.
pub(crate) async fn mark_compacted_erasures(privacy: &Privacy) -> Result<(), Failure> {
    let stages = privacy.stages()?;
    let ordered = stages.order().number;
    if ordered <= stages.clean {
        privacy.set_erasure_blocker(Stage::Clean, None);
        return Ok(());
    }
    let Some(mut members) = privacy.privacy_statuses_if_membership_unchanged().await else {
        return Ok(());
    };
    members.retain(|member| member.privacy.is_some() || !planted!("absent-member-counts-as-clean"));
    let clean_of = |member: &v1::MemberPrivacy| member.privacy.as_ref().map_or(0, |one| one.clean_number);
    let late = members
        .iter()
        .filter(|member| clean_of(member) < ordered)
        .map(|member| {
            let why = member
                .privacy
                .as_ref()
                .map_or(&member.error, |one| &one.pass_obstacle);
            format!(
                "node {} has not finished its erasure compaction{}{why}",
                member.node_id,
                if why.is_empty() { "" } else { ": " }
            )
        });
    let late: Vec<String> = late.collect();
    privacy.set_erasure_blocker(Stage::Clean, (!late.is_empty()).then(|| late.join("; ")));
    let clean = members.iter().map(clean_of).min().unwrap_or(0).min(ordered);
    if clean > stages.clean {
        update_erasure_stages(&privacy.writer, |stages| stages.clean = stages.clean.max(clean)).await?;
        reached!("erasure.clean");
        tracing::info!(
            number = clean,
            "all members have removed erased data from their files"
        );
    }
    Ok(())
}
