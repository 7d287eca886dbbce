//! One-time migrations of data from earlier releases. Both belong to feature level 3.

use holdfast_accounts::usage_of;
use holdfast_markers::reached;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::realms::DEFAULT;
use holdfast_node_write::proposal;
use holdfast_storage::schema::{self, passkey_sweep, usage};
use holdfast_types::{AccountId, Feature, Usage, UsageOwner};

use super::fraction_of_accounts_before;
use super::runner::{ScanStep, Task};

/// The most accounts whose storage usage one migration step counts.
const ACCOUNTS_PER_BACKFILL_STEP: usize = 256;

/// Adds the missing lookup rows for passkeys that earlier releases stored. See [`passkey_sweep`].
pub async fn backfill_passkey_lookups(task: &Task) -> Result<(), Failure> {
    if !task.shard.has(Feature::WholePasskeys) || task.shard.read_applied(passkey_sweep::is_complete)? {
        return Ok(());
    }
    task.scan((), |input, ()| {
        Ok(passkey_sweep::step(&*input.view, &input.shard.keys.ring)?.map(ScanStep::write))
    })
    .await
}

/// Adds up the storage usage of accounts that were stored before usage was tracked. Only the
/// default realm can have such accounts.
///
/// The scan sums all accounts in one snapshot. The running usage counter in that snapshot already
/// includes some of this sum, and tracks every later change. So the stored base is the sum minus
/// that counter.
pub async fn backfill_storage_usage(task: &Task) -> Result<(), Failure> {
    let uncounted = task.read(|input| {
        let view = &input.view;
        if !input.state.has(Feature::Usage) || usage::base(&**view, DEFAULT)?.is_some() {
            return Ok(None);
        }
        let grown = usage::usage_since_tracking_began(&**view, DEFAULT, &UsageOwner::Realm)?;
        Ok(schema::realm::read(&**view, DEFAULT)?.map(|realm| (view.clone(), realm.value, grown)))
    });
    let Some((view, realm, grown)) = uncounted.await? else {
        return Ok(());
    };
    let counted = task.scan((None::<AccountId>, Usage::default()), move |_, (last, sum)| {
        let after = last.take();
        for account in
            schema::account::accounts_after(&*view, &realm, after.as_ref()).take(ACCOUNTS_PER_BACKFILL_STEP)
        {
            let account = account?.value;
            *sum = *sum + usage_of(&account);
            *last = Some(account.id);
        }
        Ok(last
            .as_ref()
            .map(|last| ScanStep::default().with_progress(fraction_of_accounts_before(&realm, last))))
    });
    // Items were introduced together with usage tracking, so all of them are already counted.
    let base = Usage {
        items: 0,
        item_bytes: 0,
        ..counted.await?.1 - grown
    };
    reached!("realms.older-accounts-counted");
    let end = ScanStep::write(usage::set_base_usage(DEFAULT, base));
    task.execute(end, proposal::leader_term(&task.shard)?)
        .await
        .map(drop)
}
