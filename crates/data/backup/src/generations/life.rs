//! Whether a cluster still runs, as far as its place shows. Its leader writes the end of the ledger
//! regularly, and its voters note their stops. All times are those of the place, because the
//! operator's clock may be wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_types::Millis;
use tokio::time::{Instant, sleep};

use crate::ledger::{self, End};
use crate::manifest::random_digits;
use crate::{BackupError, Keys, Ledger, LogArchive, Obstacle, Place, Stop, Stops};

/// The interval of a release that did not note its own, seconds.
const USUAL_INTERVAL_S: u64 = 60;
/// The shortest silence after which a cluster counts as stopped. A command waits for that long.
const SILENCE_MIN: Duration = Duration::from_secs(7);
/// The pause between two looks while a command waits.
pub(super) const LOOK: Duration = Duration::from_millis(300);

/// The last sign of a cluster in a place.
#[derive(Clone)]
pub struct Life {
    pub(crate) place: Place,
    pub(crate) cluster_id: String,
    pub(crate) written: Millis,
    /// `None`: it has no ledger that can be read, but an archived log.
    pub(crate) end: Option<End>,
    stop: Option<Stop>,
}

/// What writing a file has shown about a place.
pub(crate) struct Probe {
    pub(crate) now: Millis,
    /// Whether it can write a file only if that is absent.
    pub(crate) has_conditions: bool,
}

impl Place {
    /// Fails unless a file can be written here and read again.
    pub async fn require_writable(&self) -> Result<(), BackupError> {
        self.probe().await.map(drop)
    }

    /// Writes a file, and deletes it.
    pub(crate) async fn probe(&self) -> Result<Probe, BackupError> {
        const FILE: &str = "probe";
        let (store, directory) = (self.store.briefly(), &format!(".probe-{}", random_digits()));
        store.write(directory, FILE, "1".into()).await?;
        let second = store.create_if_absent(directory, FILE, "2".into()).await;
        // Some services answer a refused condition like any other refusal.
        let first = store.create_if_absent(directory, "other", "1".into()).await;
        let found = store.read_dated(directory, FILE, None).await;
        // A locked bucket keeps them, which does no harm.
        drop(store.delete(directory, &[FILE.into(), "other".into()]).await);
        let lost = || BackupError::Invalid(format!("{} has lost a file that was just written", self.shown()));
        let (content, now) = found?.ok_or_else(lost)?;
        match (first, second) {
            (Err(error), _) | (_, Err(error)) if error.is_outage() => Err(error),
            (first, second) => Ok(Probe {
                now,
                has_conditions: first.is_ok() && content == "1" && !matches!(second, Ok(true)),
            }),
        }
    }
}

impl Life {
    async fn of(place: &Place, cluster_id: &str) -> Result<Option<Self>, BackupError> {
        let end = match Ledger::new(place, cluster_id).end().await {
            Err(error) if error.is_outage() => return Err(error),
            // The restore reports a damaged ledger when it reads the erasures.
            read => read.ok().flatten(),
        };
        let written = match &end {
            Some(end) => Some(end.written),
            None => LogArchive::new(place, cluster_id)
                .newest(None, 0)
                .await?
                .map(|file| file.time),
        };
        let stop = match Stops::new(place, cluster_id).last().await {
            Err(error) if error.is_outage() => return Err(error),
            // Without its notes, the cluster counts as one that may still run.
            read => read.ok().flatten(),
        };
        // Nodes of earlier releases withdraw no note.
        let stop = stop.filter(|stop| end.as_ref().is_none_or(|end| end.time_ms <= stop.log_time.0));
        Ok(written.map(|written| Life {
            place: place.clone(),
            cluster_id: cluster_id.to_owned(),
            written,
            end,
            stop,
        }))
    }

    /// The newest sign in any of these places.
    pub async fn find(places: &[Place], cluster_id: &str) -> Result<Option<Self>, BackupError> {
        let mut all = Vec::new();
        for place in places {
            all.extend(Life::of(place, cluster_id).await?);
        }
        // A copy of a place has later files, but no later log clock.
        Ok(all
            .into_iter()
            .max_by_key(|one| (one.log_clock(), std::cmp::Reverse(one.written))))
    }

    /// The same for each cluster with a ledger.
    pub async fn all(places: &[Place]) -> Result<BTreeMap<String, Self>, BackupError> {
        let (mut ids, mut all) = (BTreeSet::new(), BTreeMap::new());
        for place in places {
            ids.extend(place.named(ledger::DIRECTORY).await?);
        }
        for id in ids {
            all.extend(Life::find(places, &id).await?.map(|life| (id, life)));
        }
        Ok(all)
    }

    /// The place with that sign.
    pub fn place(&self) -> &Place {
        &self.place
    }

    /// Where it has stopped, if it can have acknowledged nothing later.
    pub fn stop(&self) -> Option<&Stop> {
        self.stop.as_ref()
    }

    /// Fails if the cluster would not believe a file with these keys.
    pub fn require_key(&self, keys: &Keys) -> Result<(), BackupError> {
        match self.end.as_ref().and_then(|end| end.key_fingerprint.as_ref()) {
            Some(needed) if keys.with_fingerprint(needed).is_none() => Err(Obstacle::Input.because(
                format!(
                    "cluster {} believes only files that were written with its key {needed}",
                    self.cluster_id
                ),
                "add that key with --key-file FILE",
            )),
            _ => Ok(()),
        }
    }

    /// The clusters that it was restored from, oldest first, if its ledger can be read.
    pub fn ancestors(&self) -> &[String] {
        self.end.as_ref().map_or(&[], |end| &end.ancestors)
    }

    /// The cluster's own time at that sign.
    pub fn log_clock(&self) -> Millis {
        self.end.as_ref().map_or(self.written, |end| Millis(end.time_ms))
    }

    /// How often its leader gives a sign.
    pub fn interval(&self) -> Duration {
        let noted = self.end.as_ref().and_then(|end| end.interval_s);
        Duration::from_secs(noted.unwrap_or(USUAL_INTERVAL_S))
    }

    /// After this long without a sign, the cluster counts as stopped.
    pub fn silence(&self) -> Duration {
        SILENCE_MIN.max(self.interval() * 3)
    }

    /// How long it may still count as running, if it gives no further sign.
    pub(super) fn rest(&self, now: Millis) -> Duration {
        if self.stop.is_some() {
            return Duration::ZERO;
        }
        let age = Duration::from_millis(now.0.saturating_sub(self.written.0));
        self.silence().saturating_sub(age)
    }

    /// Looks again. Returns whether there is a new sign.
    pub(super) async fn refresh(&mut self) -> Result<bool, BackupError> {
        let Some(newer) = Life::of(&self.place, &self.cluster_id).await? else {
            return Ok(false);
        };
        let is_new = (newer.written, newer.log_clock()) != (self.written, self.log_clock());
        *self = newer;
        Ok(is_new && self.stop.is_none())
    }

    /// Whether it may still run. This waits if some seconds decide that.
    pub(super) async fn may_run(&mut self) -> Result<bool, BackupError> {
        self.refresh().await?;
        let (rest, began) = (self.rest(self.place.probe().await?.now), Instant::now());
        if rest > SILENCE_MIN {
            return Ok(true);
        }
        while began.elapsed() < rest {
            sleep(LOOK).await;
            if self.refresh().await? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
