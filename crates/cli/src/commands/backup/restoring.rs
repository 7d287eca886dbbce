//! The options and the terminal output that `restore` and `recover` share.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use holdfast_backup::{BackupError, Generations, Key, Keys, Place, time_text};
use holdfast_formats::text;
use holdfast_node::{Config, SystemClock};
use holdfast_restore::{
    Changes, ExemptedChanges, Finding, Preflight, Purpose, RestoreHost, RestoreOptions, RestoreStep,
    RootKeyChoice,
};
use holdfast_storage_rocksdb::RocksEngine;
use holdfast_types::{Actor, Clock, Millis, counted};
use serde_json::json;
use uuid::Uuid;

use super::copy_progress::CopyProgress;
use super::ledgers::LedgerArgs;
use super::left_out::LeftOutChangesFile;
use super::scratch::ScratchDir;
use super::{
    backup_failure, describe_new_cluster, engine_options, open_backup_location, read_key,
    require_unused_cluster_id,
};
use crate::serve::data_dir;
use crate::terminal::args::{Global, duration_with_unit, not_empty};
use crate::terminal::exit::Failure;
use crate::terminal::output;

/// The memory budget of the temporary store for the changes after the restored point in time. Data
/// beyond the budget stays on disk.
const SCRATCH_MEMORY_BYTES: u64 = 64 << 20;

/// What the new cluster is for.
#[derive(Debug, Args)]
#[command(next_help_heading = "Purpose")]
struct PurposeArgs {
    /// The new cluster replaces the old one, which is fenced and accepts no more writes. Later
    /// restrictions, revocations and removals of identifiers are re-applied.
    #[arg(long, conflicts_with = "copy")]
    replace: bool,
    /// The new cluster is for tests. It writes nothing to the old one's backup location, and no
    /// later restore re-applies its erasures.
    #[arg(long)]
    copy: bool,
    /// Replace this cluster even if it may still run. Not needed after a clean shutdown.
    #[arg(long, value_name = "CLUSTER", requires = "replace")]
    fence: Vec<Uuid>,
    /// Replace the old cluster although its backup location cannot be reached or written. Nothing
    /// then stops it from accepting writes.
    #[arg(long, requires_all = ["replace", "reason"], conflicts_with = "fence")]
    no_fence: bool,
    /// Restore nothing, and write the later changes to this new file, with callers and actors.
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,
}

/// The options of a restore or a recovery.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    purpose: PurposeArgs,
    #[command(flatten)]
    ledgers: LedgerArgs,
    /// Keep an account or a realm that was deleted or purged by mistake: ID for the default realm,
    /// realms/REALM/accounts/ID or realms/REALM. May be repeated.
    #[arg(long, value_name = "NAME", value_parser = not_empty, requires = "reason")]
    spare: Vec<String>,
    /// Like --spare, for the first word of each line in this file. `backup verify --list-erased`
    /// writes such lines.
    #[arg(long, value_name = "FILE", requires = "reason")]
    spare_file: Option<PathBuf>,
    /// Do not re-apply the deletions, restrictions, merges and changes of credentials and
    /// identifiers that only this actor has made. An account that the actor merged then does not
    /// get the bans or the purge of its survivor. May be repeated.
    #[arg(long, value_name = "ID", value_parser = not_empty, requires = "reason")]
    spare_by_actor: Vec<String>,
    /// Do not re-apply the lines of this plan that you have marked with `spare`.
    #[arg(long, value_name = "FILE", requires = "reason", conflicts_with = "plan")]
    with_plan: Option<PathBuf>,
    /// Pause purges for this long, such as 7d, and at most 30d. Until then, no running grace period
    /// ends, and no retention rule applies.
    #[arg(long, value_name = "TIME", value_parser = parse_pause, requires = "reason")]
    pause_purges: Option<Duration>,
    /// Keep the restored sessions and one-time codes valid, even those that were ended or used
    /// since. Only a re-applied ban or revocation ends those sessions again.
    #[arg(long, requires = "reason")]
    keep_sessions: bool,
    /// Continue although a ledger is missing or has gaps. The people in the lost entries come back.
    #[arg(long, requires = "reason")]
    accept_missing_erasures: bool,
    /// The root key is permanently lost: keep the accounts, but no credentials, codes, items or
    /// consents. Accounts that had credentials or items get the restriction `secrets_lost`.
    #[arg(long, requires = "reason")]
    give_up_secrets: bool,
    /// The reason, for the audit log of the new cluster. Required with the options that spare,
    /// pause, keep, accept or give up, and with --no-fence.
    #[arg(long, value_name = "TEXT", value_parser = not_empty)]
    reason: Option<String>,
    /// Opaque ID of the person who made that decision.
    #[arg(long, value_name = "ID")]
    actor: Option<String>,
}

/// Parses `--pause-purges`. A pause delays erasures that people have asked for, so a typing error
/// must not make it endless.
fn parse_pause(text: &str) -> Result<Duration, String> {
    let length = duration_with_unit(text)?;
    let is_allowed = (1..=30 * 86_400).contains(&length.as_secs());
    is_allowed
        .then_some(length)
        .ok_or_else(|| "must be from 1s to 30d".to_owned())
}

