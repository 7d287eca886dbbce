//! Which cluster has replaced which, and which is a copy for tests.
//!
//! ```text
//! generations-NEW/origin     in the new cluster's place: what it was made from, and what for
//! generations-OLD/1-claim    in the old cluster's place: a restore is making its replacement
//! generations-OLD/1-ready    the replacement can serve, so the old cluster takes no more writes
//! generations-OLD/1-lift     that was a mistake, and the next claim gets the next number
//! ```
//!
//! Each file is written once. So of two restores at the same time, only one gets the claim, and the
//! clusters form a *line* that may lead from place to place. `revision` corrects the restored state
//! that `origin` and `ready` name.

mod choice;
mod fence;
mod file;
mod kin;
mod life;
mod removal;
mod revision;
mod summary;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_types::Millis;
use serde::{Deserialize, Serialize};

pub use self::choice::{Chosen, Wanted};
pub use self::fence::{Fence, LastWrites, Lifting};
use self::file::Filed;
pub use self::kin::Kin;
pub use self::life::Life;
pub use self::removal::Removal;
use self::revision::Revised;
pub use self::summary::{Role, Summary};
use crate::{BackupError, Keys, Obstacle, Place};

const DIRECTORY: &str = "generations-";
const ORIGIN: &str = "origin";

/// What a cluster was made from, and what for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Descent {
    /// The new cluster.
    pub cluster_id: String,
    /// Where it keeps its backups or its ledger.
    pub place: Option<String>,
    /// Whether it is a copy for tests.
    pub is_copy: bool,
    /// One more than that of the cluster that it replaces. A first cluster and a copy have 1.
    pub generation: u64,
    /// When it was ready to serve.
    pub time: Millis,
    /// The cluster whose state it has.
    pub from: String,
    /// Where that state was read. `None`: from a node.
    pub from_place: Option<String>,
    /// The last log entry of that state. Releases before 0.7.0 did not count the entries that were
    /// archived after the fence was raised.
    pub log_index: u64,
    /// The term of that entry. The new cluster's own entries have later ones.
    pub log_term: u64,
    /// The log clock of that state.
    pub log_time: Millis,
    /// The clusters that it replaces, each with its place.
    pub replaces: BTreeMap<String, Option<String>>,
    /// For related clusters: whether their erasures count.
    pub relatives: BTreeMap<String, bool>,
    /// The actors whose changes its restore has spared.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub spared_actors: BTreeSet<String>,
    /// Whether its restore has spared lines of a plan. They name people, so they are not stored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_spared_lines: bool,
}

/// The content of a claim or a lift.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Mark {
    /// The replacement.
    cluster_id: String,
    time: Millis,
}

/// One attempt to replace a cluster.
#[derive(Default)]
struct Attempt {
    claim: Filed<Mark>,
    ready: Filed<Descent>,
    lift: Filed<Mark>,
}

impl Attempt {
    /// The replacement, if its fence stands.
    fn standing(&self) -> Option<&Descent> {
        self.ready.proven().filter(|_| self.lift.proven().is_none())
    }

    /// Why it is not known whether a fence stands.
    fn doubt(&self) -> Option<&str> {
        self.ready.doubt().filter(|_| !self.lift.exists())
    }
}

/// The files about one cluster in one place.
struct Member {
    place: Place,
    origin: Filed<Descent>,
    attempts: BTreeMap<u64, Attempt>,
    /// The number of revisions of these files.
    revisions: u64,
    /// By restored cluster, why the last revision of its state cannot be trusted.
    doubted_states: BTreeMap<String, String>,
}

impl Member {
    async fn read(place: &Place, cluster_id: &str, keys: &Keys) -> Result<Self, BackupError> {
        let directory = &format!("{DIRECTORY}{cluster_id}");
        let mut member = Member {
            place: place.clone(),
            origin: Filed::Absent,
            attempts: BTreeMap::new(),
            revisions: 0,
            doubted_states: BTreeMap::new(),
        };
        let names = place.files(directory).await?;
        for name in &names {
            if name == ORIGIN {
                member.origin = member.read_descent((directory, name), &names, keys).await?;
            } else if let Some((Ok(number), kind)) =
                name.split_once('-').map(|(one, kind)| (one.parse(), kind))
            {
                let mut attempt = member.attempts.remove(&number).unwrap_or_default();
                match kind {
                    "claim" => attempt.claim = file::read(place, directory, name, keys).await?,
                    "ready" => attempt.ready = member.read_descent((directory, name), &names, keys).await?,
                    "lift" => attempt.lift = file::read(place, directory, name, keys).await?,
                    _ => {}
                }
                member.attempts.insert(number, attempt);
            }
        }
        Ok(member)
    }

    /// Reads `origin` or `ready` with its last revision. `names` are all files in its directory.
    async fn read_descent(
        &mut self,
        file: (&str, &str),
        names: &[String],
        keys: &Keys,
    ) -> Result<Filed<Descent>, BackupError> {
        let revised = Revised::read(&self.place, file, names, keys).await?;
        let id = revised.descent.value().map(|descent| descent.cluster_id.clone());
        self.revisions += revised.number;
        self.doubted_states.extend(id.zip(revised.doubt));
        Ok(revised.descent)
    }

