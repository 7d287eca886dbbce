//! The steps that scenarios are made of. In a file, a step is a table whose key `do` has the name
//! of a [`Step`], such as `{ do = "kill", nodes = "leader" }`.
//!
//! A step with a `row` reports samples under that name. The other stores skip the steps that need
//! Holdfast.

pub(crate) mod job;

mod batches;
mod bulk;
mod command;
mod each;
mod expiry;
mod feed;
mod from_file;
mod inside;
mod load;
mod moving;
mod opened;
mod purge;
mod replicas;
mod rest;
mod sessions;
mod short_timeout;
mod starve;
mod strain;
mod timed;
mod undo;
mod ycsb;

use std::fs;
use std::num::{NonZeroU32, NonZeroU64};
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use self::bulk::Bulk;
use self::command::Call;
use self::feed::Consumers;
pub(crate) use self::from_file::Way;
use self::load::Load;
use crate::cluster::{Cluster, Nodes, STOP_LIMIT, WORK_LIMIT};
use crate::items::Items;
use crate::regions::Region;
use crate::sample::{Figure, Sample, Samples, mib};
use crate::scenario::Part;
use crate::slow_disk::SlowDisk;
use crate::stores::{System, holdfast, output_of};
use crate::tables::{distinct, number};
use crate::task::Task;

/// Something that is done with a cluster.
#[derive(Debug, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) enum Step {
    /// Creates accounts in batches, until the part's accounts exist, or this share of them.
    Fill { row: Option<String>, share: Option<f64> },
    /// Replaces Holdfast's cluster with one that gets the accounts of `fill` from a file.
    FromFile { row: String, way: Way },
    /// Puts items into accounts that `fill` has created.
    FillItems { row: Option<String>, items: Items },
    /// Records a first login of all accounts, or of this share. Whole logins then use only these.
    FirstLogins { row: Option<String>, share: Option<f64> },
    /// Gives each account of `first-logins` a session that outlasts all loads.
    DormantSessions {},
    /// Lets sessions and request records expire after this time. It follows `first-logins`.
    ShortLives { seconds: u64 },
    /// Measures bulk work of Holdfast and a load, each alone and beside the other.
    Bulk(Box<Bulk>),
    /// Enlarges the cache of another store by the memory that Holdfast has taken more in this row.
    MatchMemory { of: String },
    /// Puts the store under load.
    Load(Box<Load>),
    /// Lets the store flush and finish its background work. Measures its idle CPU time.
    Settle { row: Option<String> },
    /// Measures the memory and disk of the nodes.
    Size { row: String },
    /// Measures how long other steps take, and what they use per account.
    Time {
        row: String,
        steps: Vec<Step>,
        beside: Option<Beside>,
    },
    /// Divides each figure of an earlier row by that of another.
    Divide { row: String, of: String, by: String },
    /// Runs other steps several times.
    Repeat { times: u32, steps: Vec<Step> },
    /// Waits for a fixed time.
    Pause { ms: u64 },
    /// Waits until this share of the surrounding load is over.
    Wait { until: f64 },
    /// Lets all nodes run for only this long in each tenth of a second, until this share of the
    /// surrounding load is over.
    Starve { run_us: u64, until: f64 },
    /// Ends nodes with `kill -9`.
    Kill { nodes: Nodes },
    /// Asks nodes to stop, one after the other, and waits until they have.
    Stop { nodes: Nodes },
    /// Starts the nodes that are not running, and waits until they have caught up.
    Start {},
    /// Replaces the cluster with an empty one. Files of commands stay.
    Renew {},
    /// Makes each sync and each read of these nodes take longer, until the next such step.
    SlowDisk {
        nodes: Nodes,
        #[serde(default)]
        sync_us: u64,
        #[serde(default)]
        read_us: u64,
        /// 0 means no limit.
        #[serde(default)]
        reads_per_second: u64,
    },
    /// Keeps the files of all nodes out of the page cache from now on.
    Uncache {},
    /// Measures a plain copy of the directory of one of Holdfast's nodes, from the disk to the
    /// disk.
    Copy { row: String },
    /// Adds an empty node to Holdfast as a learner, and waits until it has caught up.
    Join {},
    /// Adds an empty read replica to Holdfast, and waits until it has caught up.
    Replica { region: Region, row: Option<String> },
    /// Limits the bandwidth from the voters to all other regions, in a part with replicas.
    Bandwidth { kbit_per_second: NonZeroU32 },
    /// Starts a replica that is not running, and measures how it catches up.
    CatchUp { node: u64, row: String },
    /// Has Holdfast's leader delete the start of its log, so that a new member needs a snapshot.
    ShortenLog {},
    /// Measures the CPU time of the leader without a load, in a part with replicas.
    IdleLeader { row: String },
    /// Measures the memory, the disk and the log of Holdfast's leader.
    LeaderSize { row: String },
    /// Runs a command of `holdfast`.
    Holdfast(Call),
    /// Removes a folder that a command has written, to free the disk for later steps.
    Remove { folder: PathBuf },
    /// Changes this many of Holdfast's accounts. Purges take the last ones, and others the first.
    Each { change: each::Change, accounts: u64 },
    /// Reads Holdfast's accounts in batches, or their purpose keys.
    Batches { row: String, keys: bool },
    /// Has Holdfast remove erased data from its files, and waits for that.
    Forget { row: String },
    /// Purges Holdfast's first account, and waits until the realm has no items. The slowest
    /// operation of the row is the call itself.
    Purge { row: String },
    /// Stores sessions in Holdfast, by default as many as there are accounts, and ends them with
    /// one call. The slowest operation of the row is that call.
    EndSessions {
        row: String,
        of: sessions::Owner,
        count: Option<NonZeroU64>,
    },
    /// Measures consumers of Holdfast's changes.
    Consume { row: String, consumers: Consumers },
    /// Moves the accounts in from PostgreSQL and back, and reports rows of its own.
    Move { changes_per_second: NonZeroU32 },
    /// Restarts Holdfast with scheduled backups, and waits for the first one.
    Archive {},
    /// Runs a job that overwrites an attribute of this many of Holdfast's accounts.
    Overwrite { accounts: u64 },
    /// Undoes the last such job.
    Undo { row: String },
    /// Reads one account from the scheduled backups.
    LookBack { row: String },
    /// Runs YCSB.
    Ycsb(ycsb::Ycsb),
}

