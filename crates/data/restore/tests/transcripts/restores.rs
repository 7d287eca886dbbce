//! The commands that make a new cluster. Each first shuts the running one down. The script then
//! continues with the new cluster.
//!
//! ```text
//! restore monday OPTIONS     to a mark, or to `newest`
//! recover OPTIONS            from the disk of the last cluster
//! plan monday OPTIONS        the lines of the plan, without their times
//! ```
//!
//! The options are those of the command line: `--replace`, `--copy`, `--keep-sessions`,
//! `--pause-purges=7d`, `--spare=ann` and `--spare-by-actor=job7`. `--spare-line=ann/deleted` edits
//! the plan: it spares the lines about `ann` that say `deleted`.

use std::path::Path;
use std::sync::Arc;

use holdfast_backup::{BackupError, BackupQuery, Generations, Keys};
use holdfast_consensus::{NewCluster, PointInTime, Survivor};
use holdfast_restore::{
    ExemptedChanges, Finding, Origin, Part, Preflight, Purpose, Report, RestoreHost, RestoreOptions,
    ScratchStore,
};
use holdfast_storage::engine::Engine;
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::{CredentialId, Millis, ShardId};

use crate::cluster::{Cluster, NODE, addresses};
use crate::describe::describe_restriction;
use crate::script::{Script, cluster_id, parse_duration};

const ACCOUNTS: &str = "realms/default/accounts/";

/// Collects what a restore tells the operator.
struct Host<'s> {
    now: Millis,
    secrets: &'s [(String, CredentialId)],
    warnings: Vec<String>,
    findings: Vec<String>,
}

impl RestoreHost for Host<'_> {
    fn now(&self) -> Millis {
        self.now
    }

    fn scratch(&mut self) -> Result<ScratchStore, BackupError> {
        Ok(ScratchStore {
            engine: Arc::new(FaultyDisk::new(0).open()?),
            guard: Box::new(()),
        })
    }

    fn note(&mut self, text: String) {
        self.warnings.extend(text.starts_with("warning").then_some(text));
    }

    fn found(&mut self, finding: &Finding) -> Result<(), BackupError> {
        let part = match &finding.part {
            Some(Part::Restriction(one)) => describe_restriction(one),
            Some(Part::Credential(id, _)) => self.secrets.iter().find(|one| one.1 == *id).unwrap().0.clone(),
            Some(Part::Identifier(one)) => one.value.clone(),
            None => "all".into(),
        };
        // The words are those of `left-out.jsonl`.
        let (change, outcome) = (
            serde_json::json!(finding.change),
            serde_json::json!(finding.outcome),
        );
        let mut line = format!("{} {} {part}", finding.account, change.as_str().unwrap());
        for author in finding.authors.iter().filter(|one| !one.actor.is_empty()) {
            line += &format!(", by {}", author.actor);
        }
        line.extend(
            finding
                .merged_into
                .iter()
                .map(|survivor| format!(", merged into {survivor}")),
        );
        self.findings
            .push(format!("{line}: {}", outcome.as_str().unwrap()));
        Ok(())
    }
}