    /// Only this one counts, because a claim needs all earlier ones lifted.
    fn last(&self) -> Option<&Attempt> {
        self.attempts.values().next_back()
    }

    /// How much it knows. Of two copies of a place, the one that knows more counts.
    fn knowledge(&self) -> (usize, bool, bool, bool, u64) {
        let has = |file: fn(&Attempt) -> bool| self.last().is_some_and(file);
        let (lift, ready) = (has(|one| one.lift.exists()), has(|one| one.ready.exists()));
        (
            self.attempts.len(),
            lift,
            ready,
            self.origin.exists(),
            self.revisions,
        )
    }

    /// The replacements whose fences were lifted, with what is known about them.
    fn lifted(&self) -> impl Iterator<Item = (&String, Option<&Descent>)> {
        let all = self.attempts.values();
        all.filter_map(|one| Some((&one.lift.proven()?.cluster_id, one.ready.value())))
    }
}

impl Place {
    /// Whether a restore has said here what it has made this cluster for.
    pub(crate) async fn has_origin(&self, cluster_id: &str) -> Result<bool, BackupError> {
        let files = self.files(&format!("{DIRECTORY}{cluster_id}")).await?;
        Ok(files.iter().any(|name| name == ORIGIN))
    }

    /// The cluster whose fence stands for this one. `known` is the last answer. It holds until a
    /// file lifts that fence.
    ///
    /// # Errors
    /// [`BackupError::Refused`] if a file that may be a fence cannot be trusted. Others if the
    /// place fails.
    pub async fn fence_of(
        &self,
        cluster_id: &str,
        known: Option<&str>,
        keys: &Keys,
    ) -> Result<Option<String>, BackupError> {
        let member = Member::read(self, cluster_id, keys).await?;
        let standing = member.last().and_then(Attempt::standing);
        let known = known.filter(|known| member.lifted().all(|(id, _)| id != known));
        let found = standing.map(|one| one.cluster_id.as_str()).or(known);
        match member.last().and_then(Attempt::doubt) {
            Some(why) if found.is_none() => Err(Obstacle::State.because(why, "")),
            _ => Ok(found.map(str::to_owned)),
        }
    }
}

/// A cluster, and those that have replaced it, in order.
struct Line {
    clusters: Vec<String>,
    /// Why the erasures of some are not known, or why there may be more of them.
    gaps: Vec<String>,
}

impl Line {
    fn head(&self) -> &String {
        &self.clusters[self.clusters.len() - 1]
    }
}

/// What some places say about their clusters. It gains the places that the lines lead to.
pub struct Generations {
    places: Vec<Place>,
    keys: Keys,
    members: BTreeMap<String, Member>,
    /// The places that could not be read, with the cause, so that each is tried once.
    failed: BTreeMap<String, String>,
    /// The cluster that is being restored. An earlier attempt may have got as far as its fence.
    new_id: Option<String>,
}

impl Generations {
    /// Reads these places. `new_id` is the cluster that the caller is about to make, if any.
    ///
    /// # Errors
    /// If one cannot be reached.
    pub async fn read(places: Vec<Place>, keys: Keys, new_id: Option<String>) -> Result<Self, BackupError> {
        let mut all = Generations {
            places: Vec::new(),
            keys,
            members: BTreeMap::new(),
            failed: BTreeMap::new(),
            new_id,
        };
        for place in places {
            all.add(place).await?;
        }
        Ok(all)
    }

    /// The keys of all files.
    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    async fn add(&mut self, place: Place) -> Result<(), BackupError> {
        if self
            .places
            .iter()
            .any(|known| known.location() == place.location())
        {
            return Ok(());
        }
        for id in place.named(DIRECTORY).await? {
            let member = Member::read(&place, &id, &self.keys).await?;
            if self
                .members
                .get(&id)
                .is_none_or(|known| known.knowledge() < member.knowledge())
            {
                self.members.insert(id, member);
            }
        }
        self.places.push(place);
        Ok(())
    }

    /// Adds the place that a file names. Returns why that is not possible.
    async fn reach(&mut self, location: &str) -> Option<String> {
        if !self.failed.contains_key(location) {
            let opened = Place::open(location).map(|place| place.like(self.places.first()));
            if let Err(error) = async { self.add(opened?).await }.await {
                self.failed.insert(location.to_owned(), error.to_string());
            }
        }
        self.failed.get(location).cloned()
    }

    /// The replacement whose fence stands for this cluster.
    fn successor(&self, cluster_id: &str) -> Option<&Descent> {
        let standing = self.members.get(cluster_id)?.last()?.standing();
        standing.filter(|one| Some(&one.cluster_id) != self.new_id.as_ref())
    }

    /// The replacements whose fences stand.
    fn fences(&self) -> impl Iterator<Item = &Descent> {
        self.members.keys().filter_map(|old| self.successor(old))
    }