/// Work that goes on for as long as a step takes.
#[derive(Debug, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) enum Beside {
    /// A load. Only its errors are reported.
    Load(Box<Load>),
    /// A command of `holdfast`, again and again. `{n}` in it is the number of the run.
    Holdfast { command: String },
    /// Consumers of Holdfast's changes.
    Consume { consumers: Consumers },
    /// Measures the disk of the nodes again and again, and reports the most.
    Size {},
    /// The job that deletes what has expired, for a store that needs one. It counts as a part of
    /// the load.
    Expiry {},
}

impl Step {
    /// This step, and all steps in it.
    pub(crate) fn with_inner_steps(&self) -> Vec<&Step> {
        let inner: Vec<&Step> = match self {
            Step::Time { steps, .. } | Step::Repeat { steps, .. } => steps.iter().collect(),
            _ => self.loads().into_iter().flat_map(|load| &load.during).collect(),
        };
        let inner = inner.into_iter().flat_map(Step::with_inner_steps);
        [self].into_iter().chain(inner).collect()
    }

    /// The loads that this step measures.
    fn loads(&self) -> Vec<&Load> {
        match self {
            Step::Load(load) => [&**load].into_iter().chain(load.against.as_deref()).collect(),
            _ => Vec::new(),
        }
    }

    fn besides(&self) -> Vec<&Beside> {
        match self {
            Step::Time { beside, .. } => beside.iter().collect(),
            _ => self.loads().into_iter().flat_map(|load| &load.beside).collect(),
        }
    }

    /// The rows that this step reports, without those of the steps in it.
    pub(crate) fn rows(&self) -> Vec<String> {
        match self {
            Step::Bulk(bulk) => bulk.rows().into(),
            Step::Fill { row, .. }
            | Step::FirstLogins { row, .. }
            | Step::FillItems { row, .. }
            | Step::Settle { row }
            | Step::Replica { row, .. }
            | Step::Holdfast(Call { row, .. }) => row.iter().cloned().collect(),
            Step::Size { row }
            | Step::Time { row, .. }
            | Step::FromFile { row, .. }
            | Step::Divide { row, .. }
            | Step::Copy { row }
            | Step::CatchUp { row, .. }
            | Step::IdleLeader { row }
            | Step::LeaderSize { row }
            | Step::Purge { row }
            | Step::EndSessions { row, .. }
            | Step::Batches { row, .. }
            | Step::Forget { row }
            | Step::Undo { row }
            | Step::LookBack { row }
            | Step::Consume { row, .. } => vec![row.clone()],
            Step::Ycsb(ycsb) => ycsb.row().into_iter().collect(),
            _ => self.loads().into_iter().map(Load::row).collect(),
        }
    }

