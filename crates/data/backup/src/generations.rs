//! Which cluster has replaced which, and which is a copy for tests.
//!
//! ```text
//! generations-NEW/origin     in the new cluster's location: what it was made from, and what for
//! generations-OLD/1-claim    in the old cluster's location: a restore is making its successor
//! generations-OLD/1-ready    the successor can serve, so the old cluster takes no more writes
//! generations-OLD/1-lift     that was a mistake, and the next claim gets the next number
//! ```
//!
//! Each file is written once. So of two concurrent restores, only one gets the claim, and the
//! clusters form a chain of *successors* that may span backup locations. `revision` corrects the
//! restored state that `origin` and `ready` name.

mod choice;
mod family;
mod fence;
mod file;
mod liveness;
mod removal;
mod revision;
mod summary;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_types::Millis;
use serde::{Deserialize, Serialize};

pub use self::choice::{BackupQuery, ChosenBackup};
pub use self::family::ClusterFamily;
pub use self::fence::{Fence, FenceConfirmations, LiftFenceRequest};
use self::file::GenerationFile;
pub use self::liveness::Liveness;
pub use self::removal::ClusterFileRemoval;
use self::revision::RevisedProvenance;
pub use self::summary::{Role, Summary};
use crate::{BackupError, Keys, Place, RefusalKind};

const DIRECTORY_PREFIX: &str = "generations-";
const ORIGIN_FILE: &str = "origin";

/// Which state a cluster was restored from, and for what purpose.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provenance {
    /// The id of the restored cluster.
    pub cluster_id: String,
    /// The location of the restored cluster's backups or ledger.
    pub place: Option<String>,
    /// Whether the cluster is a copy for tests.
    pub is_copy: bool,
    /// The cluster's number in its chain of replacements: one more than that of the cluster that it
    /// replaces. It is `1` for an original cluster and for a test copy.
    pub generation: u64,
    /// When the restored cluster was ready to serve.
    pub time: Millis,
    /// The id of the cluster whose state was restored.
    pub from: String,
    /// The backup location that the state was read from. `None`: it came from a surviving node.
    pub from_place: Option<String>,
    /// The index of the last log entry in the restored state. Releases before 0.7.0 did not count
    /// the entries that were archived after the restore had fenced the old cluster.
    pub log_index: u64,
    /// The term of the entry at `log_index`. The new cluster's own entries have later terms.
    pub log_term: u64,
    /// The log clock of the restored state.
    pub log_time: Millis,
    /// The clusters that the restored one replaces, each with its backup location.
    pub replaces: BTreeMap<String, Option<String>>,
    /// For each related cluster, whether its erasures are re-applied.
    pub relatives: BTreeMap<String, bool>,
    /// The actors whose changes the operator excluded from being re-applied.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub spared_actors: BTreeSet<String>,
    /// Whether the operator excluded single changes from being re-applied, by editing the restore
    /// plan. The plan's lines name people, so they are not stored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_spared_lines: bool,
}

/// The content of a `claim` or `lift` file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct FenceMarker {
    /// The ID of the new cluster that replaces the old one.
    cluster_id: String,
    time: Millis,
}

/// The files of one attempt to replace a cluster.
#[derive(Default)]
struct FenceAttempt {
    claim: GenerationFile<FenceMarker>,
    ready: GenerationFile<Provenance>,
    lift: GenerationFile<FenceMarker>,
}

impl FenceAttempt {
    /// The cluster that has replaced the old one, unless the fence that stops the old cluster's
    /// writes is untrusted, lifted or not yet raised.
    fn active_fence(&self) -> Option<&Provenance> {
        self.ready
            .trusted_value()
            .filter(|_| self.lift.trusted_value().is_none())
    }

    /// Why this attempt's `ready` file cannot be trusted, which leaves it unknown whether the old
    /// cluster is fenced. `None` if the file is absent or trusted, or the fence was lifted.
    fn distrust_reason(&self) -> Option<&str> {
        self.ready.distrust_reason().filter(|_| !self.lift.exists())
    }
}

/// The files in one backup location that say where a cluster was restored from, and which cluster
/// replaces it.
struct GenerationFiles {
    place: Place,
    origin: GenerationFile<Provenance>,
    attempts: BTreeMap<u64, FenceAttempt>,
    /// How often the `origin` and `ready` files were corrected, in total. See `revision`.
    revisions: u64,
    /// For each restored cluster, why the last revision of its [`Provenance`] cannot be trusted.
    doubted_states: BTreeMap<String, String>,
}

