//! Renders the Markdown tables of message fields, and the reference page of the fields' types.

use std::collections::BTreeMap;

use prost_reflect::{DescriptorPool, EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor};

use super::text::{self, comment_paragraphs, comment_table_cell};
use crate::schema::{BEHAVIOR_OUTPUT_ONLY, BEHAVIOR_REQUIRED, has_behavior};

const PACKAGE_PREFIX: &str = "holdfast.v1.";

/// The enums that have a page of their own.
const ENUMS_WITH_OWN_PAGE: [(&str, &str); 2] = [("Reason", "errors.md"), ("AlarmKind", "alarms.md")];

const PAGE_INTRO: &str = "\
# Types

The messages and enums that the [methods](methods.md) use. [Data model](../data-model.md) explains how they fit together.
";

/// The page with all types that a request or a response contains, sorted by name.
pub(super) fn types_page(api: &DescriptorPool) -> String {
    let mut sections = BTreeMap::new();
    for service in api.services() {
        for method in service.methods() {
            collect_nested_type_sections(&method.input(), &mut sections);
            collect_nested_type_sections(&method.output(), &mut sections);
        }
    }
    let mut page = PAGE_INTRO.to_owned();
    for (name, section) in sections {
        page += &format!("\n## {name}\n\n{section}");
    }
    page
}

/// Adds a section for each type that is nested in this message.
fn collect_nested_type_sections(message: &MessageDescriptor, sections: &mut BTreeMap<String, String>) {
    for field in message.fields() {
        let kind = value_kind(&field);
        let Some(name) = short_type_name(&kind) else {
            continue;
        };
        if sections.contains_key(&name) || link_to_other_page(&kind, &name).is_some() {
            continue;
        }
        if let Some(choices) = kind.as_enum() {
            sections.insert(name, enum_section(choices));
        } else if let Some(inner) = kind.as_message() {
            let about = comment_paragraphs(&inner.parent_file(), inner.path());
            sections.insert(name, format!("{about}\n\n{}", fields_table(inner)));
            collect_nested_type_sections(inner, sections);
        }
    }
}

fn enum_section(choices: &EnumDescriptor) -> String {
    let file = choices.parent_file();
    let about = comment_paragraphs(&file, choices.path());
    let mut section = format!("{about}\n\n| value | meaning |\n|---|---|\n");
    for value in choices.values() {
        section += &format!(
            "| `{}` | {} |\n",
            value.name(),
            comment_table_cell(&file, value.path())
        );
    }
    section
}

/// Renders a message's fields as a Markdown table, and says which fields are mutually exclusive.
pub(super) fn fields_table(message: &MessageDescriptor) -> String {
    if message.fields().len() == 0 {
        return "It has no fields.\n".to_owned();
    }
    let file = message.parent_file();
    let mut table = "| field | type | meaning |\n|---|---|---|\n".to_owned();
    for field in message.fields() {
        let behavior = if has_behavior(&field, BEHAVIOR_REQUIRED) {
            ", required"
        } else if has_behavior(&field, BEHAVIOR_OUTPUT_ONLY) {
            ", output only"
        } else {
            ""
        };
        let (name, meaning) = (field.name(), comment_table_cell(&file, field.path()));
        table += &format!("| `{name}` | {}{behavior} | {meaning} |\n", type_cell(&field));
    }
    // The compiler turns each `optional` field into a oneof with a single field.
    for choice in message.oneofs().filter(|choice| choice.fields().len() > 1) {
        let names: Vec<String> = choice.fields().map(|one| format!("`{}`", one.name())).collect();
        let about = comment_paragraphs(&file, choice.path());
        table += &format!("\nOnly one of {} may be set. {about}\n", names.join(", "));
    }
    table
}

fn type_cell(field: &FieldDescriptor) -> String {
    let kind = value_kind(field);
    let name = match (short_type_name(&kind), &kind) {
        (Some(name), _) => {
            link_to_other_page(&kind, &name).unwrap_or_else(|| text::heading_link(&name, "types.md"))
        }
        (None, Kind::Message(known)) => known.name().to_owned(),
        (None, scalar) => format!("{scalar:?}"),
    };
    if field.is_map() {
        format!("map of {name}")
    } else if field.is_list() {
        format!("list of {name}")
    } else {
        name
    }
}

/// The type of a field, or of the values of a map.
fn value_kind(field: &FieldDescriptor) -> Kind {
    match field.kind() {
        Kind::Message(entry) if field.is_map() => entry.map_entry_value_field().kind(),
        kind => kind,
    }
}

/// The name of a type that Holdfast defines, without its package.
fn short_type_name(kind: &Kind) -> Option<String> {
    let name = match kind {
        Kind::Message(message) => message.full_name(),
        Kind::Enum(choices) => choices.full_name(),
        _ => return None,
    };
    name.strip_prefix(PACKAGE_PREFIX).map(str::to_owned)
}

/// A link to a type that is documented outside `types.md`, such as a request inside a batch.
fn link_to_other_page(kind: &Kind, name: &str) -> Option<String> {
    if let Some((_, page)) = ENUMS_WITH_OWN_PAGE.iter().find(|(known, _)| *known == name) {
        return Some(format!("[{name}]({page})"));
    }
    let message = kind.as_message()?;
    message.parent_pool().services().find_map(|service| {
        let mut methods = service.methods();
        let method = methods.find(|method| [method.input(), method.output()].contains(message))?;
        let (page, anchor) = (text::page_file_name(service.name()), method.name().to_lowercase());
        Some(format!("[{name}]({page}#{anchor})"))
    })
}
