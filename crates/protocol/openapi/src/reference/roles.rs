//! The manual's table of the roles that may call each method.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use holdfast_api::methods;
use holdfast_types::Role;

use super::text;

const PAGE_INTRO: &str = "\
# Roles of each method

[Roles and audit log](../access.md) explains the roles, and lists the effects that need a further one.

";

/// Renders the reference page of roles. Methods of one service that allow the same roles share a
/// row. Services for applications come first. Within a service, the methods that allow the most
/// roles come first.
pub(super) fn roles_page() -> String {
    let mut rows: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for method in methods::ALL {
        let (service, verb) = method.service_and_verb();
        let service = service.trim_start_matches("holdfast.v1.");
        let admitted = Role::ALL.map(|role| method.callers.include(role));
        let row = rows.entry((method.port, service, Reverse(admitted)));
        row.or_default()
            .push(text::heading_link(verb, &text::page_file_name(service)));
    }
    let roles = Role::ALL.map(|role| format!(" `{}` |", role.name())).concat();
    let mut table = format!(
        "{PAGE_INTRO}| service | methods |{roles}\n|---|---|{}\n",
        ":-:|".repeat(Role::ALL.len())
    );
    for ((_, service, Reverse(admitted)), verbs) in rows {
        let service = service.trim_end_matches("Service");
        let marks = admitted.map(|may| if may { " ✓ |" } else { " |" }).concat();
        table += &format!("| {service} | {} |{marks}\n", verbs.join(", "));
    }
    table
}
