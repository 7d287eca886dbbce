//! Creates the default realm, once.

use holdfast_accounts::normalize::NORMALIZER_VERSION;
use holdfast_machine::FEATURE_LEVEL;
use holdfast_markers::unlucky;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::realms;
use holdfast_node_write::change::{ReadFreshness, WriteDecision};
use holdfast_node_write::{Writer, feature_level};
use holdfast_storage::schema;
use holdfast_wire::status::Reason;

use super::{PROPOSAL_TIMEOUT, privacy};

/// Creates the default realm if it does not exist. The leader calls this periodically.
pub async fn create_default_realm(writer: &Writer) -> Result<(), Failure> {
    if realms::is_bootstrapped(&writer.shard, &*writer.shard.group.view())? {
        return Ok(());
    }
    let mut has_level = false;
    let realm = if unlucky!("bootstrap.at-level-1") {
        // The simulation imitates clusters whose upgrade is unfinished.
        schema::bootstrap::default_realm(1, 1)
    } else if unlucky!("bootstrap.at-last-release") {
        feature_level::raise(
            &writer.shard,
            FEATURE_LEVEL - 1,
            Deadline::after(PROPOSAL_TIMEOUT),
        )
        .await?;
        has_level = true;
        schema::bootstrap::default_realm(NORMALIZER_VERSION, FEATURE_LEVEL - 1)
    } else {
        // A new cluster is never rolled back to an earlier release, so raise its feature level at
        // once. The default realm then need not support the identifier normalization of release
        // 0.1.0.
        let deadline = Deadline::after(PROPOSAL_TIMEOUT);
        let oldest_normalizer = match feature_level::finalize(writer, deadline).await {
            Ok(_) => NORMALIZER_VERSION,
            // An initial member runs release 0.1.0, or has not been started yet.
            Err(failure) if failure.reason() == Reason::UpgradeUnfinished => 1,
            // After any other failure, this task runs again, on this node or on the next leader.
            Err(failure) => return Err(failure),
        };
        has_level = oldest_normalizer == NORMALIZER_VERSION;
        schema::bootstrap::default_realm(oldest_normalizer, FEATURE_LEVEL)
    };
    match realm {
        Ok(mut mutation) => {
            if has_level {
                // The first keys are stored with the realm, so that no secret is ever stored
                // unencrypted. If the root key cannot be used, the alarm says why, and this task
                // retries.
                mutation.extend(privacy::keys::initial_keys_mutation(&writer.shard).await?);
            }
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