    /// Checks the values of this step, without those of the steps in it.
    pub(crate) fn check(&self, earlier_rows: &[String]) -> Result<()> {
        if let Step::Divide { of, by, .. } = self {
            for row in [of, by] {
                ensure!(earlier_rows.contains(row), "no earlier step has the row `{row}`");
            }
        }
        if let Step::MatchMemory { of } = self {
            ensure!(earlier_rows.contains(of), "no earlier step has the row `{of}`");
        }
        if let Step::Bulk(bulk) = self {
            bulk.check()?;
        }
        if let Step::Fill {
            share: Some(share), ..
        }
        | Step::FirstLogins {
            share: Some(share), ..
        } = self
        {
            ensure!(
                *share > 0.0 && *share <= 1.0,
                "`share` must be more than 0, and at most 1"
            );
        }
        if let Step::Remove { folder } = self {
            let is_a_name = folder.file_name() == Some(folder.as_os_str());
            ensure!(is_a_name, "`folder` must be a name without a slash");
        }
        if let Step::Wait { until } | Step::Starve { until, .. } = self {
            ensure!(
                (0.0..1.0).contains(until),
                "`until` must be at least 0, and less than 1"
            );
        }
        for beside in self.besides() {
            if let Beside::Load(load) = beside {
                let is_plain = load.during.is_empty() && load.beside.is_none() && load.against.is_none();
                ensure!(
                    is_plain,
                    "a load beside a step cannot have `during`, `beside` or `against`"
                );
                ensure!(load.region.is_none(), "a load beside a step cannot have `region`");
                load.check(earlier_rows)?;
            }
        }
        self.loads()
            .into_iter()
            .try_for_each(|load| load.check(earlier_rows))
    }

    /// Whether a store can do this step and all steps in it.
    fn suits(&self, store: &'static dyn System) -> bool {
        let is_holdfast = store.is_holdfast();
        let is_meant =
            |other: &&dyn System| other.name() == store.name() || (is_holdfast && other.is_holdfast());
        self.with_inner_steps().into_iter().all(|step| {
            let needs_holdfast = matches!(
                step,
                Step::Copy { .. }
                    | Step::Bulk(_)
                    | Step::FromFile { .. }
                    | Step::Archive {}
                    | Step::Overwrite { .. }
                    | Step::Undo { .. }
                    | Step::LookBack { .. }
                    | Step::Join {}
                    | Step::Move { .. }
                    | Step::ShortenLog {}
                    | Step::LeaderSize { .. }
                    | Step::Holdfast(_)
                    | Step::Remove { .. }
                    | Step::Each { .. }
                    | Step::Batches { .. }
                    | Step::Forget { .. }
                    | Step::Purge { .. }
                    | Step::EndSessions { .. }
                    | Step::Consume { .. }
            ) || step
                .besides()
                .iter()
                .any(|beside| !matches!(beside, Beside::Load(_) | Beside::Size {} | Beside::Expiry {}))
                || step.loads().iter().any(|load| load.has_limit());
            (is_holdfast || !needs_holdfast)
                && step.loads().iter().all(|load| !load.except.iter().any(is_meant))
        })
    }
}

/// One cluster's turn at a step.
pub(crate) struct Turn<'a> {
    part: &'a Part,
    round: u32,
    cluster: &'a mut Cluster,
    samples: &'a mut Samples,
    /// When the measurement of the surrounding load began.
    load_began: Option<Instant>,
}

impl<'a> Turn<'a> {
    pub(crate) fn new(
        part: &'a Part,
        round: u32,
        cluster: &'a mut Cluster,
        samples: &'a mut Samples,
    ) -> Self {
        Turn {
            part,
            round,
            cluster,
            samples,
            load_began: None,
        }
    }

    /// Does the step, if it suits the store.
    pub(crate) fn take(&mut self, step: &Step) -> Result<()> {
        if !step.suits(self.cluster.site.system) {
            return Ok(());
        }
        let done = self.perform(step);
        // If a node has crashed, its log explains more than the error of a client.
        self.cluster.check_processes().and(done)
    }

    fn take_all(&mut self, steps: &[Step]) -> Result<()> {
        steps.iter().try_for_each(|step| self.take(step))
    }

