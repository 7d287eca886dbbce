//! The cluster that `cargo xtask up` starts. Its files are in `.holdfast/` in the repository root,
//! with `bin/holdfast`, a link to the latest build.

use std::path::PathBuf;

use holdfast_local::{BASE_PORT_DEFAULT, LocalCluster};

use crate::{Failure, workspace};

/// The id is fixed, because clusters that earlier versions of this command created have it too.
const CLUSTER_ID: &str = "8c1f1e0c-6d0b-4b57-9a42-6f3f0d2f5a10";

/// The directory of the cluster.
pub(crate) fn home() -> PathBuf {
    workspace::root().join(".holdfast")
}

/// The cluster, which may not exist yet.
pub(crate) fn cluster() -> Result<LocalCluster, Failure> {
    LocalCluster::new(&home()).map_err(Failure::from)
}

/// Writes the configurations that are missing.
pub(crate) fn lay_out(cluster: &LocalCluster) -> Result<(), Failure> {
    let written = cluster.lay_out(BASE_PORT_DEFAULT, CLUSTER_ID);
    written.map_err(Failure::from)
}