/// The backup encryption keys from the command line, or else the key in the new node's
/// configuration. The configured key may be meant only for future backups. So its file may be
/// missing, and an unencrypted backup is accepted with it.
fn given_or_configured_keys(given: Keys, config: &Config) -> Result<Keys, Failure> {
    let key_file = config.ledger_key_file();
    match key_file.filter(|file| given.keys.is_empty() && file.exists()) {
        Some(file) => Ok(Keys {
            keys: vec![read_key(file)?],
            allow_unencrypted: true,
        }),
        None => Ok(given),
    }
}

/// The key with which the new node encrypts its backups; see [`RestoreOptions::archives_with`].
/// `Some(None)`: backups are unencrypted. `None`: there are no backup settings, or the key file
/// does not exist yet, in which case personal data must not be stored unencrypted.
fn new_backup_encryption_key(config: &Config) -> Result<Option<Option<Key>>, Failure> {
    Ok(
        match config.backup.as_ref().map(|backup| backup.key_file.as_deref()) {
            Some(Some(file)) if file.exists() => Some(Some(read_key(file)?)),
            Some(None) => Some(None),
            _ => None,
        },
    )
}

impl RestoreArgs {
    /// The full names of the accounts and realms from `--spare` and `--spare-file`.
    fn names_exempt_from_reapply(&self) -> Result<BTreeSet<String>, Failure> {
        let mut names = self.spare.clone();
        if let Some(file) = &self.spare_file {
            let lines = text::read(file)?;
            names.extend(
                lines
                    .lines()
                    .filter_map(|line| line.split_whitespace().next())
                    .map(String::from),
            );
            if names.len() == self.spare.len() {
                return Err(Failure::usage(format!(
                    "--spare-file: {} has no name",
                    file.display()
                )));
            }
        }
        let full_name = |name: String| match name.starts_with("realms/") {
            true => name,
            false => format!("realms/default/accounts/{name}"),
        };
        Ok(names.into_iter().map(full_name).collect())
    }

    fn erasure_exemptions(&self) -> Result<ExemptedChanges, Failure> {
        let mut sparing = match &self.with_plan {
            Some(file) => ExemptedChanges::from_edited_plan(&text::read(file)?).map_err(backup_failure)?,
            None => ExemptedChanges::default(),
        };
        sparing.actors.extend(self.spare_by_actor.iter().cloned());
        Ok(sparing)
    }

    /// Builds the options of the restore from the command line and the new node's configuration.
    pub(crate) async fn options(
        &self,
        config: &Config,
        old_cluster_id: &str,
    ) -> Result<RestoreOptions, Failure> {
        let new = describe_new_cluster(config, old_cluster_id)?;
        require_unused_cluster_id(config).await?;
        let PurposeArgs { replace, copy, .. } = self.purpose;
        Ok(RestoreOptions {
            new,
            new_place: config.ledger_place().map(str::to_owned),
            archives_with: new_backup_encryption_key(config)?,
            purpose: replace
                .then_some(Purpose::Replace)
                .or(copy.then_some(Purpose::Copy)),
            running: self.purpose.fence.iter().map(Uuid::to_string).collect(),
            without_fence: self.purpose.no_fence,
            relatives: self.ledgers.reapply_erasures_by_cluster()?,
            accepts_gaps: self.accept_missing_erasures,
            spared: self.names_exempt_from_reapply()?,
            sparing: self.erasure_exemptions()?,
            keeps_sessions: self.keep_sessions,
            pause_ms: self.pause_purges.map_or(0, |length| length.as_millis() as u64),
            actor: Actor {
                actor: self.actor.clone().unwrap_or_default(),
                reason: self.reason.clone().unwrap_or_default(),
                ..Actor::default()
            },
            root: RootKeyChoice {
                keys: config.root_keys(),
                has_previous: config.previous_root_key.is_some(),
                gives_up_secrets: self.give_up_secrets,
            },
        })
    }

    /// Reads the generation records, which say which cluster was restored from which. Looks in the
    /// backup's location, the one in the new node's `config`, and those named by `--ledger`.
    pub(crate) async fn read_cluster_lineage(
        &self,
        of_backup: Option<&Place>,
        given: Keys,
        config: &Config,
    ) -> Result<Generations, Failure> {
        let (mut places, mut keys) = (
            Vec::from_iter(of_backup.cloned()),
            given_or_configured_keys(given, config)?,
        );
        match config.ledger_place().map(open_backup_location) {
            Some(Ok(place)) => places.push(place),
            Some(Err(failure)) if places.is_empty() => return Err(failure),
            // Only warn that the configured backup location cannot be opened, because it may be
            // meant only for the new cluster. If it holds a required erasure ledger, the ledger
            // check reports a gap later.
            Some(Err(failure)) => {
                note!(
                    "warning: no ledger was read from the backup location in the configuration: {}",
                    failure.message
                );
            }
            None => {}
        }
        places.extend(self.ledgers.ledger_locations()?);
        // Also try the configured key of the erasure ledger, which may differ from the backup's
        // key.
        if let Some(file) = config.ledger_key_file().filter(|file| file.exists()) {
            let key = read_key(file)?;
            if keys
                .keys
                .iter()
                .all(|other| other.fingerprint() != key.fingerprint())
            {
                keys.keys.push(key);
            }
        }
        let new_id = Some(config.cluster_id().to_string());
        Generations::read(places, keys, new_id)
            .await
            .map_err(backup_failure)
    }

