//! Whether a cluster still runs, as far as its backup location shows. Its leader rewrites the
//! ledger's end marker regularly, as a heartbeat, and its voters record their clean shutdowns. All
//! times are those of the backup location, because the operator's clock may be wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_types::Millis;
use tokio::time::{Instant, sleep};

use crate::ledger::{self, EndMarker};
use crate::manifest::random_hex_token;
use crate::{BackupError, Keys, Ledger, LogArchive, Place, RefusalKind, StopRecord, StopRecords};

/// The heartbeat interval assumed for a release that did not record its own, in seconds.
const DEFAULT_HEARTBEAT_INTERVAL_S: u64 = 60;
/// The shortest time without a heartbeat after which a cluster counts as stopped. A command waits
/// for that long.
const HEARTBEAT_TIMEOUT_MIN: Duration = Duration::from_secs(7);
/// The pause between two polls of the backup location while a command waits.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The last heartbeat and shutdown record of a cluster in a backup location.
#[derive(Clone)]
pub struct Liveness {
    pub(crate) place: Place,
    pub(crate) cluster_id: String,
    pub(crate) written: Millis,
    /// The ledger's `end.json`, which serves as the heartbeat. `None`: the cluster has an archived
    /// log, but no readable ledger.
    pub(crate) end: Option<EndMarker>,
    stop: Option<StopRecord>,
}

/// The clock and capabilities of a backup location, found by writing a test file.
pub(crate) struct ProbeResult {
    pub(crate) now: Millis,
    /// Whether the location supports conditional writes (create if absent).
    pub(crate) has_conditions: bool,
}

impl Place {
    /// Fails unless a file can be written here and read again.
    pub async fn require_writable(&self) -> Result<(), BackupError> {
        self.probe().await.map(drop)
    }

    /// Writes and deletes a test file, to learn the location's time and whether it supports
    /// conditional writes.
    pub(crate) async fn probe(&self) -> Result<ProbeResult, BackupError> {
        const PROBE_FILE: &str = "probe";
        let (store, directory) = (self.store.fail_fast(), &format!(".probe-{}", random_hex_token()));
        store.write(directory, PROBE_FILE, "1".into()).await?;
        let second = store.create_if_absent(directory, PROBE_FILE, "2".into()).await;
        // Some services report a failed precondition like any other error. So also check that a
        // conditional write of a new file succeeds.
        let first = store.create_if_absent(directory, "other", "1".into()).await;
        let found = store.read_with_write_time(directory, PROBE_FILE, None).await;
        // A bucket with a retention lock keeps the test files, which does no harm.
        drop(
            store
                .delete(directory, &[PROBE_FILE.into(), "other".into()])
                .await,
        );
        let lost = || BackupError::Invalid(format!("{} has lost a file that was just written", self.shown()));
        let (content, now) = found?.ok_or_else(lost)?;
        match (first, second) {
            (Err(error), _) | (_, Err(error)) if error.is_outage() => Err(error),
            (first, second) => Ok(ProbeResult {
                now,
                has_conditions: first.is_ok() && content == "1" && !matches!(second, Ok(true)),
            }),
        }
    }
}

impl Liveness {
    async fn read(place: &Place, cluster_id: &str) -> Result<Option<Self>, BackupError> {
        let end = match Ledger::new(place, cluster_id).read_end_marker().await {
            Err(error) if error.is_outage() => return Err(error),
            // Ignore a damaged ledger here. The restore reports it when it reads the erasures.
            read => read.ok().flatten(),
        };
        let written = match &end {
            Some(end) => Some(end.written),
            None => LogArchive::new(place, cluster_id)
                .newest(None, 0)
                .await?
                .map(|file| file.time),
        };
        let stop = match StopRecords::new(place, cluster_id).final_record().await {
            Err(error) if error.is_outage() => return Err(error),
            // Without its shutdown records, the cluster counts as possibly running.
            read => read.ok().flatten(),
        };
        // Ignore a shutdown record that is older than the last heartbeat. Nodes of earlier releases
        // do not withdraw that record when they restart.
        let stop = stop.filter(|stop| end.as_ref().is_none_or(|end| end.time_ms <= stop.log_time.0));
        Ok(written.map(|written| Liveness {
            place: place.clone(),
            cluster_id: cluster_id.to_owned(),
            written,
            end,
            stop,
        }))
    }

