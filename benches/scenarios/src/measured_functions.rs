//! Checks that the benchmarks can run. The test is not in the package of the benchmarks. If it
//! were, running the tests would compile criterion, which only the benchmarks need.

use holdfast_benches::{Shard, create};

#[test]
fn the_measured_functions_work() {
    let mut shard = Shard::default();
    let commands: Vec<_> = (0..100).map(|number| shard.propose(&create(number))).collect();
    // Panics unless each command is applied.
    shard.apply(&commands);
}
