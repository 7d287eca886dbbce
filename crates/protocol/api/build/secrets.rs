//! Turns the option `has_secrets` of messages into the list of types in `src/secrets.rs`.

use heck::{ToSnakeCase, ToUpperCamelCase};
use protox::prost_reflect::{DescriptorPool, MessageDescriptor};

/// The messages that have the option.
pub(crate) fn marked_messages(pool: &DescriptorPool) -> Result<Vec<MessageDescriptor>, &'static str> {
    let option = pool
        .get_extension_by_name("holdfast.v1.has_secrets")
        .ok_or("the option `has_secrets` is not defined")?;
    let marked: Vec<_> = pool
        .all_messages()
        .filter(|message| message.options().get_extension(&option).as_bool() == Some(true))
        .collect();
    if marked.is_empty() {
        return Err("no message has the option `has_secrets`");
    }
    Ok(marked)
}

/// A call of `without_secrets!` with these messages, and with the enums of their oneofs.
pub(crate) fn generate(messages: &[MessageDescriptor]) -> String {
    let mut types = Vec::new();
    for message in messages {
        types.push(rust_path(message.full_name()));
        for oneof in message.oneofs() {
            if !oneof.is_synthetic() {
                types.push(rust_path(oneof.full_name()));
            }
        }
    }
    format!("without_secrets!({});\n", types.join(", "))
}

/// The path that prost gives to a message or a oneof.
fn rust_path(full_name: &str) -> String {
    let (parents, name) = full_name.rsplit_once('.').expect("every file has a package");
    let modules: Vec<String> = parents.split('.').map(ToSnakeCase::to_snake_case).collect();
    format!(
        "crate::generated::{}::{}",
        modules.join("::"),
        name.to_upper_camel_case()
    )
}
