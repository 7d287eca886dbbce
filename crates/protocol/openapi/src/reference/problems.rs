//! The reference pages that list the error reasons and the alarms.

use prost_reflect::{DescriptorPool, EnumDescriptor};

use super::advice;
use super::text::{self, comment_paragraphs};

const REASONS_INTRO: &str = "\
# Errors

Each error has a gRPC code and one of these reasons. [Clients](../clients.md#errors) says where to find the reason and its metadata.

If the [outcome](#outcome) of a change is `UNKNOWN`, send the same request with the same ID. After a recorded refusal, such as a taken
email, a corrected request needs a new ID. Later releases may add reasons, so handle an unknown one by its code.
";

const ALARMS_INTRO: &str = "\
# Alarms

`holdfast cluster status` and the console show the active alarms, each with its cause. A node logs an alarm when it begins, every hour, and when
it ends. The metric `holdfast_alarms` has the name in its label `kind`. [Monitoring](../monitoring.md#alerts) lists the alerts for Prometheus.
";

/// The reference page that lists all error reasons.
pub(super) fn reasons_page(api: &DescriptorPool) -> Result<String, String> {
    let reasons = enum_value_sections(&find_enum(api, "Reason")?, "REASON_", advice::REASON_ADVICE)?;
    let outcome = find_enum(api, "Outcome")?;
    let file = outcome.parent_file();
    let about = comment_paragraphs(&file, outcome.path());
    let mut page = format!("{REASONS_INTRO}{reasons}\n## Outcome\n\n{about}\n\n");
    for value in outcome.values().skip(1) {
        let name = value.name().trim_start_matches("OUTCOME_");
        page += &format!("- `{name}`: {}\n", comment_paragraphs(&file, value.path()));
    }
    Ok(page)
}

/// The reference page that lists all alarms.
pub(super) fn alarms_page(api: &DescriptorPool) -> Result<String, String> {
    let alarms = enum_value_sections(&find_enum(api, "AlarmKind")?, "ALARM_KIND_", advice::ALARM_ADVICE)?;
    Ok(format!("{ALARMS_INTRO}{alarms}"))
}

fn find_enum(api: &DescriptorPool, name: &str) -> Result<EnumDescriptor, String> {
    api.get_enum_by_name(&format!("holdfast.v1.{name}"))
        .ok_or_else(|| format!("the API has no enum {name}"))
}

/// A sorted list of links, and a section for each value. The sections keep the order of the
/// protocol file, because some comments refer to the one above.
fn enum_value_sections(
    choices: &EnumDescriptor,
    prefix: &str,
    advice: &[(&str, &str)],
) -> Result<String, String> {
    const ADVICE_FILE: &str = "crates/protocol/openapi/src/reference/advice.rs";
    let is_unknown = |name: &str| choices.get_value_by_name(&format!("{prefix}{name}")).is_none();
    if let Some((name, _)) = advice.iter().find(|(name, _)| is_unknown(name)) {
        return Err(format!(
            "{ADVICE_FILE} has {name}, which is no {}",
            choices.name()
        ));
    }
    let mut links = Vec::new();
    let mut sections = String::new();
    for value in choices.values().skip(1) {
        let name = value.name().trim_start_matches(prefix);
        let (_, what_to_do) = advice
            .iter()
            .find(|(known, _)| *known == name)
            .ok_or_else(|| format!("say in {ADVICE_FILE} what to do about {}", value.name()))?;
        let meaning = comment_paragraphs(&value.parent_file(), value.path());
        links.push(text::heading_link(name, ""));
        sections += &format!("\n## {name}\n\n{meaning}\n\n**What to do:** {what_to_do}\n");
    }
    links.sort();
    Ok(format!("\n{}\n{sections}", links.join(" ·\n")))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn advice_that_is_missing_or_left_over_is_an_error() {
        let api = crate::compile_api(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../proto")).unwrap();
        let alarms = find_enum(&api, "AlarmKind").unwrap();
        let missing = enum_value_sections(&alarms, "ALARM_KIND_", &advice::ALARM_ADVICE[1..]).unwrap_err();
        assert!(missing.contains("ALARM_KIND_DISK_FULL"), "{missing}");
        let left_over = enum_value_sections(&alarms, "ALARM_KIND_", &[("GONE", "Nothing.")]).unwrap_err();
        assert!(left_over.contains("GONE"), "{left_over}");
    }
}
