//! Reads a node's settings from all their sources, and checks them.
//!
//! Each source overrides the previous one: built-in defaults, the TOML file, environment variables
//! (`HOLDFAST_RAFT__HEARTBEAT_MS` for `raft.heartbeat_ms`), `--set`, and the other flags.

use std::path::{Path, PathBuf};

use holdfast_formats::files::is_stdin;
use holdfast_formats::text;
use holdfast_node::Config;
use serde_json::json;

use super::{log_level, memory, mistakes};
use crate::terminal::exit::Failure;

/// The sources of settings that the command line names.
#[derive(Debug, Default)]
pub(crate) struct SettingSources {
    /// The TOML file (`-`: standard input).
    pub(crate) file: Option<PathBuf>,
    /// The names and values of `--set`.
    pub(crate) set: Vec<(String, String)>,
    /// The settings that have a flag of their own. `None`: the flag was not given.
    pub(crate) flags: Vec<(&'static str, Option<config::Value>)>,
}

/// Reads the configuration of a node, for a command that does not start it. Settings come from the
/// same sources as for `serve`, but not from options of the command line.
pub(crate) fn read_node_config(file: &Path) -> Result<Config, Failure> {
    let sources = SettingSources {
        file: Some(file.to_owned()),
        // This command opens no ports, so turn off the check that refuses ports without TLS.
        flags: vec![("insecure", Some(true.into()))],
        ..SettingSources::default()
    };
    let settings = merge_sources(&sources, std::env::vars())?;
    let (config, warnings) = validate(&sources, settings)?;
    for warning in warnings {
        note!("warning: {warning}");
    }
    Ok(config)
}

/// Reads and validates the configuration. Returns it with warnings.
pub(crate) fn validate(
    sources: &SettingSources,
    settings: config::Config,
) -> Result<(Config, Vec<String>), Failure> {
    let mut warnings = mistakes::ignored_env_var_warnings(&settings, std::env::vars());
    let has_budget = settings.get::<config::Value>("limits.memory_budget_mib").is_ok();
    let mut config = deserialize_config(settings)?;
    if !has_budget {
        config.limits.memory_budget_mib = memory::default_budget_mib().max(config.limits.memory_budget_mib);
    }
    warnings.extend(memory::budget_warning(config.limits.memory_budget_mib));
    warnings.extend(log_level::audit_level_warning(&config.log.level));
    let mut problems = config.validate().err().unwrap_or_default();
    problems.extend(mistakes::check_unexpanded_path(&config.node.data_dir));
    let mut listed: Vec<String> = problems.iter().map(|problem| format!("\n  {problem}")).collect();
    if let Err(why) = log_level::build_filter(&config.log.level) {
        listed.push(format!("\n  log.level: {why}"));
    }
    if listed.is_empty() {
        return Ok((config, warnings));
    }
    let source = sources
        .file
        .as_deref()
        .map_or("the configuration".into(), |path| path.display().to_string());
    let failure = Failure::usage(format!("{source} is invalid:{}", listed.concat()));
    // A new user who runs `holdfast serve` without any configuration gets this error, so add a hint
    // on how to get started.
    let is_first = sources.file.is_none() && config.node.id == 0;
    Err(match warnings.is_empty() {
        true if is_first => failure.hint(
            "run `holdfast demo` to try Holdfast on this machine. A real node needs --config FILE; docs/deploying.md and \
             docs/configuration.md describe the file (in /usr/share/doc/holdfast if you installed a package)",
        ),
        true => failure,
        false => failure.hint(warnings.join("; ")),
    })
}

fn config_error(error: config::ConfigError) -> Failure {
    Failure::usage(format!("configuration: {error}"))
}

/// Merges all sources of settings.
pub(crate) fn merge_sources(
    sources: &SettingSources,
    environment: impl Iterator<Item = (String, String)>,
) -> Result<config::Config, Failure> {
    let mut builder = config::Config::builder();
    if let Some(path) = &sources.file {
        if !is_stdin(path) && !path.exists() {
            return Err(Failure::usage(format!(
                "the configuration file {} does not exist",
                path.display()
            )));
        }
        builder = builder.add_source(config::File::from_str(
            &text::read(path)?,
            config::FileFormat::Toml,
        ));
    }
    let environment = config::Environment::default()
        .separator("__")
        .source(Some(node_env_settings(environment)));
    builder = builder.add_source(environment.try_parsing(true));
    for (name, value) in &sources.set {
        builder = builder
            .set_override(name, parse_scalar(value))
            .map_err(config_error)?;
    }
    for (name, value) in &sources.flags {
        builder = builder
            .set_override_option(name, value.clone())
            .map_err(config_error)?;
    }
    builder.build().map_err(|error| match (&sources.file, error) {
        (Some(path), config::ConfigError::FileParse { cause, .. }) => {
            Failure::usage(format!("configuration: {}: {cause}", path.display()))
        }
        (_, error) => config_error(error),
    })
}

/// Reads the merged settings. An unknown setting is an error.
fn deserialize_config(settings: config::Config) -> Result<Config, Failure> {
    let config: Config = settings.clone().try_deserialize().map_err(config_error)?;
    let given: serde_json::Value = settings.try_deserialize().map_err(config_error)?;
    match mistakes::find_fraction_in_integer_setting("", &given, &json!(config)) {
        Some(problem) => Err(Failure::usage(format!("configuration: {problem}"))),
        None => Ok(config),
    }
}

/// Selects the environment variables that are settings of a node: those with a section, and
/// `HOLDFAST_INSECURE`. Other variables that begin with `HOLDFAST_` are for the commands that talk
/// to a cluster.
fn node_env_settings(environment: impl Iterator<Item = (String, String)>) -> config::Map<String, String> {
    environment
        .filter_map(|(name, value)| Some((name.strip_prefix("HOLDFAST_")?.to_lowercase(), value)))
        .filter(|(name, _)| name.contains("__") || name == "insecure")
        .collect()
}

/// Parses a value from the command line as a number, a boolean or text.
fn parse_scalar(text: &str) -> config::Value {
    if let Ok(number) = text.parse::<i64>() {
        number.into()
    } else if let Ok(flag) = text.parse::<bool>() {
        flag.into()
    } else {
        text.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::terminal::exit::Exit;

    fn sources(file: Option<PathBuf>) -> SettingSources {
        SettingSources {
            file,
            ..SettingSources::default()
        }
    }

    fn environment(pairs: &[(&str, &str)]) -> impl Iterator<Item = (String, String)> {
        let pairs: Vec<_> = pairs
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        pairs.into_iter()
    }

    fn load(
        sources: &SettingSources,
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Config, Failure> {
        merge_sources(sources, environment).and_then(deserialize_config)
    }

    #[test]
    fn each_source_of_settings_overrides_the_previous_one() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("node.toml");
        std::fs::write(
            &file,
            "[node]\nid = 1\n[raft]\nheartbeat_ms = 60\nelection_timeout_ms_min = 400\n",
        )
        .unwrap();
        let mut sources = sources(Some(file));
        let variables = [
            ("HOLDFAST_RAFT__HEARTBEAT_MS", "70"),
            ("HOLDFAST_NODE__ID", "2"),
            ("HOLDFAST_CLUSTER__ID", "8c1f1e0c-6d0b-4b57-9a42-6f3f0d2f5a10"),
            // Variables of other commands are not settings of a node.
            ("HOLDFAST_ENDPOINTS", "127.0.0.1:1"),
            ("PATH", "/bin"),
        ];
        let config = load(&sources, environment(&variables)).unwrap();
        assert_eq!(
            (
                config.node.id,
                config.raft.heartbeat_ms,
                config.raft.election_timeout_ms_min
            ),
            (2, 70, 400)
        );
        assert_eq!(
            config.raft.election_timeout_ms_max,
            Config::default().raft.election_timeout_ms_max
        );
        assert_eq!(
            config.cluster.id.to_string(),
            "8c1f1e0c-6d0b-4b57-9a42-6f3f0d2f5a10"
        );

        sources.set = vec![
            ("raft.heartbeat_ms".into(), "80".into()),
            ("log.level".into(), "debug".into()),
        ];
        sources.flags = vec![
            ("node.id", Some(3.into())),
            ("insecure", Some(true.into())),
            ("node.data_dir", Some("elsewhere".into())),
        ];
        let config = load(&sources, environment(&variables)).unwrap();
        assert_eq!(
            (config.node.id, config.raft.heartbeat_ms, config.insecure),
            (3, 80, true)
        );
        assert_eq!(
            (config.log.level.as_str(), config.node.data_dir.to_str()),
            ("debug", Some("elsewhere"))
        );
    }

    #[test]
    fn invalid_settings_are_usage_errors() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("node.toml");
        for text in [
            "[raft]\nhartbeat_ms = 1\n",
            "[raft]\nheartbeat_ms = \"soon\"\n",
            "[node]\nid = 2.9\n",
            "[raft\n",
        ] {
            std::fs::write(&file, text).unwrap();
            let failure = load(&sources(Some(file.clone())), environment(&[])).unwrap_err();
            assert_eq!(failure.exit, Exit::Usage, "{text}");
        }
        let missing = load(&sources(Some("no/such/file.toml".into())), environment(&[])).unwrap_err();
        assert_eq!(missing.exit, Exit::Usage);
        let misspelt = load(
            &sources(None),
            environment(&[("HOLDFAST_RAFT__HARTBEAT_MS", "1")]),
        )
        .unwrap_err();
        assert!(misspelt.message.contains("hartbeat_ms"), "{}", misspelt.message);
    }

    #[test]
    fn a_file_in_utf16_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("node.toml");
        let text = "\u{feff}[node]\r\nid = 7\r\n".encode_utf16();
        std::fs::write(&file, Vec::from_iter(text.flat_map(u16::to_le_bytes))).unwrap();
        let settings = merge_sources(&sources(Some(file)), environment(&[])).unwrap();
        assert_eq!(settings.get_int("node.id").unwrap(), 7);
    }

    #[test]
    fn the_place_of_a_wrong_character_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("node.toml");
        for (text, expected) in [
            (
                "# a\u{a0}node\n[node]\nid =\u{a0}1\n".as_bytes(),
                "line 3, column 5",
            ),
            (
                "[node]\ndata_dir = \u{201c}data\u{201d}\n".as_bytes(),
                "node.toml: TOML parse error at line 2",
            ),
            (
                "[listen]\npeer = \"127.0.0.1:1\u{200b}\"\n".as_bytes(),
                "listen.peer",
            ),
            (
                b"[node]\ndata_dir = \"d\xe4ten\"\n",
                "node.toml: line 2 has bytes that do not fit",
            ),
        ] {
            std::fs::write(&file, text).unwrap();
            let sources = sources(Some(file.clone()));
            let read =
                merge_sources(&sources, environment(&[])).and_then(|settings| validate(&sources, settings));
            let message = read.unwrap_err().message;
            assert!(message.contains(expected), "{message}");
        }
    }
}
