//! The root keys of a simulation. A source configured with `file = NAME` reads the key versions
//! that [`set`] has stored under that name.
//!
//! The bytes of a key follow from its version alone. The state belongs to the thread, and so to one
//! run of the simulation.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::root::KeySourceError;
use crate::root::versions::RootKeyVersions;
use crate::{DataKey, RootKeySource};

#[derive(Default)]
struct SimulatedKeySource {
    versions: Vec<u32>,
    is_down: bool,
}

thread_local! {
    static SOURCES: RefCell<BTreeMap<String, SimulatedKeySource>> = const { RefCell::new(BTreeMap::new()) };
}

/// Replaces the key versions of the simulated root key source `name`.
pub fn set(name: &str, versions: &[u32]) {
    SOURCES.with_borrow_mut(|all| all.entry(name.to_owned()).or_default().versions = versions.to_vec());
}

/// Begins or ends an outage of the simulated root key source `name`.
pub fn set_outage(name: &str, is_down: bool) {
    SOURCES.with_borrow_mut(|all| all.entry(name.to_owned()).or_default().is_down = is_down);
}

pub(crate) fn read_versions(source: &RootKeySource) -> Result<RootKeyVersions, KeySourceError> {
    let name = source.file.as_ref().and_then(|file| file.to_str());
    let key = |version: &u32| {
        (
            *version,
            DataKey::from(*blake3::hash(&version.to_be_bytes()).as_bytes()),
        )
    };
    SOURCES.with_borrow(|all| match name.and_then(|name| all.get(name)) {
        None => Err(KeySourceError::permanent("it does not exist in this simulation")),
        Some(source) if source.is_down => Err(KeySourceError::transient("it is down")),
        Some(source) => Ok(RootKeyVersions(source.versions.iter().map(key).collect())),
    })
}