    /// Whether `--plan` was given, so that nothing is restored.
    pub(crate) fn is_plan_only(&self) -> bool {
        self.purpose.plan.is_some()
    }

    /// Writes the plan file, if `--plan` was given.
    pub(crate) async fn write_plan(
        &self,
        asked: &Preflight<'_>,
        desk: &mut TerminalRestoreHost,
        global: &Global,
    ) -> Result<(), Failure> {
        let Some(path) = &self.purpose.plan else {
            return Ok(());
        };
        // Never overwrite the file: it may be a plan that the operator has spent an hour editing.
        let file = File::create_new(path).map_err(|error| match error.kind() {
            std::io::ErrorKind::AlreadyExists => {
                Failure::usage(format!("--plan: {} exists already", path.display()))
                    .hint("--with-plan FILE restores with an edited plan; for a new one, choose another name")
            }
            _ => Failure::io(path.display(), &error),
        })?;
        let written = Box::pin(asked.write_plan(&mut BufWriter::new(file), desk)).await;
        // Delete a partly written plan, because it would look complete.
        let (lines, known) = written
            .map_err(backup_failure)
            .inspect_err(|_| drop(std::fs::remove_file(path)))?;
        for why in &known.unknown {
            note!("warning: the plan may lack changes: {why}");
        }
        let known_until = time_text(known.known_until);
        let document =
            json!({ "plan": path, "lines": lines, "known_until": known_until, "unknown": known.unknown });
        output::print_result(global.output, &document, || {
            format!(
                "{} has {}, known until {known_until}; nothing was restored",
                path.display(),
                counted(lines, "later change", "later changes")
            )
        })
    }
}

/// The command line's services for a restore: a progress bar, a temporary store, and the file that
/// lists the changes that are not restored.
pub(crate) struct TerminalRestoreHost {
    directory: PathBuf,
    /// The size of the backup in bytes, and whether a progress bar may be shown.
    size_and_visibility: (u64, bool),
    progress: Option<CopyProgress>,
    pub(super) left_out: LeftOutChangesFile,
}

impl TerminalRestoreHost {
    pub(crate) fn new(directory: &Path, backup_bytes: u64, shows_progress: bool) -> Self {
        data_dir::keep_new_files_private();
        TerminalRestoreHost {
            directory: directory.to_owned(),
            size_and_visibility: (backup_bytes, shows_progress),
            progress: None,
            left_out: LeftOutChangesFile::new(directory),
        }
    }
}

impl RestoreHost for TerminalRestoreHost {
    fn now(&self) -> Millis {
        SystemClock.now()
    }

    fn scratch(&mut self) -> Result<holdfast_restore::ScratchStore, BackupError> {
        let unusable =
            |why: String| BackupError::Local(format!("{} cannot be used: {why}", self.directory.display()));
        data_dir::create(&self.directory).map_err(|failure| BackupError::Invalid(failure.message))?;
        let scratch = ScratchDir::new(&self.directory).map_err(|error| unusable(error.to_string()))?;
        let engine = RocksEngine::open(engine_options(&scratch.data_dir(), SCRATCH_MEMORY_BYTES));
        Ok(holdfast_restore::ScratchStore {
            engine: Arc::new(engine.map_err(|error| unusable(error.to_string()))?),
            guard: Box::new(scratch),
        })
    }

    fn step(&mut self, step: RestoreStep) {
        let (bytes, is_visible) = self.size_and_visibility;
        self.progress
            .get_or_insert_with(|| CopyProgress::new(bytes, is_visible))
            .show_step(step);
    }

    fn note(&mut self, text: String) {
        self.progress = None;
        note!("{text}");
    }

    fn found(&mut self, finding: &Finding) -> Result<(), BackupError> {
        self.left_out.write_left_out_change(finding)
    }

    fn flush_findings(&mut self, changes: &Changes) -> Result<(), BackupError> {
        self.progress = None;
        self.left_out.finish(changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_of_the_configuration_is_used_if_none_is_given() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("backup.key");
        let backup = holdfast_node::config::BackupSection {
            key_file: Some(file.clone()),
            ..Default::default()
        };
        let config = Config {
            backup: Some(backup),
            ..Config::default()
        };
        assert!(
            given_or_configured_keys(Keys::default(), &config)
                .unwrap()
                .keys
                .is_empty()
        );
        std::fs::write(&file, "ab".repeat(32)).unwrap();
        let configured = given_or_configured_keys(Keys::default(), &config).unwrap();
        assert_eq!((configured.keys.len(), configured.allow_unencrypted), (1, true));
        let given = Keys {
            allow_unencrypted: false,
            ..configured
        };
        assert!(
            !given_or_configured_keys(given, &config)
                .unwrap()
                .allow_unencrypted
        );
    }
}
