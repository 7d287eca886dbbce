//! Changes what stopped nodes have stored.

use holdfast_machine::{FEATURE_LEVEL, State, Write, envelope, layout};
use holdfast_storage::engine::{Batch, Engine};
use holdfast_storage::schema::{bootstrap, migrations};
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::{Family, ShardId, Stamp};

use super::{Cluster, eventually};

/// The nodes 1 to 3, stopped, whose cluster was created by the release with this feature level.
/// Release 0.1.0 has level 1, and left no record of that.
pub(crate) async fn stopped_at_level(level: u32) -> Cluster {
    let mut cluster = Cluster::started(3).await;
    eventually("all nodes have the level and the record", || async {
        let mut groups = cluster.nodes.values().map(|node| node.group());
        groups.all(|group| {
            let created_with = bootstrap::read(&*group.view()).unwrap();
            (group.state().feature_level, created_with) == (FEATURE_LEVEL, FEATURE_LEVEL)
                && migrations::passkeys::is_complete(&*group.view()).unwrap()
        })
    })
    .await;
    for id in 1..=3 {
        cluster.stop(id).await;
        change_state(&cluster.disks[&id], |state| state.feature_level = level);
        let engine = cluster.disks[&id].open().unwrap();
        let mut batch = Batch::default();
        batch.delete(Family::Meta, &b"\0\0\0\0p"[..]);
        match bootstrap::write(level) {
            Write::Put {
                family, key, body, ..
            } if level > 1 => batch.put(family, key, envelope::encode(0, Stamp(1), &body)),
            write => batch.delete(write.row().0, write.row().1.clone()),
        }
        engine.write(batch).unwrap();
    }
    cluster
}

/// Changes the stored state of a node that is stopped.
pub(crate) fn change_state(disk: &FaultyDisk, change: impl FnOnce(&mut State)) {
    let engine = disk.open().unwrap();
    let key = layout::state_key(ShardId(0));
    let stored = engine.view().get(Family::Meta, &key).unwrap().unwrap();
    let mut state = State::decode(&stored).unwrap();
    change(&mut state);
    let mut batch = Batch::default();
    batch.put(Family::Meta, key, state.encode());
    engine.write(batch).unwrap();
}
