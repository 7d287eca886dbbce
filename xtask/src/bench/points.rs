//! The measurements in which stores are compared: workload, number of clients, and key
//! distribution.

use super::store::Store;

/// Number of accounts in the rounds.
pub(crate) const FEW_ACCOUNTS: u64 = 20_000;

/// One measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Point {
    pub(crate) workload: &'static str,
    pub(crate) clients: u32,
    pub(crate) zipf: bool,
    /// Rates of the open loops that follow, as percentages of the closed loop's throughput.
    pub(crate) open_loops: &'static [u32],
}

const fn uniform(workload: &'static str, clients: u32) -> Point {
    Point {
        workload,
        clients,
        zipf: false,
        open_loops: &[],
    }
}

const fn zipf(workload: &'static str, clients: u32) -> Point {
    Point {
        zipf: true,
        ..uniform(workload, clients)
    }
}

const fn open(point: Point) -> Point {
    Point {
        open_loops: &[50, 70],
        ..point
    }
}

/// Measurements of `--quick`. Here and in [`FULL`], `overwrite` follows all workloads that update
/// the same accounts with a version check. They would have more conflicts after it.
const QUICK: [Point; 7] = [
    uniform("get", 64),
    uniform("lookup", 64),
    uniform("update", 64),
    uniform("mix", 64),
    zipf("mix", 64),
    zipf("overwrite", 64),
    uniform("create", 64),
];

const FULL: [Point; 32] = [
    uniform("get", 1),
    uniform("get", 16),
    open(uniform("get", 64)),
    uniform("get", 256),
    zipf("get", 64),
    uniform("gathered-get", 64),
    uniform("gathered-get", 256),
    uniform("lookup", 1),
    uniform("lookup", 16),
    open(uniform("lookup", 64)),
    uniform("lookup", 256),
    zipf("lookup", 64),
    uniform("mix", 1),
    uniform("mix", 16),
    open(uniform("mix", 64)),
    uniform("mix", 256),
    zipf("mix", 64),
    uniform("update", 1),
    uniform("update", 16),
    open(uniform("update", 64)),
    uniform("update", 256),
    zipf("update", 64),
    uniform("login-storm", 64),
    uniform("overwrite", 64),
    zipf("overwrite", 64),
    uniform("create", 1),
    uniform("create", 16),
    open(uniform("create", 64)),
    uniform("create", 256),
    uniform("gathered-create", 256),
    uniform("sign-up-storm", 64),
    uniform("import", 16),
];

/// Reads with many accounts. They run before memory and disk are measured, because they add no
/// accounts.
pub(crate) const MANY_READS: [Point; 3] = [uniform("get", 64), zipf("get", 64), uniform("lookup", 64)];

/// Writes with many accounts. They run after memory and disk have been measured.
pub(crate) const MANY_WRITES: [Point; 3] = [uniform("update", 64), uniform("mix", 64), uniform("create", 64)];

/// The measurements of a round.
pub(crate) fn points(quick: bool) -> &'static [Point] {
    if quick { &QUICK } else { &FULL }
}

impl Point {
    /// Whether the store takes part in this measurement.
    pub(crate) fn is_for(&self, store: Store) -> bool {
        match store {
            // The echo server stores nothing. A get stands for all reads, and a create for all
            // writes.
            Store::Echo => ["get", "create"].contains(&self.workload) && !self.zipf,
            // etcd's client cannot combine calls.
            Store::Etcd => !self.workload.starts_with("gathered-"),
            Store::Holdfast | Store::PostgresBare | Store::PostgresEquivalent => true,
        }
    }

    /// Whether the measurement needs accounts that have never been updated. Clients assume that
    /// accounts have their first version until they have read them. With updated accounts, each
    /// first update would conflict.
    pub(crate) fn needs_fresh_accounts(&self) -> bool {
        self.workload == "update"
    }

    /// The options for the load generator.
    pub(crate) fn options(&self) -> Vec<String> {
        let mut options = vec![
            "--workload".to_owned(),
            self.workload.to_owned(),
            "--clients".to_owned(),
            self.clients.to_string(),
        ];
        if self.zipf {
            options.extend(["--distribution".to_owned(), "zipf".to_owned()]);
        }
        options
    }

    /// The name in the output.
    pub(crate) fn name(&self) -> String {
        let zipf = if self.zipf { ", Zipf" } else { "" };
        format!("{}, {} clients{zipf}", self.workload, self.clients)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quick_measurements_are_part_of_the_full_ones() {
        for point in QUICK {
            let same = |other: &&Point| {
                (other.workload, other.clients, other.zipf) == (point.workload, point.clients, point.zipf)
            };
            assert!(FULL.iter().find(same).is_some(), "{point:?}");
            assert_eq!(point.clients, 64);
        }
    }

    #[test]
    fn stores_run_only_the_workloads_they_support() {
        let count = |store, quick| points(quick).iter().filter(|point| point.is_for(store)).count();
        assert_eq!(count(Store::Holdfast, false), FULL.len());
        let mut of_etcd = FULL.iter().filter(|point| point.is_for(Store::Etcd));
        assert!(of_etcd.all(|point| !point.workload.starts_with("gathered-")));
        assert_eq!(count(Store::Echo, true), 2);
    }
}
