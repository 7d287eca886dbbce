//! The order of the measurements.
//!
//! Each round of a part starts all its stores with empty directories. The stores then take turns at
//! each step, while the others are idle. So the results that are compared are seconds apart, and a
//! slow minute of the machine affects them all.

use std::path::Path;

use anyhow::{Context, Result};

use crate::cluster::Cluster;
use crate::sample::Samples;
use crate::scenario::{Part, Scenario};
use crate::steps::{Step, Turn};
use crate::stores::{Programs, System};

/// Runs all parts, with the files of the clusters in `directory`.
pub(crate) fn scenario(
    scenario: &Scenario,
    programs: &Programs,
    directory: &Path,
    samples: &mut Samples,
) -> Result<()> {
    for part in &scenario.parts {
        for round in 1..=part.rounds {
            eprintln!("==> {}, round {round} of {}", part.name, part.rounds);
            let stores = in_order(part.stores.clone(), round);
            let at_once = if part.one_at_a_time { 1 } else { stores.len() };
            for stores in stores.chunks(at_once) {
                let start = |store: &&'static dyn System| {
                    let cluster = Cluster::start(*store, part, programs.of(*store), directory);
                    cluster.with_context(|| format!("cannot start {}", store.name()))
                };
                let clusters = stores.iter().map(start).collect::<Result<_>>()?;
                take_turns(clusters, part, round, samples)?;
            }
        }
    }
    Ok(())
}

fn take_turns(mut clusters: Vec<Cluster>, part: &Part, round: u32, samples: &mut Samples) -> Result<()> {
    for (step, number) in part.steps.iter().zip(1..) {
        // The stores also take turns within a repetition.
        let (times, steps) = match step {
            Step::Repeat { times, steps } => (*times, steps.as_slice()),
            step => (1, std::slice::from_ref(step)),
        };
        for step in (0..times).flat_map(|_| steps) {
            for cluster in &mut clusters {
                let store = cluster.site.system.name();
                Turn::new(part, round, cluster, samples)
                    .take(step)
                    .with_context(|| format!("step {number} of `{}` failed with {store}", part.name))?;
            }
        }
    }
    clusters.into_iter().try_for_each(Cluster::remove)
}

/// Reverses the order in every second round, so that no measurement always follows the same other.
pub(crate) fn in_order<T>(mut items: Vec<T>, round: u32) -> Vec<T> {
    if round.is_multiple_of(2) {
        items.reverse();
    }
    items
}