impl GenerationFiles {
    async fn read(place: &Place, cluster_id: &str, keys: &Keys) -> Result<Self, BackupError> {
        let directory = &format!("{DIRECTORY_PREFIX}{cluster_id}");
        let mut member = GenerationFiles {
            place: place.clone(),
            origin: GenerationFile::Absent,
            attempts: BTreeMap::new(),
            revisions: 0,
            doubted_states: BTreeMap::new(),
        };
        let names = place.files(directory).await?;
        for name in &names {
            if name == ORIGIN_FILE {
                member.origin = member.read_provenance((directory, name), &names, keys).await?;
            } else if let Some((Ok(number), kind)) =
                name.split_once('-').map(|(one, kind)| (one.parse(), kind))
            {
                let mut attempt = member.attempts.remove(&number).unwrap_or_default();
                match kind {
                    "claim" => attempt.claim = file::read(place, directory, name, keys).await?,
                    "ready" => {
                        attempt.ready = member.read_provenance((directory, name), &names, keys).await?
                    }
                    "lift" => attempt.lift = file::read(place, directory, name, keys).await?,
                    _ => {}
                }
                member.attempts.insert(number, attempt);
            }
        }
        Ok(member)
    }

    /// Reads an `origin` or `ready` file, and applies its latest revision. `names` lists all files
    /// in its directory.
    async fn read_provenance(
        &mut self,
        file: (&str, &str),
        names: &[String],
        keys: &Keys,
    ) -> Result<GenerationFile<Provenance>, BackupError> {
        let revised = RevisedProvenance::read(&self.place, file, names, keys).await?;
        let id = revised.descent.value().map(|descent| descent.cluster_id.clone());
        self.revisions += revised.number;
        self.doubted_states.extend(id.zip(revised.distrust_reason));
        Ok(revised.descent)
    }

    /// The latest attempt to replace the cluster. Earlier attempts do not count, because a restore
    /// can begin a new attempt only after all earlier ones were lifted.
    fn last_fence_attempt(&self) -> Option<&FenceAttempt> {
        self.attempts.values().next_back()
    }

    /// A sort key for how complete these files are. If several backup locations have copies of
    /// them, the most complete copy is used.
    fn completeness_rank(&self) -> (usize, bool, bool, bool, u64) {
        let has = |file: fn(&FenceAttempt) -> bool| self.last_fence_attempt().is_some_and(file);
        let (lift, ready) = (has(|one| one.lift.exists()), has(|one| one.ready.exists()));
        (
            self.attempts.len(),
            lift,
            ready,
            self.origin.exists(),
            self.revisions,
        )
    }

    /// The IDs of the replacement clusters whose fence on this cluster was lifted, each with the
    /// content of its `ready` file, if there is one.
    fn successors_with_lifted_fence(&self) -> impl Iterator<Item = (&String, Option<&Provenance>)> {
        let all = self.attempts.values();
        all.filter_map(|one| Some((&one.lift.trusted_value()?.cluster_id, one.ready.value())))
    }
}

impl Place {
    /// Whether a restore has recorded the origin and purpose of this cluster here.
    pub(crate) async fn has_origin_file(&self, cluster_id: &str) -> Result<bool, BackupError> {
        let files = self.files(&format!("{DIRECTORY_PREFIX}{cluster_id}")).await?;
        Ok(files.iter().any(|name| name == ORIGIN_FILE))
    }

    /// The ID of the cluster that has replaced this one and stopped its writes (fenced it). `known`
    /// is the previous result, which stays valid until a file lifts that fence.
    ///
    /// # Errors
    /// [`BackupError::Refused`] if a file that may be a fence cannot be trusted. Other errors if
    /// the backup location fails.
    pub async fn fencing_successor_of(
        &self,
        cluster_id: &str,
        known: Option<&str>,
        keys: &Keys,
    ) -> Result<Option<String>, BackupError> {
        let member = GenerationFiles::read(self, cluster_id, keys).await?;
        let standing = member.last_fence_attempt().and_then(FenceAttempt::active_fence);
        let known = known.filter(|known| member.successors_with_lifted_fence().all(|(id, _)| id != known));
        let found = standing.map(|one| one.cluster_id.as_str()).or(known);
        match member
            .last_fence_attempt()
            .and_then(FenceAttempt::distrust_reason)
        {
            Some(why) if found.is_none() => Err(RefusalKind::State.because(why, "")),
            _ => Ok(found.map(str::to_owned)),
        }
    }
}

/// A cluster, followed by the clusters that have replaced it in turn.
struct SuccessorChain {
    clusters: Vec<String>,
    /// Why the erasures of some successors are unknown, or why there may be more successors.
    gaps: Vec<String>,
}

impl SuccessorChain {
    fn newest_id(&self) -> &String {
        &self.clusters[self.clusters.len() - 1]
    }
}

