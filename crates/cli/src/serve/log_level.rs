//! Reads `log.level`.
//!
//! [`EnvFilter`] treats an unknown level as the name of a log target, so `verbose` would hide the
//! whole log. This module rejects such a word, unless it looks like a target, or the setting also
//! has a default level.
//!
//! An operator must not be able to silence the audit log. So the target `audit` always has at least
//! the level `info`, and a change at run time cannot make it less verbose than configured.

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::{Directive, LevelFilter};

/// The default filter for openraft, which shows only its errors. openraft logs internal details at
/// `info`, and each attempt to reach an unresponsive member at `warn`: half a gigabyte per day.
/// Holdfast raises one alarm for such a member instead. `openraft=warn` shows the hidden lines.
const OPENRAFT_DIRECTIVE: &str = "openraft=error";

/// The target of the audit log's lines.
const AUDIT_TARGET: &str = "audit";

/// The filter for log lines.
pub(super) fn build_filter(setting: &str) -> Result<EnvFilter, String> {
    filter_with_min_audit_level(setting, LevelFilter::INFO)
}

/// The filter for a log level that an operator sets at run time. `configured` is the node's
/// `log.level`.
pub(super) fn filter_for_runtime_level(setting: &str, configured: &str) -> Result<EnvFilter, String> {
    let least = Directives::parse(configured)?
        .audit_level()
        .max(LevelFilter::INFO);
    if setting != configured
        && Directives::parse(setting)?
            .audit
            .is_some_and(|asked| asked < least)
    {
        return Err(format!(
            "the target {AUDIT_TARGET} cannot have a lower level than {least}"
        ));
    }
    filter_with_min_audit_level(setting, least)
}

/// A warning if the setting tries to hide the audit log.
pub(super) fn audit_level_warning(setting: &str) -> Option<String> {
    let is_too_low = Directives::parse(setting).ok()?.audit? < LevelFilter::INFO;
    is_too_low.then(|| format!("log.level: the target {AUDIT_TARGET} always has at least the level info"))
}

fn filter_with_min_audit_level(setting: &str, least: LevelFilter) -> Result<EnvFilter, String> {
    let parts = Directives::parse(setting)?;
    let audit = format!("{AUDIT_TARGET}={}", parts.audit_level().max(least));
    let all = [vec![OPENRAFT_DIRECTIVE.to_owned()], parts.others, vec![audit]].concat();
    EnvFilter::try_new(all.join(",")).map_err(|error| error.to_string())
}

/// A `log.level` value, split into the audit log's level and the other directives.
#[derive(Default)]
struct Directives {
    /// The level of all targets that have none of their own.
    general: Option<LevelFilter>,
    audit: Option<LevelFilter>,
    /// The directives, except those about the audit log.
    others: Vec<String>,
}

impl Directives {
    fn parse(setting: &str) -> Result<Self, String> {
        let mut parts = Directives::default();
        for part in normalize_directives(setting)?
            .split(',')
            .filter(|part| !part.is_empty())
        {
            // A parsed and reformatted directive always has the form `target[fields]=level`.
            let plain = part
                .parse::<Directive>()
                .map_err(|error| error.to_string())?
                .to_string();
            if plain.split(['=', '[']).next() == Some(AUDIT_TARGET) {
                parts.audit = plain.rsplit('=').next().and_then(|level| level.parse().ok());
            } else {
                parts.general = part.parse().ok().or(parts.general);
                parts.others.push(part.to_owned());
            }
        }
        Ok(parts)
    }

    fn audit_level(&self) -> LevelFilter {
        self.audit.or(self.general).unwrap_or(LevelFilter::OFF)
    }
}

fn normalize_directives(setting: &str) -> Result<String, String> {
    let parts = setting.split(',').map(str::trim).filter(|part| !part.is_empty());
    let parts: Vec<String> = parts.map(normalize_level_name).collect();
    let has_general_level = parts.iter().any(|part| is_level(part));
    for part in &parts {
        // The `=` in `[span{field=value}]` is not followed by a level.
        let pair = part.rsplit_once('=').filter(|(_, level)| !level.ends_with(']'));
        let (level, is_wrong) = match pair {
            Some((_, level)) => (level, !is_level(level)),
            None => {
                let may_be_target = has_general_level || part.contains(['_', ':', '[']);
                (part.as_str(), !is_level(part) && !may_be_target)
            }
        };
        if is_wrong {
            return Err(format!(
                "unknown level `{level}`; use off, error, warn, info, debug or trace, or target=level pairs"
            ));
        }
    }
    Ok(parts.join(","))
}