    /// The newest heartbeat of a cluster in any of these backup locations.
    pub async fn find(places: &[Place], cluster_id: &str) -> Result<Option<Self>, BackupError> {
        let mut all = Vec::new();
        for place in places {
            all.extend(Liveness::read(place, cluster_id).await?);
        }
        // Compare log clocks first, because copying a backup location makes its file times newer.
        Ok(all
            .into_iter()
            .max_by_key(|one| (one.log_clock(), std::cmp::Reverse(one.written))))
    }

    /// Like [`Liveness::find`], for each cluster that has a ledger.
    pub async fn all(places: &[Place]) -> Result<BTreeMap<String, Self>, BackupError> {
        let (mut ids, mut all) = (BTreeSet::new(), BTreeMap::new());
        for place in places {
            ids.extend(place.subdirectories(ledger::LEDGER_DIRECTORY_PREFIX).await?);
        }
        for id in ids {
            all.extend(Liveness::find(places, &id).await?.map(|life| (id, life)));
        }
        Ok(all)
    }

    /// The backup location with the last heartbeat.
    pub fn place(&self) -> &Place {
        &self.place
    }

    /// The cluster's shutdown record, if the cluster cannot have acknowledged any write after it.
    pub fn stop(&self) -> Option<&StopRecord> {
        self.stop.as_ref()
    }

    /// Fails if the cluster's nodes would not trust a file that is authenticated with these keys.
    pub fn require_key(&self, keys: &Keys) -> Result<(), BackupError> {
        match self.end.as_ref().and_then(|end| end.key_fingerprint.as_ref()) {
            Some(needed) if keys.with_fingerprint(needed).is_none() => Err(RefusalKind::Input.because(
                format!(
                    "cluster {} trusts only files that were written with its key {needed}",
                    self.cluster_id
                ),
                "add that key with --key-file FILE",
            )),
            _ => Ok(()),
        }
    }

    /// The clusters that this one was restored from, oldest first, if its ledger can be read.
    pub fn ancestors(&self) -> &[String] {
        self.end.as_ref().map_or(&[], |end| &end.ancestors)
    }

    /// The cluster's log clock at its last heartbeat.
    pub fn log_clock(&self) -> Millis {
        self.end.as_ref().map_or(self.written, |end| Millis(end.time_ms))
    }

    /// The interval of the leader's heartbeats.
    pub fn heartbeat_interval(&self) -> Duration {
        let noted = self.end.as_ref().and_then(|end| end.interval_s);
        Duration::from_secs(noted.unwrap_or(DEFAULT_HEARTBEAT_INTERVAL_S))
    }

    /// After this long without a heartbeat, the cluster counts as stopped.
    pub fn heartbeat_timeout(&self) -> Duration {
        HEARTBEAT_TIMEOUT_MIN.max(self.heartbeat_interval() * 3)
    }

    /// How much longer the cluster counts as running, if no further heartbeat arrives.
    pub(super) fn time_until_presumed_stopped(&self, now: Millis) -> Duration {
        if self.stop.is_some() {
            return Duration::ZERO;
        }
        let age = Duration::from_millis(now.0.saturating_sub(self.written.0));
        self.heartbeat_timeout().saturating_sub(age)
    }

    /// Reads the backup location again. Returns whether there is a new heartbeat.
    pub(super) async fn refresh(&mut self) -> Result<bool, BackupError> {
        let Some(newer) = Liveness::read(&self.place, &self.cluster_id).await? else {
            return Ok(false);
        };
        let is_new = (newer.written, newer.log_clock()) != (self.written, self.log_clock());
        *self = newer;
        Ok(is_new && self.stop.is_none())
    }

    /// Whether the cluster may still run. If its heartbeat times out within a few seconds, waits to
    /// see whether another one arrives.
    pub(super) async fn may_still_be_running(&mut self) -> Result<bool, BackupError> {
        self.refresh().await?;
        let (rest, began) = (
            self.time_until_presumed_stopped(self.place.probe().await?.now),
            Instant::now(),
        );
        if rest > HEARTBEAT_TIMEOUT_MIN {
            return Ok(true);
        }
        while began.elapsed() < rest {
            sleep(POLL_INTERVAL).await;
            if self.refresh().await? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