    fn perform(&mut self, step: &Step) -> Result<()> {
        match step {
            Step::Fill { row, share } => self.fill(row.as_deref(), share.unwrap_or(1.0))?,
            Step::FromFile { row, way } => self.fill_from_file(row, *way)?,
            Step::Move { changes_per_second } => self.move_shop(*changes_per_second)?,
            Step::FillItems { row, items } => self.fill_items(row.as_deref(), *items)?,
            Step::FirstLogins { row, share } => self.first_logins(row.as_deref(), share.unwrap_or(1.0))?,
            Step::DormantSessions {} => self.dormant_sessions()?,
            Step::ShortLives { seconds } => self.shorten_lives(Duration::from_secs(*seconds))?,
            Step::Bulk(bulk) => self.bulk(bulk)?,
            Step::Archive {} => self.archive()?,
            Step::Overwrite { accounts } => self.overwrite(*accounts)?,
            Step::Undo { row } => self.undo(row)?,
            Step::LookBack { row } => self.look_back(row)?,
            Step::MatchMemory { of } => self.match_memory(of)?,
            Step::Purge { row } => self.purge(row)?,
            Step::EndSessions { row, of, count } => self.end_sessions(row, *of, *count)?,
            Step::Load(load) => self.load(load)?,
            Step::Settle { row } => self.settle(row.as_deref())?,
            Step::Size { row } => self.size(row)?,
            Step::Time { row, steps, beside } => self.time(row, steps, beside.as_ref())?,
            Step::Divide { row, of, by } => self.divide(row, of, by)?,
            Step::Copy { row } => self.copy(row)?,
            Step::Repeat { times, steps } => (0..*times).try_for_each(|_| self.take_all(steps))?,
            Step::Pause { ms } => sleep(Duration::from_millis(*ms)),
            Step::Wait { until } => self.wait(*until)?,
            Step::Starve { run_us, until } => self.starve(Duration::from_micros(*run_us), *until)?,
            Step::Kill { nodes } => {
                for id in self.cluster.ids(*nodes)? {
                    self.cluster.kill(id)?;
                }
            }
            Step::Stop { nodes } => {
                for id in self.cluster.ids(*nodes)? {
                    self.cluster.processes.stop(id, "TERM", STOP_LIMIT)?;
                }
            }
            Step::Start {} => self.cluster.restart()?,
            Step::Renew {} => self.cluster.renew()?,
            Step::SlowDisk {
                nodes,
                sync_us,
                read_us,
                reads_per_second,
            } => {
                for id in self.cluster.ids(*nodes)? {
                    self.slow_disk()?.delay(id, *sync_us, *read_us)?;
                    self.slow_disk()?.limit(id, *reads_per_second)?;
                }
            }
            Step::Uncache {} => self.uncache()?,
            Step::Join {} => self.join()?,
            Step::Replica { region, row } => self.add_replica(*region, row.as_deref())?,
            Step::Bandwidth { kbit_per_second } => self.cluster.site.network()?.limit(*kbit_per_second)?,
            Step::CatchUp { node, row } => self.bring_back(*node, row)?,
            Step::ShortenLog {} => self.shorten_log()?,
            Step::IdleLeader { row } => self.idle_leader(row)?,
            Step::LeaderSize { row } => self.leader_size(row)?,
            Step::Holdfast(call) => self.call(call)?,
            Step::Remove { folder } => fs::remove_dir_all(self.cluster.site.home.join(folder))
                .with_context(|| format!("cannot remove {}", folder.display()))?,
            Step::Each { change, accounts } => self.each(*change, *accounts)?,
            Step::Batches { row, keys } => self.batches(row, *keys)?,
            Step::Forget { row } => self.forget(row)?,
            Step::Consume { row, consumers } => self.consume(row, *consumers)?,
            Step::Ycsb(ycsb) => self.ycsb(ycsb)?,
        }
        Ok(())
    }

    fn wait(&self, until: f64) -> Result<()> {
        let began = self
            .load_began
            .context("`wait` belongs in the `during` of a load")?;
        sleep(self.part.length().mul_f64(until).saturating_sub(began.elapsed()));
        Ok(())
    }

    fn uncache(&self) -> Result<()> {
        for id in self.cluster.ids(Nodes::All)? {
            self.slow_disk()?
                .uncache(id, &self.cluster.site.node(id).data_dir())?;
        }
        Ok(())
    }

    fn join(&mut self) -> Result<()> {
        let id = self.cluster.add_node()?;
        let site = &self.cluster.site;
        output_of(&mut holdfast::command(site, &holdfast::add_learner(site, id)))?;
        self.cluster.wait_for(id, WORK_LIMIT)
    }