fn is_level(text: &str) -> bool {
    text.parse::<LevelFilter>().is_ok()
}

/// Replaces `warning`, the name of the level in other programs, by `warn`.
fn normalize_level_name(part: &str) -> String {
    let (target, level) = match part.rfind('=') {
        Some(at) => part.split_at(at + 1),
        None => ("", part),
    };
    match level.eq_ignore_ascii_case("warning") {
        true => format!("{target}warn"),
        false => part.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_level_is_refused() {
        for (setting, expected) in [
            ("info,openraft=error", Some("info,openraft=error")),
            ("info,openraft=warn", Some("info,openraft=warn")),
            ("info,openraft=info", Some("info,openraft=info")),
            ("WARNING", Some("warn")),
            ("info, holdfast_node=warning", Some("info,holdfast_node=warn")),
            ("holdfast_consensus=debug", Some("holdfast_consensus=debug")),
            // These are targets without a level, which enable all their lines.
            ("holdfast_consensus", Some("holdfast_consensus")),
            ("info,openraft", Some("info,openraft")),
            ("[write{id=1}]", Some("[write{id=1}]")),
            ("verbose", None),
            ("verbose,holdfast_node=info", None),
            ("holdfast=loud", None),
        ] {
            assert_eq!(
                normalize_directives(setting).ok().as_deref(),
                expected,
                "{setting}"
            );
            assert_eq!(build_filter(setting).is_ok(), expected.is_some(), "{setting}");
        }
    }

    /// Whether the filter shows lines of the audit log at the levels `info` and `debug`.
    fn shows_audit(filter: EnvFilter) -> (bool, bool) {
        let subscriber = tracing_subscriber::fmt().with_env_filter(filter).finish();
        tracing::subscriber::with_default(subscriber, || {
            (
                tracing::event_enabled!(target: "audit", tracing::Level::INFO, kind),
                tracing::event_enabled!(target: "audit", tracing::Level::DEBUG, kind),
            )
        })
    }

    #[test]
    fn a_target_chooses_the_layers_of_a_node() {
        for (setting, expected) in [
            ("info", [false, false, false]),
            ("info,holdfast_node=debug", [true, true, true]),
            ("info,holdfast_node_shard::write", [true, false, false]),
            (
                "info,holdfast_node_shard::write::sequencer=debug",
                [true, false, false],
            ),
            ("info,holdfast_node::start=debug", [false, false, true]),
            (
                "holdfast_node=debug,holdfast_node_shard::write=off",
                [false, true, true],
            ),
            ("info,holdfast_node_duties=debug", [false, true, false]),
        ] {
            let subscriber = tracing_subscriber::fmt().with_env_filter(build_filter(setting).unwrap());
            let shown = tracing::subscriber::with_default(subscriber.finish(), || {
                [
                    tracing::event_enabled!(target: "holdfast_node_shard::write::sequencer", tracing::Level::DEBUG),
                    tracing::event_enabled!(target: "holdfast_node_duties", tracing::Level::DEBUG),
                    tracing::event_enabled!(target: "holdfast_node::start", tracing::Level::DEBUG),
                ]
            });
            assert_eq!(shown, expected, "{setting}");
        }
    }

    #[test]
    fn no_level_hides_the_audit_log() {
        for setting in [
            "off",
            "error",
            "aud=off,info",
            "holdfast_node=info",
            "[{kind}]=off",
        ] {
            assert_eq!(
                shows_audit(build_filter(setting).unwrap()),
                (true, false),
                "{setting}"
            );
            assert_eq!(audit_level_warning(setting), None);
            let kept = filter_for_runtime_level(setting, "info,audit=debug").unwrap();
            assert_eq!(shows_audit(kept), (true, true), "{setting}");
        }
        for setting in ["audit=off", "debug,audit=warn", "info,audit[{kind}]=off"] {
            assert_eq!(
                shows_audit(build_filter(setting).unwrap()),
                (true, false),
                "{setting}"
            );
            assert!(
                audit_level_warning(setting).is_some() && filter_for_runtime_level(setting, "info").is_err()
            );
            assert!(filter_for_runtime_level(setting, setting).is_ok(), "--undo works");
        }
        assert_eq!(
            shows_audit(filter_for_runtime_level("debug", "info").unwrap()),
            (true, true)
        );
        assert!(filter_for_runtime_level("audit=info", "audit=debug").is_err());
    }
}
