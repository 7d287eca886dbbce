//! The manual's reference of the API, as pages of Markdown.
//!
//! Methods, fields, reasons and alarms come from the protocol files, with their comments. Only the
//! advice on each reason and alarm is written here, in [`advice`].

mod advice;
mod fields;
mod problems;
mod roles;
mod services;
mod text;

use prost_reflect::DescriptorPool;

/// The first line of each page.
const GENERATED_NOTICE: &str =
    "<!-- Made by `cargo xtask pages` from proto/holdfast/v1, with crates/protocol/openapi. -->";

/// The pages, each with its file name in `docs/reference`.
///
/// # Errors
/// If a reason or an alarm has no advice, or if the API lacks something that a page needs.
pub(crate) fn pages(api: &DescriptorPool) -> Result<Vec<(String, String)>, String> {
    let mut pages = vec![
        ("methods.md".to_owned(), services::index_page(api)),
        ("types.md".to_owned(), fields::types_page(api)),
        ("roles.md".to_owned(), roles::roles_page()),
        ("errors.md".to_owned(), problems::reasons_page(api)?),
        ("alarms.md".to_owned(), problems::alarms_page(api)?),
    ];
    for service in api.services() {
        pages.push((
            text::page_file_name(service.name()),
            services::service_page(&service)?,
        ));
    }
    let marked = pages
        .into_iter()
        .map(|(name, page)| (name, format!("{GENERATED_NOTICE}\n{page}")));
    Ok(marked.collect())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::Path;

    use holdfast_api::methods;

    #[test]
    fn every_method_has_a_section_with_its_fields() {
        let api = crate::compile_api(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../proto")).unwrap();
        let pages: BTreeMap<_, _> = super::pages(&api).unwrap().into_iter().collect();
        for method in methods::ALL {
            let (service, verb) = method.service_and_verb();
            let service = api.get_service_by_name(service).unwrap();
            let page = &pages[&super::text::page_file_name(service.name())];
            let (_, rest) = page.split_once(&format!("\n## {verb}\n")).unwrap();
            let section = rest.split("\n## ").next().unwrap();
            let described = service.methods().find(|one| one.name() == verb).unwrap();
            for field in described.input().fields().chain(described.output().fields()) {
                assert!(section.contains(&format!("| `{}` |", field.name())), "{verb}");
            }
        }
    }
}