    fn slow_disk(&self) -> Result<&SlowDisk> {
        self.cluster
            .slow_disk
            .as_ref()
            .context("the nodes have no slow disk")
    }

    /// Number of accounts to work on. A command may have imported them instead of `fill`.
    fn accounts(&self) -> u64 {
        match self.cluster.filled {
            0 => self.part.accounts,
            filled => filled,
        }
    }

    fn divide(&mut self, row: &str, of: &str, by: &str) -> Result<()> {
        let (at, store) = ((&*self.part.name, self.round), self.cluster.site.system.name());
        let samples = self.samples.all().iter();
        let samples = samples.filter(|sample| ((&*sample.part, sample.round), sample.store) == (at, store));
        // In a repetition, the rows also have the samples of the earlier times.
        let quotient = |figure: Figure| {
            let last = |row: &str| self.samples.last(at, store, row, figure);
            Some((figure, last(of)? / last(by)?))
        };
        // A quotient of warnings would look like a warning itself.
        let is_result = |sample: &&Sample| !matches!(sample.figure, Figure::Errors | Figure::GeneratorBusy);
        let above = samples.filter(|sample| sample.row == of).filter(is_result);
        let figures = distinct(above.map(|sample| sample.figure));
        let figures: Vec<_> = figures.into_iter().filter_map(quotient).collect();
        if figures.is_empty() {
            return Ok(());
        }
        self.report(row, &figures)
    }

    /// Does `work` while `beside` goes on. Failed operations of `beside` are reported in a row of
    /// their own.
    fn with<T>(
        &mut self,
        beside: Option<&Beside>,
        row: &str,
        work: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let (site, accounts) = (self.cluster.site.clone(), self.accounts());
        let task: Task<u64> = match beside {
            None => return work(self),
            Some(Beside::Size {}) => self.watch_disk()?,
            Some(Beside::Expiry {}) => Task::start(move |signals| {
                signals.begin();
                site.system.expire(&site, signals).map(|()| 0)
            }),
            Some(Beside::Load(load)) => self.endless_load(load)?,
            Some(Beside::Holdfast { command }) => command::again_and_again(site, command.clone()),
            Some(&Beside::Consume { consumers }) => {
                Task::start(move |signals| consumers.run(&site, accounts, signals).map(|_| 0))
            }
        };
        let done = work(self)?;
        let count = task.stop().context("the work beside the step failed")?;
        if matches!(beside, Some(Beside::Size {})) {
            self.report(row, &[(Figure::DiskPeak, mib(count))])?;
        } else if count > 0 {
            self.report(&format!("beside: {row}"), &[(Figure::Errors, count as f64)])?;
        }
        Ok(done)
    }

    /// Keeps these figures as samples, and prints those that the tables will show.
    fn report(&mut self, row: &str, figures: &[(Figure, f64)]) -> Result<()> {
        let store = self.cluster.site.system.name();
        let mut shown = String::new();
        // A figure per operation does not exist if no operation has succeeded.
        for &(figure, value) in figures.iter().filter(|(_, value)| value.is_finite()) {
            let sample = Sample {
                part: self.part.name.clone(),
                round: self.round,
                store,
                row: row.to_owned(),
                figure,
                value,
            };
            if self.part.show.contains(&figure) || sample.is_warning() {
                shown += &format!("; {}: {}", figure.title(), number(value));
            }
            self.samples.add(sample)?;
        }
        eprintln!("{store:>20}  {row}{shown}");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stores::named;

    #[test]
    fn a_store_skips_a_step_unless_it_can_do_all_of_it() {
        let takers = |text: &str| {
            let step: Step = toml::from_str(text).unwrap();
            ["holdfast", "etcd", "postgres-bare"].map(|store| step.suits(named(store).unwrap()))
        };
        let load = "do = 'load'\nworkload = 'get'\n";
        assert_eq!(takers(load), [true, true, true]);
        assert_eq!(takers(&format!("{load}except = ['etcd']")), [true, false, true]);
        let backups = "beside = { do = 'holdfast', command = 'backup create here' }";
        assert_eq!(takers(&format!("{load}{backups}")), [true, false, false]);
        let step: Step = toml::from_str(&format!("{load}except = ['holdfast']")).unwrap();
        assert!(!step.suits(&holdfast::Holdfast::Baseline));
        // Otherwise the other stores would seem to need no time.
        let timed = "do = 'time'\nrow = 'a new node'\nsteps = [{ do = 'join' }]";
        assert_eq!(takers(timed), [true, false, false]);
    }
}
