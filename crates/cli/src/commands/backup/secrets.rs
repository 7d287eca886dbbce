//! Checks for `backup verify` which root key the secrets in a backup need.

use std::path::PathBuf;

use clap::Args;
use holdfast_keys::{RootKeySource, RootKeys};
use holdfast_restore::open_keys;
use holdfast_storage::engine::View;
use holdfast_storage::schema::keys;
use serde_json::{Value, json};

use super::engine_failure;
use crate::serve::settings;
use crate::terminal::exit::{Exit, Failure};

const LOST_KEY_HINT: &str = "if it is lost for good, restore with a new root key and --give-up-secrets --reason TEXT, which keeps the accounts";

/// The root key that `verify` tries.
#[derive(Debug, Args)]
pub(crate) struct RootKeyArgs {
    /// Fail unless the root key in this file opens the secrets.
    #[arg(long, value_name = "FILE", conflicts_with = "root_key_of")]
    pub(crate) root_key_file: Option<PathBuf>,
    /// Fail unless the root keys in this node configuration open the secrets.
    #[arg(long, value_name = "CONFIG")]
    pub(crate) root_key_of: Option<PathBuf>,
}

impl RootKeyArgs {
    /// The root keys to try, if any.
    pub(crate) fn root_keys(&self) -> Result<Option<RootKeys>, Failure> {
        if let Some(path) = &self.root_key_of {
            let none = || Failure::usage(format!("--root-key-of: {} has no [root_key]", path.display()));
            return settings::read_node_config(path)?
                .root_keys()
                .ok_or_else(none)
                .map(Some);
        }
        let source = RootKeySource {
            file: self.root_key_file.clone(),
            ..RootKeySource::default()
        };
        Ok(source.file.is_some().then(|| RootKeys::new(source, None)))
    }
}

/// Reports which root key the restored state needs, as JSON and as a line of text. Fails if `root`
/// lacks that key.
pub(super) async fn verify_root_key(
    view: &dyn View,
    root: Option<&RootKeys>,
) -> Result<(Value, String), Failure> {
    let stored = keys::read(view).map_err(engine_failure)?.value;
    let name = stored.root_key();
    let result = match root {
        _ if stored.keys.is_empty() => return Ok((Value::Null, String::new())),
        Some(root) => {
            open_keys(root, &stored).await.map_err(|error| {
                // Choose the exit code by whether the error may be transient, so that scripts know
                // whether to retry.
                let exit = if error.may_be_transient() {
                    Exit::Unavailable
                } else {
                    Exit::Usage
                };
                Failure::new(
                    exit,
                    format!("the rows are whole, but their secrets cannot be opened: {error}"),
                )
                .hint(LOST_KEY_HINT)
            })?;
            "which opens them"
        }
        None => "which was not tried; add --root-key-file FILE or --root-key-of CONFIG",
    };
    let line = format!("\nits secrets need the root key \"{name}\", {result}");
    Ok((json!({ "name": name, "tried": root.is_some() }), line))
}
