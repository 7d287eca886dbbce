//! Builds the search indexes of realms in the background, and deletes the rows of those that were
//! dropped. The leader visits all accounts in small steps (see [`schema::sweep`]), between which
//! other writes go on. Another leader continues where this one has stopped. After an upgrade, it
//! gives claims to older passkeys in the same way (see [`schema::passkey_sweep`]).

use holdfast_accounts::SAFEGUARDS_LEVEL;
use holdfast_storage::engine::View;
use holdfast_storage::schema;
use holdfast_types::RealmNumber;

use crate::base::failure::Failure;
use crate::shard::realms;
use crate::write::Writer;

/// Carries out the sweeps that are due. Returns early if a step fails; the next call continues.
pub(crate) async fn sweep(writer: &Writer) {
    let view = writer.shard.group.view();
    let realms: Result<Vec<_>, _> = schema::realm::all(&*view).collect();
    drop(view);
    let realms = match realms {
        Ok(realms) => realms,
        Err(error) => return drop(writer.shard.stop_on_unreadable_row(&error)),
    };
    for realm in realms {
        if realm.value.config.search.sweeping {
            while let Ok(true) = step(writer, realm.value.number).await {}
        }
    }
    if writer.shard.group.state().feature_level >= SAFEGUARDS_LEVEL {
        while let Ok(true) = writer.sweep_step(schema::passkey_sweep::step).await {}
    }
}

/// Carries out the next step of a realm's sweep. Returns whether there may be another one.
async fn step(writer: &Writer, number: RealmNumber) -> Result<bool, Failure> {
    let realm = realms::by_number(&writer.shard, &writer.shard.group.view(), number)?;
    let search = &realm.value.config.search;
    if search.ready != search.fields {
        writer.node.room_to_grow()?;
    }
    // The view may have rows that are only proposed, which must not get into the cache of realms.
    let step = move |view: &dyn View| match schema::realm::read(view, number)? {
        Some(realm) => schema::sweep::step(view, &realm),
        None => Ok(None),
    };
    writer.sweep_step(step).await
}
