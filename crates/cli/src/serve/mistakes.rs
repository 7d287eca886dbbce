//! Mistakes in a node's settings that would otherwise be accepted silently.

use std::path::Path;

use holdfast_node::{Config, ConfigProblem};
use serde_json::{Value, json};

/// Finds the first integer setting that was given a fraction, as in `node.id = 2.9`. The `config`
/// crate silently rounds such numbers. `given` has the settings below `path` as they were written,
/// and `read` has the same settings after conversion.
pub(super) fn find_fraction_in_integer_setting(
    path: &str,
    given: &Value,
    read: &Value,
) -> Option<ConfigProblem> {
    match (given, read) {
        (Value::Object(given), Value::Object(read)) => given.iter().find_map(|(name, given)| {
            let path = match path {
                "" => name.clone(),
                section => format!("{section}.{name}"),
            };
            find_fraction_in_integer_setting(&path, given, read.get(name)?)
        }),
        (Value::Array(given), Value::Array(read)) => {
            let mut entries = given.iter().zip(read).enumerate();
            entries.find_map(|(at, (given, read))| {
                find_fraction_in_integer_setting(&format!("{path}[{at}]"), given, read)
            })
        }
        (Value::Number(given), Value::Number(read)) if given.as_f64() != read.as_f64() => {
            Some(ConfigProblem {
                field: path.to_owned(),
                message: format!("must be a whole number, is {given}"),
            })
        }
        _ => None,
    }
}

/// Reports a data directory whose path contains `~` or a variable, which only a shell expands. An
/// existing directory is accepted, because an earlier release may have created it under this name.
pub(super) fn check_unexpanded_path(data_dir: &Path) -> Option<ConfigProblem> {
    let path = data_dir.to_string_lossy();
    let is_for_a_shell = path.starts_with('~') || path.contains('$');
    (is_for_a_shell && !data_dir.exists()).then(|| ConfigProblem {
        field: "node.data_dir".to_owned(),
        message: format!(
            "{path} would be taken literally, because only a shell replaces ~ and variables; write the full \
             path, or create the directory first if this is its name"
        ),
    })
}

/// Warnings about environment variables that are ignored because they have `_` instead of `__`
/// after the section name. Such a variable is not an error, because a script may use it to choose
/// the settings. There is no warning if the setting already has the variable's value.
pub(super) fn ignored_env_var_warnings(
    settings: &config::Config,
    environment: impl Iterator<Item = (String, String)>,
) -> Vec<String> {
    let names = setting_names();
    let warning = |(variable, value): (String, String)| {
        let name = variable.strip_prefix("HOLDFAST_")?.to_lowercase();
        let (section, field) = names
            .iter()
            .find(|(section, field)| name == format!("{section}_{field}"))?;
        let setting = format!("{section}.{field}");
        if settings.get_string(&setting).is_ok_and(|used| used == value) {
            return None;
        }
        let right = format!("HOLDFAST_{section}__{field}").to_uppercase();
        Some(format!(
            "{variable} is ignored; the variable for {setting} is {right}, with two underscores"
        ))
    };
    environment.filter_map(warning).collect()
}

/// The section and the name of each setting. Three settings of `[tls]` are omitted, because
/// `HOLDFAST_TLS_CA`, `HOLDFAST_TLS_CERT` and `HOLDFAST_TLS_KEY` configure the client commands, not
/// a node.
fn setting_names() -> Vec<(String, String)> {
    let of_tls = [
        "client_ca",
        "client_name",
        "require_identity",
        "peer_name",
        "require_client_cert",
        "metrics",
        "client_warning_days",
    ];
    let mut names: Vec<(String, String)> = of_tls.map(|field| ("tls".to_owned(), field.to_owned())).into();
    let defaults = json!(Config::default());
    for (section, fields) in defaults.as_object().into_iter().flatten() {
        let fields = fields.as_object().into_iter().flat_map(|fields| fields.keys());
        names.extend(fields.map(|field| (section.clone(), field.clone())));
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fraction_is_found_wherever_a_whole_number_is_needed() {
        let found = |given: Value, read: Value| {
            find_fraction_in_integer_setting("", &given, &read).map(|problem| problem.field)
        };
        let read = json!({
            "node": { "id": 3, "data_dir": "2.5" },
            "cluster": { "initial_members": [{ "id": 1 }] },
        });
        for (given, field) in [
            (json!({ "node": { "id": 2.9 } }), Some("node.id")),
            (
                json!({ "cluster": { "initial_members": [{ "id": 1.2 }] } }),
                Some("cluster.initial_members[0].id"),
            ),
            (json!({ "node": { "id": 3.0 } }), None),
            (json!({ "node": { "id": "3" } }), None),
            // A directory may be called `2.5`.
            (json!({ "node": { "data_dir": 2.5 } }), None),
        ] {
            assert_eq!(found(given.clone(), read.clone()).as_deref(), field, "{given}");
        }
    }

    #[test]
    fn a_path_for_a_shell_is_refused_unless_it_exists() {
        let root = tempfile::tempdir().unwrap();
        let literal = root.path().join("$HOME/holdfast");
        for path in [Path::new("~/holdfast"), literal.as_path()] {
            assert!(check_unexpanded_path(path).is_some(), "{}", path.display());
        }
        std::fs::create_dir_all(&literal).unwrap();
        for path in [Path::new("data"), Path::new("/srv/data~1"), literal.as_path()] {
            assert_eq!(check_unexpanded_path(path), None, "{}", path.display());
        }
    }

    #[test]
    fn a_variable_with_one_underscore_too_few_causes_a_warning() {
        let settings = config::Config::builder()
            .set_override("node.id", 3_i64)
            .unwrap()
            .build()
            .unwrap();
        let warnings = |variable: &str, value: &str| {
            let environment = [(variable.to_owned(), value.to_owned())];
            ignored_env_var_warnings(&settings, environment.into_iter())
        };
        for (variable, right) in [
            ("HOLDFAST_LIMITS_MAX_STREAMS", "HOLDFAST_LIMITS__MAX_STREAMS"),
            ("HOLDFAST_LISTEN_CLIENT", "HOLDFAST_LISTEN__CLIENT"),
            (
                "HOLDFAST_TLS_REQUIRE_CLIENT_CERT",
                "HOLDFAST_TLS__REQUIRE_CLIENT_CERT",
            ),
            ("HOLDFAST_NODE_ID", "HOLDFAST_NODE__ID"),
        ] {
            let found = warnings(variable, "2");
            assert!(found.len() == 1 && found[0].contains(right), "{found:?}");
        }
        for (variable, value) in [
            ("HOLDFAST_LIMITS__MAX_STREAMS", "2"),
            ("HOLDFAST_TLS_CA", "ca.pem"),
            ("HOLDFAST_ENDPOINTS", "127.0.0.1:7101"),
            // The variable equals the setting, as when a script passes it to `--node-id`.
            ("HOLDFAST_NODE_ID", "3"),
        ] {
            assert_eq!(warnings(variable, value), Vec::<String>::new(), "{variable}");
        }
    }
}
