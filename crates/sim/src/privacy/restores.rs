//! Restores moments in the middle of stories, repeats the later erasures, and compares the result
//! with the notes. Then the ledger loses a file, which a restore must notice.

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::Arc;

use holdfast_accounts::{View as _, find_person, kind};
use holdfast_backup::{Erasing, Keys, Later, Ledger, Lineage, Manifest, Place, restore};
use holdfast_consensus::{Amending, Moment};
use holdfast_keys::Keyring;
use holdfast_storage::engine::View;
use holdfast_storage::faulty::FaultyDisk;
use holdfast_storage::schema::{self, RowView};
use holdfast_types::{AccountId, AccountState, Actor, Clock};

use super::{Fate, People, REALM, keys};
use crate::backups::PLACE;
use crate::cluster::SkewedClock;
use crate::workload::dice::Dice;

/// Separates these random choices from those of the clients.
const CHOICES: u64 = 402;

pub(crate) type Failed = Box<dyn Error + Send + Sync>;

/// Repeats what the ledgers have after a restored or recovered state.
pub(crate) async fn erase_again(
    state: &mut Amending,
    lineage: &Lineage,
    spared: &BTreeSet<String>,
) -> Result<(), Failed> {
    let later = Later::read(&[Place::open(PLACE)?], lineage, &*state.view(), &Keys::default()).await?;
    if let Some(doubt) = later.doubt(false) {
        return Err(doubt.into());
    }
    let ring = keys::ring_of(&*state.view())?;
    let erasing = Erasing {
        cluster_id: &lineage.cluster_id,
        later: &later,
        spared,
        actor: &Actor::default(),
        ring: &ring,
        now: SkewedClock::default().now(),
        pause_ms: 0,
    };
    erasing.apply(state).await?;
    Ok(())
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
            Box::pin(self.restore(&place, &manifest, &lineage, moment)).await?;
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

    async fn restore(
        &self,
        place: &Place,
        manifest: &Manifest,
        lineage: &Lineage,
        moment: u64,
    ) -> Result<(), Failed> {
        let (engine, keys) = (Arc::new(FaultyDisk::new(moment).open()?), Keys::default());
        let replayed = restore(
            place,
            manifest,
            Some(Moment::Index(moment)),
            &keys,
            engine,
            |_| {},
        )
        .await?;
        let mut state = replayed.restored.amend(replayed.position).await?;
        erase_again(&mut state, lineage, &BTreeSet::new()).await?;
        let ring = keys::ring_of(&*state.view())?;
        self.compare(&state.view(), &ring, moment)
    }

    fn compare(&self, view: &Arc<dyn View>, ring: &Arc<Keyring>, moment: u64) -> Result<(), Failed> {
        let realms: Vec<_> = schema::realm::all(&**view).collect::<Result<_, _>>()?;
        let realm = realms
            .into_iter()
            .find(|realm| REALM.ends_with(realm.value.id.as_str()));
        let rows = RowView::new(view.clone(), Arc::new(realm.ok_or("the realm is missing")?)).opening(ring);
        let people = self.notes.lock().people.clone();
        for (id, person) in people.iter().filter(|(_, person)| person.complete_at <= moment) {
            let found = find_person(&rows, &AccountId::new(id.clone())?)?.ok_or("an account is missing")?;
            let consents = rows
                .get::<kind::Consents>(&found.id)?
                .map(|row| row.value)
                .unwrap_or_default();
            let wrong = match (person.fate, found.state() == AccountState::Deleted) {
                (Fate::Removed, false) => Some("is back"),
                (Fate::Kept, true) => Some("is purged"),
                _ => person.judge_keys(consents.keys.iter().map(|key| &key.id[..])),
            };
            if let Some(why) = wrong {
                self.wrong(
                    "restores",
                    format!("after a restore of entry {moment}, {id} {why}"),
                );
            }
        }
        Ok(())
    }
}
