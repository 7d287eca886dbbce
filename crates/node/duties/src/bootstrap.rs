//! Creates the default realm, once.

use holdfast_accounts::normalize::NORMALIZER_VERSION;
use holdfast_machine::{Body, FEATURE_LEVEL};
use holdfast_markers::unlucky;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::write::change::{ReadFreshness, WriteDecision};
use holdfast_node_shard::write::{Writer, feature_level, proposal};
use holdfast_node_shard::{Shard, realms};
use holdfast_storage::schema;
use holdfast_types::LEVEL_MIN;

use super::{PROPOSAL_TIMEOUT, privacy};

/// Creates the default realm if it does not exist. The leader calls this periodically.
pub(crate) async fn create_default_realm(writer: &Writer) -> Result<(), Failure> {
    if realms::is_bootstrapped(&writer.shard, &*writer.shard.group.view())? {
        return Ok(());
    }
    let deadline = Deadline::after(PROPOSAL_TIMEOUT);
    if unlucky!("bootstrap.below-the-floor") {
        return imitate_first_release(&writer.shard, deadline).await;
    }
    // A new cluster is never rolled back, so it gets its level even if a member is silent. The
    // simulation also imitates clusters of the previous release.
    let level = if unlucky!("bootstrap.at-last-release") {
        LEVEL_MIN
    } else {
        FEATURE_LEVEL
    };
    feature_level::raise(&writer.shard, level, deadline).await?;
    match schema::bootstrap::default_realm(NORMALIZER_VERSION, level) {
        Ok(mut mutation) => {
            // The first keys are stored with the realm, so that no secret is ever stored
            // unencrypted. If the root key cannot be used, the alarm says why, and this task
            // retries.
            mutation.extend(privacy::keys::initial_keys_mutation(&writer.shard).await?);
            let created = writer.change("the realm", ReadFreshness::Applied, |view| {
                Ok(match realms::is_bootstrapped(&writer.shard, &**view)? {
                    true => WriteDecision::keep(()),
                    false => WriteDecision::write(mutation.clone(), ()),
                })
            });
            if created.await?.is_written {
                tracing::info!("the default realm was created");
            }
        }
        Err(error) => writer.node.fatal.report(format!(
            "the operating system provides no random numbers: {error}"
        )),
    }
    Ok(())
}

/// For the simulation: creates the realm as the first release did, at feature level 1.
async fn imitate_first_release(shard: &Shard, deadline: Deadline) -> Result<(), Failure> {
    let term = proposal::ready_term(shard)?;
    proposal::require_trusted_clock(shard)?;
    let realm = schema::bootstrap::default_realm(1, 1).expect("the simulation has random numbers");
    let proposed = proposal::propose_entry(shard, Body::Mutate(realm), term, deadline).await;
    proposal::proposal_outcome(proposed).map(drop)
}