impl Script {
    pub(crate) async fn plan(&mut self, mark: &str, words: &[&str]) -> Vec<String> {
        self.stop().await;
        let options = self.restore_options(mark, words).await;
        let plan = self.write_plan(mark, &options).await;
        let without_time = |line: &str| {
            let mut words = Vec::from_iter(line.split(' '));
            words.remove(3);
            words.retain(|word| !word.starts_with("caller=") && *word != r#"actor="""#);
            words.join(" ").replace(ACCOUNTS, "")
        };
        plan.lines()
            .filter(|line| !line.starts_with('#'))
            .map(without_time)
            .collect()
    }

    /// Restores to a mark, or else recovers from the last cluster's disk.
    pub(crate) async fn restore(&mut self, mark: Option<&str>, words: &[&str]) -> Vec<String> {
        self.stop().await;
        let options = self.restore_options(mark.unwrap_or_default(), words).await;
        let disk = match mark {
            Some(_) => FaultyDisk::new(1),
            None => {
                let (disk, copy) = (&self.stopped.as_ref().unwrap().1, Path::new("copy"));
                disk.open().unwrap().checkpoint(copy).await.unwrap();
                disk.restore_checkpoint(copy, 1).unwrap()
            }
        };
        let mut host = self.host();
        let report = Box::pin(self.run_restore(mark, &options, &disk, &mut host)).await;
        let (mut lines, mut findings) = (host.warnings, host.findings);
        match report {
            Ok(report) => {
                findings.sort();
                lines.extend(describe_report(&report).into_iter().chain(findings));
                let place = options.new_place.map(|_| self.place.clone());
                let cluster = Cluster::start(options.new.cluster_id, disk, place, false).await;
                self.serve(cluster).await;
            }
            Err(error) => lines.extend(format!("refused: {error}").lines().map(str::to_owned)),
        }
        lines.iter().map(|line| self.with_short_names(line)).collect()
    }

    async fn run_restore(
        &self,
        mark: Option<&str>,
        options: &RestoreOptions,
        disk: &FaultyDisk,
        host: &mut Host<'_>,
    ) -> Result<Report, BackupError> {
        let (engine, mut generations): (Arc<dyn Engine>, _) =
            (Arc::new(disk.open()?), self.generations(options).await);
        let origin = match mark {
            Some(mark) => self.choose_backup(mark, &mut generations).await,
            None => Origin::of_survivor(Survivor::read(&engine, ShardId(0)).await.unwrap(), &*engine),
        };
        let checked = Box::pin(Preflight::check(options, origin, generations, host)).await?;
        let prepared = Box::pin(checked.prepare(host)).await?;
        Box::pin(prepared.execute_restore(engine, host)).await
    }

    async fn write_plan(&self, mark: &str, options: &RestoreOptions) -> String {
        let (mut generations, mut host, mut plan) =
            (self.generations(options).await, self.host(), Vec::new());
        let origin = self.choose_backup(mark, &mut generations).await;
        let checked = Box::pin(Preflight::check(options, origin, generations, &mut host))
            .await
            .unwrap();
        Box::pin(checked.write_plan(&mut plan, &mut host)).await.unwrap();
        String::from_utf8(plan).unwrap()
    }

    async fn restore_options(&self, mark: &str, words: &[&str]) -> RestoreOptions {
        let mut options = RestoreOptions::new(NewCluster {
            cluster_id: cluster_id(self.clusters + 1),
            node_id: NODE,
            addresses: addresses(),
        });
        options.root.keys.clone_from(&self.root);
        let mut spared_lines = Vec::new();
        for word in words {
            match word.split_once('=').unwrap_or((word, "")) {
                ("--replace", _) => options.purpose = Some(Purpose::Replace),
                ("--copy", _) => options.purpose = Some(Purpose::Copy),
                ("--keep-sessions", _) => options.keeps_sessions = true,
                ("--pause-purges", time) => options.pause_ms = parse_duration(time),
                ("--spare", id) => drop(options.spared.insert(format!("{ACCOUNTS}{id}"))),
                ("--spare-by-actor", actor) => drop(options.sparing.actors.insert(actor.into())),
                ("--spare-line", line) => spared_lines.push(format!("{ACCOUNTS}{} ", line.replace('/', " "))),
                _ => panic!("unknown option {word}"),
            }
        }
        if options.purpose != Some(Purpose::Copy) {
            (options.new_place, options.archives_with) = (Some(self.place.location()), Some(None));
        }
        if !spared_lines.is_empty() {
            let mut plan = self.write_plan(mark, &options).await;
            for line in spared_lines {
                assert!(
                    plan.contains(&format!("repeat {line}")),
                    "the plan lacks {line}:\n{plan}"
                );
                plan = plan.replace(&format!("repeat {line}"), &format!("spare {line}"));
            }
            options.sparing = ExemptedChanges::from_edited_plan(&plan).unwrap();
        }
        options
    }

    async fn generations(&self, options: &RestoreOptions) -> Generations {
        let (places, new_id) = (vec![self.place.clone()], options.new.cluster_id.to_string());
        Box::pin(Generations::read(places, Keys::default(), Some(new_id)))
            .await
            .unwrap()
    }

    async fn choose_backup(&self, mark: &str, generations: &mut Generations) -> Origin {
        let query = BackupQuery {
            name: None,
            cluster_id: None,
            moment: (mark != "newest").then(|| PointInTime::Time(self.marks[mark])),
        };
        Origin::Backup(
            Box::pin(generations.choose(&self.place, &query))
                .await
                .unwrap()
                .into(),
        )
    }

    fn host(&self) -> Host<'_> {
        Host {
            now: self.now,
            secrets: &self.secrets,
            warnings: Vec::new(),
            findings: Vec::new(),
        }
    }

    /// Shortens the names of accounts, and numbers the clusters from 1.
    fn with_short_names(&self, line: &str) -> String {
        let line = line.replace(ACCOUNTS, "").replace(self.place.shown(), "PLACE");
        (1..=self.clusters).fold(line, |line, n| {
            line.replace(&cluster_id(n).to_string(), &n.to_string())
        })
    }
}

fn describe_report(report: &Report) -> Vec<String> {
    let (erased, done) = (&report.erased, &report.erased.repeated);
    assert!(report.is_proven);
    let mut lines = vec![match &report.descent {
        Some(descent) if descent.is_copy => format!("a copy of cluster {}", descent.from),
        Some(descent) => format!("generation {}, from cluster {}", descent.generation, descent.from),
        None => "no generation".into(),
    }];
    let counts = [
        ("purged", done.accounts),
        ("deleted", done.deletions),
        ("undeleted", done.undeletions),
        ("unmerged", done.separated),
        ("with changed holds", done.holds),
        ("due for a purge", done.due),
        ("postponed", done.postponed),
    ];
    let counts = counts.iter().filter(|(_, count)| *count > 0);
    let counts = Vec::from_iter(counts.map(|(what, count)| format!("{count} {what}")));
    lines.extend((!counts.is_empty()).then(|| format!("accounts: {}", counts.join(", "))));
    lines.extend(
        done.unmerged
            .iter()
            .map(|(id, survivor)| format!("{id} has the deletion or holds of {survivor}")),
    );
    lines.extend(
        erased
            .spared
            .union(&erased.saved)
            .map(|name| format!("{name} is spared")),
    );
    lines.extend((!erased.has_requests).then(|| "the ledger may lack deletions and holds".into()));
    lines.extend(
        erased
            .gaps
            .iter()
            .chain(&report.changes.unknown)
            .map(|why| format!("unknown: {why}")),
    );
    lines
}