/// The records of which cluster has replaced which, read from a set of backup locations. Following
/// a chain of replacements adds the locations that it leads to.
pub struct Generations {
    places: Vec<Place>,
    keys: Keys,
    members: BTreeMap<String, GenerationFiles>,
    /// The backup locations that could not be read, with the cause, so that each is tried once.
    failed: BTreeMap<String, String>,
    /// The ID of the new cluster that the caller is restoring. An earlier attempt of that restore
    /// may already have fenced the old cluster.
    new_id: Option<String>,
}

impl Generations {
    /// Reads the generation records in these backup locations. `new_id` is the cluster that the
    /// caller is about to restore, if any.
    ///
    /// # Errors
    /// If a backup location is unreachable.
    pub async fn read(places: Vec<Place>, keys: Keys, new_id: Option<String>) -> Result<Self, BackupError> {
        let mut all = Generations {
            places: Vec::new(),
            keys,
            members: BTreeMap::new(),
            failed: BTreeMap::new(),
            new_id,
        };
        for place in places {
            all.add_place(place).await?;
        }
        Ok(all)
    }

    /// The backup keys with which all files are read.
    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    async fn add_place(&mut self, place: Place) -> Result<(), BackupError> {
        if self
            .places
            .iter()
            .any(|known| known.location() == place.location())
        {
            return Ok(());
        }
        for id in place.subdirectories(DIRECTORY_PREFIX).await? {
            let member = GenerationFiles::read(&place, &id, &self.keys).await?;
            let known = self.members.get(&id);
            if known.is_none_or(|known| known.completeness_rank() < member.completeness_rank()) {
                self.members.insert(id, member);
            }
        }
        self.places.push(place);
        Ok(())
    }

    /// Opens and adds a backup location that a generation record names. Returns the error, if that
    /// fails.
    async fn open_and_add_place(&mut self, location: &str) -> Option<String> {
        if !self.failed.contains_key(location) {
            let opened = Place::open(location).map(|place| place.with_settings_of(self.places.first()));
            if let Err(error) = async { self.add_place(opened?).await }.await {
                self.failed.insert(location.to_owned(), error.to_string());
            }
        }
        self.failed.get(location).cloned()
    }

    /// The cluster that has replaced this one and stopped its writes (fenced it).
    fn successor(&self, cluster_id: &str) -> Option<&Provenance> {
        let standing = self.members.get(cluster_id)?.last_fence_attempt()?.active_fence();
        standing.filter(|one| Some(&one.cluster_id) != self.new_id.as_ref())
    }

    /// All replacement clusters whose fence on their predecessor is in force.
    fn fencing_successors(&self) -> impl Iterator<Item = &Provenance> {
        self.members.keys().filter_map(|old| self.successor(old))
    }

    /// Whether it is certain that no other cluster has replaced this one.
    pub fn has_no_successor(&self, cluster_id: &str) -> bool {
        let distrust_reason = self
            .members
            .get(cluster_id)
            .and_then(|one| one.last_fence_attempt()?.distrust_reason());
        self.successor(cluster_id).is_none() && distrust_reason.is_none()
    }

    /// What a cluster was restored from, according to an authenticated file.
    pub fn provenance(&self, cluster_id: &str) -> Option<&Provenance> {
        let own = self
            .members
            .get(cluster_id)
            .and_then(|one| one.origin.trusted_value());
        own.or_else(|| self.fencing_successors().find(|one| one.cluster_id == cluster_id))
    }

    /// Whether a restore with `--replace` or `--copy` has made this cluster, replaced it, or
    /// recorded a decision about it.
    pub fn is_in_any_provenance(&self, cluster_id: &str) -> bool {
        let origins = self.members.values().filter_map(|one| one.origin.trusted_value());
        self.fencing_successors().chain(origins).any(|one| {
            one.cluster_id == cluster_id
                || one.replaces.contains_key(cluster_id)
                || one.relatives.contains_key(cluster_id)
        })
    }

    /// The cluster's number in its chain of replacements, starting at `1`.
    pub fn generation(&self, cluster_id: &str) -> u64 {
        let own = self.members.get(cluster_id).and_then(|one| one.origin.value());
        own.or(self.provenance(cluster_id))
            .map_or(1, |one| one.generation)
    }

