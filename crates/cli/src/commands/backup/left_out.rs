//! The later restrictions and changes of credentials that a restore leaves out.
//!
//! `log` reads the archived entries after the restored state, `trail` keeps what they did to each
//! account, and `findings` compares that with the state after its erasures were repeated. The
//! result is a file in the new data directory, which is complete before a node can start there.

mod findings;
mod log;
mod trail;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_backup::{Keys, Place, time_text};
use holdfast_consensus::LogPosition;
use holdfast_machine::State;
use holdfast_node::Config;
use holdfast_storage::engine::View;
use holdfast_types::{Millis, counted};
use serde::Serialize;
use serde_json::{Value, json};

use self::findings::Change;
use self::log::Log;
use self::trail::Trail;
use super::scratch::Scratch;
use super::{open_engine, with_advice};
use crate::terminal::exit::Failure;

const FILE: &str = "left-out.jsonl";

/// Where the archived log of a state may be.
pub(crate) struct Archives {
    pub(super) cluster_id: String,
    pub(super) places: Vec<Place>,
    pub(super) keys: Keys,
    /// Other clusters whose changes do not count.
    pub(super) ignored: BTreeSet<String>,
}

/// What happened after a state.
pub(crate) struct LeftOut {
    /// `None`: no later entry is archived.
    trail: Option<Trail>,
    /// Holds the trail, so it is dropped after it.
    _scratch: Scratch,
    file: PathBuf,
    /// The time of the last entry that was read, or else of the state.
    known_until: Millis,
    /// Why changes may be missing.
    unknown: Vec<String>,
}

impl LeftOut {
    /// Reads the log after a state that has no repeated erasures yet.
    pub(crate) async fn read(
        archives: &Archives,
        (view, state, position): (Arc<dyn View>, &State, LogPosition),
        config: &Config,
    ) -> Result<Self, Failure> {
        let directory = &config.node.data_dir;
        let scratch = Scratch::new(directory).map_err(|error| unwritable(directory, &error))?;
        let mut log = Log::find(archives, state.clone(), position).await?;
        let mut trail = None;
        if log.has_entries() {
            note!("reading the archived log for later restrictions and changes of credentials");
            let engine = open_engine(&scratch.data()).await?;
            let trail = trail.insert(Trail::new(engine, view, config.root_keys()).await?);
            Box::pin(log.read_into(trail)).await?;
        }
        Ok(LeftOut {
            trail,
            _scratch: scratch,
            file: directory.join(FILE),
            known_until: log.time(),
            unknown: log.unknown(),
        })
    }

    /// Writes the file for the state in `view`. Returns the report, as JSON and as lines.
    pub(crate) fn name(mut self, view: Arc<dyn View>) -> Result<(Value, String), Failure> {
        let failed = |error: std::io::Error| unwritable(&self.file, &error);
        let mut file = BufWriter::new(File::create(&self.file).map_err(failed)?);
        let mut counts: BTreeMap<Change, u64> = BTreeMap::new();
        if let Some(trail) = &self.trail {
            let sealed = findings::find(trail, view, |finding| {
                *counts.entry(finding.change).or_default() += 1;
                write_line(&mut file, &finding).map_err(failed)
            })?;
            self.unknown.extend((sealed > 0).then(|| {
                let accounts = counted(sealed, "account", "accounts");
                format!(
                    "the credentials of {accounts} cannot be compared: {}",
                    trail.why_sealed()
                )
            }));
        }
        let known_until = time_text(self.known_until);
        let end = format!("nothing is known of changes after {known_until}");
        for why in self.unknown.iter().chain([&end]) {
            write_line(&mut file, &json!({ "change": "unknown", "why": why })).map_err(failed)?;
        }
        file.flush()
            .and_then(|()| file.get_ref().sync_all())
            .map_err(failed)?;

        for why in &self.unknown {
            note!(
                "warning: the restore may lift restrictions and revive credentials that it cannot name: {why}"
            );
        }
        let (count, shown) = (counts.values().sum::<u64>(), self.file.display());
        let changes = counted(
            count,
            "later restriction or change of credentials",
            "later restrictions and changes of credentials",
        );
        if count > 0 {
            note!(
                "warning: the new cluster lacks {changes}; repeat what {shown} names before clients connect"
            );
        }
        let text = match (count, self.unknown.is_empty()) {
            (0, true) => format!("no restriction or change of credentials is left out; {end}"),
            (0, false) => "it is not known which restrictions and changes of credentials are left out".into(),
            (_, true) => format!("left out: {changes}, see {shown}; {end}"),
            (_, false) => format!("left out: {changes}, see {shown}, and perhaps more"),
        };
        let document = json!({
            "file": self.file,
            "changes": counts,
            "known_until": known_until,
            "unknown": self.unknown,
        });
        Ok((document, text))
    }
}

fn write_line(file: &mut impl Write, line: &impl Serialize) -> std::io::Result<()> {
    serde_json::to_writer(&mut *file, line)?;
    writeln!(file)
}

fn unwritable(path: &Path, error: &std::io::Error) -> Failure {
    with_advice(Failure::io(path.display(), error))
}