    /// Whether no fence stands for this cluster, or may do so.
    pub fn has_no_successor(&self, cluster_id: &str) -> bool {
        let doubt = self.members.get(cluster_id).and_then(|one| one.last()?.doubt());
        self.successor(cluster_id).is_none() && doubt.is_none()
    }

    /// What a cluster was made from, as far as a proven file says.
    pub fn descent(&self, cluster_id: &str) -> Option<&Descent> {
        let own = self.members.get(cluster_id).and_then(|one| one.origin.proven());
        own.or_else(|| self.fences().find(|one| one.cluster_id == cluster_id))
    }

    /// Whether a restore with a purpose has made this cluster, replaced it, or asked about it.
    pub fn mentions(&self, cluster_id: &str) -> bool {
        let origins = self.members.values().filter_map(|one| one.origin.proven());
        self.fences().chain(origins).any(|one| {
            one.cluster_id == cluster_id
                || one.replaces.contains_key(cluster_id)
                || one.relatives.contains_key(cluster_id)
        })
    }

    /// The number of a cluster's generation.
    pub fn generation(&self, cluster_id: &str) -> u64 {
        let own = self.members.get(cluster_id).and_then(|one| one.origin.value());
        own.or(self.descent(cluster_id)).map_or(1, |one| one.generation)
    }

    /// The clusters that this one is a copy of, if it is one. A lifted fence leaves a copy.
    pub fn originals(&self, cluster_id: &str) -> Option<Vec<String>> {
        let is_lifted = |one: &&Member| one.lifted().any(|(id, _)| id == cluster_id);
        if self.fences().any(|one| one.cluster_id == cluster_id) {
            return None;
        }
        let lifted = self.members.iter().filter(|(_, member)| is_lifted(member));
        let copied = self.descent(cluster_id).filter(|one| one.is_copy);
        let all: Vec<_> = lifted
            .map(|(old, _)| old)
            .chain(copied.map(|one| &one.from))
            .cloned()
            .collect();
        (!all.is_empty()).then_some(all)
    }

    /// All clusters that are known to be copies.
    fn copies(&self) -> Vec<String> {
        let lifted = self.members.values().flat_map(Member::lifted).map(|(id, _)| id);
        let all = self.members.keys().chain(lifted);
        all.filter(|id| self.originals(id).is_some()).cloned().collect()
    }

    /// Follows the fences from this cluster, into other places if need be.
    async fn follow(&mut self, cluster_id: &str) -> Result<Line, BackupError> {
        let mut line = Line {
            clusters: vec![cluster_id.to_owned()],
            gaps: Vec::new(),
        };
        loop {
            let old = line.head().clone();
            if let Some(why) = self.members.get(&old).and_then(|one| one.last()?.doubt()) {
                line.gaps
                    .push(format!("cluster {old} may have been replaced: {why}"));
            }
            let Some(next) = self.successor(&old).cloned() else {
                return Ok(line);
            };
            if line.clusters.contains(&next.cluster_id) {
                line.gaps
                    .push(format!("the replacements of cluster {old} form a circle"));
                return Ok(line);
            }
            if let Some(why) = self.find(&next).await? {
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

    /// Adds the place of a replacement. Returns why its files are not found.
    async fn find(&mut self, new: &Descent) -> Result<Option<String>, BackupError> {
        let has_origin = |all: &Self| {
            all.members
                .get(&new.cluster_id)
                .is_some_and(|one| one.origin.exists())
        };
        let why = match &new.place {
            _ if has_origin(self) => return Ok(None),
            None => "it was restored without a place for its ledger".to_owned(),
            Some(place) => match self.reach(place).await {
                Some(why) => format!("its place cannot be read: {why}"),
                None => format!("{place} has nothing of it"),
            },
        };
        // It may have moved to another place since, which the operator has named.
        let is_found = has_origin(self) || Life::find(&self.places, &new.cluster_id).await?.is_some();
        Ok((!is_found).then_some(why))
    }

    /// Stores what a new cluster is, in its own place.
    pub async fn write_origin(&self, place: &Place, descent: &Descent) -> Result<(), BackupError> {
        let directory = format!("{DIRECTORY}{}", descent.cluster_id);
        if !self
            .members
            .get(&descent.cluster_id)
            .is_some_and(|one| one.origin.exists())
        {
            let content = file::encode(&directory, ORIGIN, descent, &self.keys);
            place.store.create(&directory, ORIGIN, content.into()).await?;
        }
        place.store.share(&directory).await
    }

    /// Corrects the restored state in the file of [`Generations::write_origin`], if it has changed.
    pub async fn revise_origin(&self, place: &Place, descent: &Descent) -> Result<(), BackupError> {
        let directory = format!("{DIRECTORY}{}", descent.cluster_id);
        revision::record(place, (&directory, ORIGIN), descent, &self.keys).await
    }

    /// What an earlier attempt to restore this cluster has stored. Only its state can be changed.
    pub fn earlier_attempt(&self, new_id: &str) -> Option<&Descent> {
        let fences = self.members.values().filter_map(|one| one.last()?.standing());
        let origins = self.members.values().filter_map(|one| one.origin.value());
        fences.chain(origins).find(|one| one.cluster_id == new_id)
    }
}