    /// The clusters that this cluster is a test copy of. `None` if it is not a copy. A replacement
    /// cluster counts as a copy once its fence on the old cluster is lifted.
    pub fn originals_of_copy(&self, cluster_id: &str) -> Option<Vec<String>> {
        let is_lifted =
            |one: &&GenerationFiles| one.successors_with_lifted_fence().any(|(id, _)| id == cluster_id);
        if self.fencing_successors().any(|one| one.cluster_id == cluster_id) {
            return None;
        }
        let lifted = self.members.iter().filter(|(_, member)| is_lifted(member));
        let copied = self.provenance(cluster_id).filter(|one| one.is_copy);
        let all: Vec<_> = lifted
            .map(|(old, _)| old)
            .chain(copied.map(|one| &one.from))
            .cloned()
            .collect();
        (!all.is_empty()).then_some(all)
    }

    /// All clusters that are known to be copies.
    fn test_copies(&self) -> Vec<String> {
        let lifted = self
            .members
            .values()
            .flat_map(GenerationFiles::successors_with_lifted_fence)
            .map(|(id, _)| id);
        let all = self.members.keys().chain(lifted);
        all.filter(|id| self.originals_of_copy(id).is_some())
            .cloned()
            .collect()
    }

    /// Follows the chain of successors from this cluster, into other backup locations if necessary.
    async fn follow_successors(&mut self, cluster_id: &str) -> Result<SuccessorChain, BackupError> {
        let mut line = SuccessorChain {
            clusters: vec![cluster_id.to_owned()],
            gaps: Vec::new(),
        };
        loop {
            let old = line.newest_id().clone();
            if let Some(why) = self
                .members
                .get(&old)
                .and_then(|one| one.last_fence_attempt()?.distrust_reason())
            {
                line.gaps
                    .push(format!("cluster {old} may have been replaced: {why}"));
            }
            let Some(next) = self.successor(&old).cloned() else {
                return Ok(line);
            };
            if line.clusters.contains(&next.cluster_id) {
                line.gaps
                    .push(format!("the successors of cluster {old} form a cycle"));
                return Ok(line);
            }
            if let Some(why) = self.locate_successor(&next).await? {
                line.gaps.push(format!(
                    "cluster {} has replaced {old}, but {why}",
                    next.cluster_id
                ));
            }
            let mut members = self.members.values();
            if let Some(why) = members.find_map(|one| one.doubted_states.get(&next.cluster_id)) {
                let id = &next.cluster_id;
                line.gaps.push(format!(
                    "the state that cluster {id} began with is not known: {why}"
                ));
            }
            line.clusters.push(next.cluster_id);
        }
    }

    /// Adds the backup location of a successor. If the successor's files are not found, returns the
    /// reason.
    async fn locate_successor(&mut self, new: &Provenance) -> Result<Option<String>, BackupError> {
        let has_origin = |all: &Self| {
            all.members
                .get(&new.cluster_id)
                .is_some_and(|one| one.origin.exists())
        };
        let why = match &new.place {
            _ if has_origin(self) => return Ok(None),
            None => "it was restored without a location for its ledger".to_owned(),
            Some(place) => match self.open_and_add_place(place).await {
                Some(why) => format!("its backup location cannot be read: {why}"),
                None => format!("{place} has nothing of it"),
            },
        };
        // The successor may since have moved to another backup location, which the operator has
        // named.
        let is_found = has_origin(self) || Liveness::find(&self.places, &new.cluster_id).await?.is_some();
        Ok((!is_found).then_some(why))
    }

    /// Stores the origin and purpose of a restored cluster in its own backup location.
    pub async fn write_origin(&self, place: &Place, descent: &Provenance) -> Result<(), BackupError> {
        let directory = format!("{DIRECTORY_PREFIX}{}", descent.cluster_id);
        let records = self.members.get(&descent.cluster_id);
        if !records.is_some_and(|one| one.origin.exists()) {
            let content = file::encode(&directory, ORIGIN_FILE, descent, &self.keys);
            place
                .store
                .create(&directory, ORIGIN_FILE, content.into())
                .await?;
        }
        place.store.grant_folder_owner_access(&directory).await
    }

    /// Corrects the restored state's source and log position in the file that
    /// [`Generations::write_origin`] wrote, if either has changed.
    pub async fn revise_origin(&self, place: &Place, descent: &Provenance) -> Result<(), BackupError> {
        let directory = format!("{DIRECTORY_PREFIX}{}", descent.cluster_id);
        revision::write_revision_if_changed(place, (&directory, ORIGIN_FILE), descent, &self.keys).await
    }

    /// The origin record that an earlier attempt to restore the cluster `new_id` has stored. A
    /// later attempt can correct only the fields that describe the restored state.
    pub fn provenance_of_earlier_attempt(&self, new_id: &str) -> Option<&Provenance> {
        let fences = self
            .members
            .values()
            .filter_map(|one| one.last_fence_attempt()?.active_fence());
        let origins = self.members.values().filter_map(|one| one.origin.value());
        fences.chain(origins).find(|one| one.cluster_id == new_id)
    }
}
