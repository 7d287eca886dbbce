//! Prints one of the published descriptions of the API. `cargo xtask pages` keeps them in files.
//!
//! | argument | prints | for |
//! |---|---|---|
//! | `openapi` | the OpenAPI description, for clients that send JSON | `proto/openapi.json` |
//! | `service-config` | deadlines and retries, for gRPC libraries | `proto/holdfast/v1/service_config.json` |
//! | `reference` | pages of Markdown, each after a form feed and its name | `docs/reference` |
//!
//! Everything comes from the protocol files: names, types, comments and options.

mod document;
mod reference;
mod schema;
mod service_config;

use std::error::Error;
use std::path::Path;

use prost_reflect::DescriptorPool;

fn main() -> Result<(), Box<dyn Error>> {
    // Read the variable at run time, not at compile time: another checkout that shares the target
    // directory may have built this program.
    let root = Path::new(&std::env::var("CARGO_MANIFEST_DIR")?).join("../../../proto");
    match std::env::args().nth(1).as_deref() {
        Some("openapi") => println!("{:#}", document::generate(&compile_api(&root)?)?),
        Some("service-config") => println!("{:#}", service_config::to_json()),
        Some("reference") => {
            for (name, page) in reference::pages(&compile_api(&root)?)? {
                print!("\x0c{name}\n{page}");
            }
        }
        _ => return Err("say what to print: openapi, service-config or reference".into()),
    }
    Ok(())
}

/// Compiles the public API, with comments.
fn compile_api(root: &Path) -> Result<DescriptorPool, Box<dyn Error>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(root.join("holdfast/v1"))? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "proto") {
            files.push(path);
        }
    }
    files.sort();
    let mut compiler = protox::Compiler::new([root])?;
    compiler.open_files(files)?;
    Ok(compiler.descriptor_pool())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::Value;

    use super::*;

    fn collect_references<'a>(value: &'a Value, found: &mut BTreeSet<&'a str>) {
        match value {
            Value::Object(entries) => {
                for (key, value) in entries {
                    match value {
                        Value::String(target) if key == "$ref" => {
                            found.insert(target);
                        }
                        _ => collect_references(value, found),
                    }
                }
            }
            Value::Array(values) => values.iter().for_each(|value| collect_references(value, found)),
            _ => {}
        }
    }

    #[test]
    fn every_unary_method_and_every_reference_is_described() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../proto");
        let api = compile_api(&root).unwrap();
        let document = document::generate(&api).unwrap();
        for service in api.services() {
            for method in service.methods() {
                let path = format!("/{}/{}", service.full_name(), method.name());
                let described = &document["paths"][&path]["post"]["description"];
                let is_stream = method.is_client_streaming() || method.is_server_streaming();
                assert_eq!(described.is_string(), !is_stream, "{path}");
            }
        }
        let mut found = BTreeSet::new();
        collect_references(&document, &mut found);
        assert!(found.len() > 50, "{found:?}");
        for reference in found {
            let target = document.pointer(reference.strip_prefix('#').unwrap());
            assert!(target.is_some_and(Value::is_object), "{reference}");
        }
    }
}
