//! Restores moments in the middle of stories, repeats the later erasures, and compares the result
//! with the notes. Then the ledger loses a file, which a restore must notice.

use std::error::Error;
use std::sync::Arc;

use holdfast_accounts::{View as _, find_person, kind};
use holdfast_backup::{BackupError, Chosen, Generations, Keys, Later, Ledger, Lineage, Manifest, Place};
use holdfast_consensus::{Moment, NewCluster, PeerAddresses};
use holdfast_restore::{Asked, Order, Origin, Report, Scratch, Surroundings};
use holdfast_storage::engine::{Engine, View};
use holdfast_storage::faulty::FaultyDisk;
use holdfast_storage::schema::{self, RowView};
use holdfast_types::{AccountId, AccountState, Clock, ClusterId, Millis};
use uuid::Uuid;

use super::{People, REALM, Subject, keys};
use crate::backups::PLACE;
use crate::cluster::SkewedClock;
use crate::workload::dice::Dice;

/// Separates these random choices from those of the clients.
const CHOICES: u64 = 402;

pub(crate) type Failed = Box<dyn Error + Send + Sync>;

/// The machine on which an operator runs a restore.
struct Operator;

impl Surroundings for Operator {
    fn now(&self) -> Millis {
        SkewedClock::default().now()
    }

    fn scratch(&mut self) -> Result<Scratch, BackupError> {
        Ok(Scratch {
            engine: Arc::new(FaultyDisk::new(0).open()?),
            guard: Box::new(()),
        })
    }
}

/// An order without a purpose, with all root keys.
pub(crate) fn order(new: NewCluster) -> Order {
    let mut order = Order::new(new);
    order.root.keys = Some(keys::archived());
    order
}

/// An order for a cluster that never runs.
pub(crate) fn order_for_trial(number: u64) -> Order {
    order(NewCluster {
        cluster_id: ClusterId(Uuid::from_u64_pair(1, number)),
        node_id: 1,
        addresses: PeerAddresses::default(),
    })
}

/// This backup, continued up to a log entry.
pub(crate) fn origin(manifest: Manifest, index: u64) -> Result<Origin, Failed> {
    Ok(Origin::Backup(Box::new(Chosen {
        place: Place::open(PLACE)?,
        manifest,
        until: Some(Moment::Index(index)),
    })))
}

/// Does what `holdfast backup restore` and `holdfast recover` do.
pub(crate) async fn make_cluster(
    order: &Order,
    origin: Origin,
    engine: Arc<dyn Engine>,
) -> Result<Report, Failed> {
    let (places, new_id) = (vec![Place::open(PLACE)?], order.new.cluster_id.to_string());
    let generations = Generations::read(places, Keys::default(), Some(new_id)).await?;
    let asked = Box::pin(Asked::ask(order, origin, generations, &mut Operator)).await?;
    let prepared = Box::pin(asked.prepare(&mut Operator)).await?;
    Ok(Box::pin(prepared.carry_out(engine, &mut Operator)).await?)
}

/// The rows of the people's realm in a state.
pub(crate) fn rows_in(view: &Arc<dyn View>) -> Result<RowView, Failed> {
    let realms: Vec<_> = schema::realm::all(&**view).collect::<Result<_, _>>()?;
    let realm = realms
        .into_iter()
        .find(|realm| REALM.ends_with(realm.value.id.as_str()));
    let rows = RowView::new(view.clone(), Arc::new(realm.ok_or("the realm is missing")?));
    Ok(rows.opening(&keys::ring_of(&**view)?))
}

impl People {
    pub(super) async fn judge_restores(&self) -> Result<(), String> {
        self.try_restores()
            .await
            .map_err(|error| format!("a restore has failed: {error}"))
    }

    async fn try_restores(&self) -> Result<(), Failed> {
        let place = Place::open(PLACE)?;
        // There may be no full backup, because every attempt to make one may have been interrupted.
        let Some(manifest) = place.list().await?.into_iter().find_map(|backup| backup.manifest) else {
            return Ok(());
        };
        let first = manifest.shard()?.position().index;
        let mut moments = self.notes.lock().moments.clone();
        Dice::new(self.configuration.seed, CHOICES).shuffle(&mut moments);
        moments.splice(..0, self.notes.lock().before_a_merge);
        moments.retain(|moment| *moment >= first);
        let lineage = Lineage {
            cluster_id: manifest.cluster_id.clone(),
            ..Lineage::default()
        };
        for moment in moments.into_iter().take(2) {
            Box::pin(self.restore(&manifest, moment)).await?;
        }
        let (places, keys) = ([place.clone()], Keys::default());
        let empty = FaultyDisk::new(0).written();
        let before = Later::read(&places, &lineage, &*empty, &keys).await?;
        Ledger::new(&place, &lineage.cluster_id)
            .lose_first_entry()
            .await?;
        if !before.entries.is_empty()
            && Later::read(&places, &lineage, &*empty, &keys)
                .await?
                .gaps
                .is_empty()
        {
            self.wrong(
                "restores",
                "the ledger has lost an entry, but shows no gap".into(),
            );
        }
        Ok(())
    }

    async fn restore(&self, manifest: &Manifest, moment: u64) -> Result<(), Failed> {
        let engine: Arc<dyn Engine> = Arc::new(FaultyDisk::new(moment).open()?);
        let origin = origin(manifest.clone(), moment)?;
        make_cluster(&order_for_trial(moment), origin, engine.clone()).await?;
        self.compare(&rows_in(&engine.view().into())?, moment)
    }

    fn compare(&self, rows: &RowView, moment: u64) -> Result<(), Failed> {
        let people = self.notes.lock().people.clone();
        for (subject, side) in people.values().flat_map(Subject::accounts) {
            if subject.progress[side].complete_at > moment {
                continue;
            }
            let id = &subject.person.ids[side];
            let found = find_person(rows, &AccountId::new(id)?)?.ok_or("an account is missing")?;
            let consents = rows
                .get::<kind::Consents>(&found.id)?
                .map(|row| row.value)
                .unwrap_or_default();
            let key_ids: Vec<_> = consents.keys.iter().map(|key| &key.id[..]).collect();
            let is_gone = found.state() == AccountState::Deleted;
            if let Err(why) = subject.judge_erasure(side, is_gone, &key_ids) {
                self.wrong(
                    "restores",
                    format!("after a restore of entry {moment}, {id} {why}"),
                );
            }
        }
        Ok(())
    }
}
