//! The first node of a new cluster, which both `load` and `move load` create.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use holdfast_consensus::RestoreError;
use holdfast_import::Summary;
use holdfast_load::{Error, Limits, LoadParams};
use holdfast_storage::engine::is_disk_full_message;
use holdfast_types::Realm;
use serde_json::json;

use super::progress::StageProgress;
use super::rules;
use crate::commands::backup::{
    backup_failure, describe_new_cluster, open_engine_with_budget, require_unused_cluster_id,
    with_disk_full_hint,
};
use crate::serve::{data_dir, settings};
use crate::terminal::args::{AuditArgs, Global};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// The storage engine's memory budget during a load. The engine only ingests SST files and writes
/// the lines that could not be bulk-loaded, so it does not need the node's own budget.
const ENGINE_MEMORY_BYTES: u64 = 256 << 20;

/// The first node of a new cluster.
#[derive(Debug, Args)]
pub(crate) struct NewNode {
    /// Configuration file of the new cluster's first node (TOML).
    #[arg(long, short, value_name = "FILE", env = "HOLDFAST_CONFIG")]
    config: PathBuf,
    /// The realm's rules: the output of `holdfast realm get --output json`, or some of its rules,
    /// as in {"default_phone_region":"DE"}. The others have their defaults.
    #[arg(long, value_name = "FILE")]
    pub(super) rules: Option<PathBuf>,
    /// Hide the progress.
    #[arg(long)]
    no_progress: bool,
    #[command(flatten)]
    why: AuditArgs,
}

impl NewNode {
    /// The realm to create. Its rules come from the file `exported`, and `--rules` overrides them.
    pub(crate) fn realm(&self, global: &Global, exported: Option<&Path>) -> Result<Realm, Failure> {
        rules::new_realm(
            global.realm_name(),
            exported.into_iter().chain(self.rules.as_deref()),
        )
    }

    /// Runs a load, and prints its summary. Returns the number of rejected lines.
    pub(crate) async fn run_load(
        &self,
        global: &Global,
        realm: Realm,
        load: impl FnOnce(LoadParams) -> Result<Summary, Error> + Send + 'static,
    ) -> Result<u64, Failure> {
        let config = settings::read_node_config(&self.config)?;
        let (cluster, directory) = (describe_new_cluster(&config, "")?, &config.node.data_dir);
        if config.node.read_replica {
            return Err(Failure::usage(
                "node.read_replica: the first node of a cluster must be a voter",
            ));
        }
        require_unused_cluster_id(&config).await?;
        data_dir::keep_new_files_private();
        data_dir::create(directory)?;
        let stages = Arc::new(StageProgress::new(global.output, self.no_progress));
        let order = LoadParams {
            engine: open_engine_with_budget(directory, ENGINE_MEMORY_BYTES).await?,
            folder: directory.join("load"),
            cluster,
            root: config.root_keys(),
            realm,
            context: self.why.request_context(),
            limits: Limits::default(),
            observer: stages.clone(),
            runtime: tokio::runtime::Handle::current(),
        };
        let loaded = tokio::task::spawn_blocking(move || load(order)).await;
        let times = stages.finish();
        // Fix the file owner even if the load was refused, because opening the data directory has
        // written to it.
        let given = data_dir::chown_to_dir_owner(directory);
        let loaded = loaded.map_err(|error| Failure::new(Exit::Internal, error.to_string()))?;
        let Summary {
            mut document,
            text,
            rejected,
        } = loaded.map_err(|error| to_failure(error, directory))?;
        given?;
        document["cluster_id"] = json!(config.cluster_id().to_string());
        document["data_dir"] = json!(directory);
        document["stages"] = times;
        let text = || {
            format!(
                "{text}\nstart the node: holdfast serve --config {}\nif you start it later than a minute from \
                 now, check its clock and run: holdfast cluster confirm-time",
                self.config.display()
            )
        };
        output::print_result(global.output, &document, text)
            .map_err(|failure| failure.after_successful_change("the load is complete"))?;
        Ok(rejected)
    }
}

fn to_failure(error: Error, directory: &Path) -> Failure {
    let (why, anew) = (
        error.to_string(),
        format!("empty {} to begin anew", directory.display()),
    );
    with_disk_full_hint(match error {
        _ if is_disk_full_message(&why) => Failure::new(Exit::Conflict, why),
        Error::Input(error) => error.into(),
        Error::Source(error) => error.into(),
        Error::Directory(RestoreError::InUse { .. }) => Failure::new(Exit::Conflict, why).hint(
            "nothing was changed; if a load has made this node, that load is complete, so start the node",
        ),
        Error::Directory(error) => backup_failure(error.into()),
        Error::RootKey(error) if error.may_be_transient() => Failure::new(Exit::Unavailable, why),
        Error::RootKey(_) => Failure::usage(why).hint("check [root_key] in the configuration"),
        Error::NoAccount => Failure::usage(why),
        Error::Changed(_) => Failure::usage(why).hint(format!("undo that to resume the load, or {anew}")),
        Error::NoRoom { .. } => Failure::new(Exit::Conflict, why)
            .hint("free some disk space, or choose another disk, and run the command again"),
        Error::Io(_) => Failure::new(Exit::Internal, why),
        Error::Damaged(_) => Failure::new(Exit::Internal, why).hint(anew),
    })
}
