//! `holdfast serve`: runs a node until it receives a signal to stop.

use std::path::PathBuf;

use clap::Args;
use holdfast_node::StartError;
use serde_json::json;

use crate::serve::settings::{SettingSources, merge_sources, validate};
use crate::terminal::exit::Failure;
use crate::terminal::output::{self, Format};

/// Run a node.
///
/// Settings come from the configuration file, environment variables such as
/// HOLDFAST_RAFT__HEARTBEAT_MS for `raft.heartbeat_ms`, `--set`, and the other options. Each of
/// these overrides the previous one.
#[derive(Debug, Args)]
pub(crate) struct Serve {
    /// Configuration file of the node (TOML; `-`: standard input).
    #[arg(long, short, value_name = "FILE", env = "HOLDFAST_CONFIG")]
    config: Option<PathBuf>,
    /// Check the configuration, report all errors, and exit.
    #[arg(long)]
    check_config: bool,
    /// Allow addresses other than loopback without TLS. Everyone with access to the ports can then
    /// read and change all data.
    #[arg(long)]
    insecure: bool,
    /// Override `node.id`.
    #[arg(long, value_name = "N")]
    node_id: Option<u64>,
    /// Override `node.data_dir`.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Override `log.format`: human or json.
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<String>,
    /// Override `log.level`, for example with `info` or `info,holdfast_consensus=debug`.
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    /// Override any setting, as in `--set raft.heartbeat_ms=50`. May be repeated.
    #[arg(long = "set", value_name = "SETTING=VALUE", value_parser = crate::terminal::args::pair)]
    settings: Vec<(String, String)>,
    /// Stop when this process, the parent, has ended. For `holdfast demo`.
    #[arg(long, value_name = "PID", hide = true)]
    end_with: Option<u32>,
}

impl Serve {
    fn setting_sources(&self) -> SettingSources {
        let data_dir = self
            .data_dir
            .as_ref()
            .map(|path| path.to_string_lossy().into_owned());
        SettingSources {
            file: self.config.clone(),
            set: self.settings.clone(),
            flags: vec![
                ("node.id", self.node_id.map(Into::into)),
                ("node.data_dir", data_dir.map(Into::into)),
                ("log.format", self.log_format.clone().map(Into::into)),
                ("log.level", self.log_level.clone().map(Into::into)),
                ("insecure", self.insecure.then_some(true).map(Into::into)),
            ],
        }
    }
}

/// Runs the node.
pub(crate) fn run(serve: &Serve, format: Format) -> Result<(), Failure> {
    let sources = serve.setting_sources();
    let settings = merge_sources(&sources, std::env::vars());
    if serve.check_config {
        return check_config(&sources, settings, format);
    }
    // With a JSON log, the last line has to be JSON as well, whatever ended the node.
    let json = match &settings {
        Ok(settings) => settings
            .get_string("log.format")
            .is_ok_and(|format| format == "json"),
        Err(_) => serve.log_format.as_deref() == Some("json"),
    };
    let ended = settings
        .and_then(|settings| validate(&sources, settings))
        .and_then(|(config, warnings)| crate::serve::run(config, warnings, serve.end_with));
    ended.map_err(|failure| if json { failure.log_as_json() } else { failure })
}

/// Checks whether a node could run with these settings.
fn check_config(
    sources: &SettingSources,
    settings: Result<config::Config, Failure>,
    format: Format,
) -> Result<(), Failure> {
    let (config, mut warnings) = validate(sources, settings?)?;
    let refused = |error: StartError| Failure::usage(error.to_string());
    holdfast_node::check_certificates(&config).map_err(refused)?;
    warnings.extend(holdfast_node::certificate_warnings(&config).map_err(refused)?);
    warnings.extend(holdfast_node::backup_warning(&config));
    if format == Format::Human {
        for warning in &warnings {
            // If standard error is closed, the warning is lost, but the result is still printed.
            note!("warning: {warning}");
        }
    }
    let document = json!({ "ok": true, "node_id": config.node.id, "warnings": warnings });
    output::print_result(format, &document, || {
        format!(
            "configuration is valid: node {} of cluster {}, client port {}, admin port {}, data in {}",
            config.node.id,
            config.cluster.id,
            config.listen_client(),
            config.listen_admin(),
            config.node.data_dir.display()
        )
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::{Cli, Command};

    #[test]
    fn options_of_their_own_override_set() {
        let line = "holdfast serve --node-id 3 --data-dir elsewhere --insecure --log-format json --log-level debug \
                    --set node.id=2 --set raft.heartbeat_ms=80";
        let Command::Serve(serve) = Cli::parse_from(line.split(' ')).command else {
            panic!("another command")
        };
        let settings = merge_sources(&serve.setting_sources(), std::iter::empty()).unwrap();
        for (name, value) in [
            ("node.id", "3"),
            ("node.data_dir", "elsewhere"),
            ("insecure", "true"),
            ("log.format", "json"),
            ("log.level", "debug"),
            ("raft.heartbeat_ms", "80"),
        ] {
            assert_eq!(settings.get_string(name).unwrap(), value, "{name}");
        }
    }
}
