//! The list of all methods, and a page for each service.

use holdfast_api::methods::{self, Audit, Callers, Effect, Method, Route};
use holdfast_types::Role;
use prost_reflect::{DescriptorPool, MethodDescriptor, ServiceDescriptor};

use super::fields;
use super::text::{self, comment_paragraphs};

const PAGE_INTRO: &str = "\
# Methods

Each method leads to its roles, deadline and fields. [Clients](../clients.md) explains how to call them. With JSON, a method is a `POST` to
`/holdfast.v1.SERVICE/METHOD`, and its fields are in lowerCamelCase. Streams need gRPC.

See also [types](types.md), [errors](errors.md), and the [table of roles](roles.md).
";

/// Renders the index page, which has the first sentence of each method's comment. Services for
/// applications come first.
pub(super) fn index_page(api: &DescriptorPool) -> String {
    let mut services: Vec<ServiceDescriptor> = api.services().collect();
    services.sort_by_key(|service| (!is_on_client_port(service), service.name().to_owned()));
    let mut page = PAGE_INTRO.to_owned();
    for service in services {
        let (name, file) = (service.name(), text::page_file_name(service.name()));
        page += &format!(
            "\n## {name}\n\n[{name}]({file}) is on the {} port.\n\n",
            port_name(&service)
        );
        page += "| method | purpose |\n|---|---|\n";
        for method in service.methods() {
            let about = comment_paragraphs(&method.parent_file(), method.path());
            let first = about.lines().next().and_then(|line| line.split(". ").next());
            let purpose = first.unwrap_or_default().trim_end_matches('.');
            page += &format!("| {} | {purpose} |\n", text::heading_link(method.name(), &file));
        }
    }
    page
}

fn is_on_client_port(service: &ServiceDescriptor) -> bool {
    let mut on_client_port = methods::ALL.iter().filter(|one| one.is_on_client_port());
    on_client_port.any(|one| one.service_and_verb().0 == service.full_name())
}

fn port_name(service: &ServiceDescriptor) -> &'static str {
    if is_on_client_port(service) {
        "client"
    } else {
        "admin"
    }
}

/// The page of a service.
pub(super) fn service_page(service: &ServiceDescriptor) -> Result<String, String> {
    let about = comment_paragraphs(&service.parent_file(), service.path());
    let links: Vec<String> = service
        .methods()
        .map(|one| text::heading_link(one.name(), ""))
        .collect();
    let mut page = format!(
        "# {}\n\n{about}\n\nMethods on the {} port: {}. [All methods](methods.md).\n",
        service.name(),
        port_name(service),
        links.join(", ")
    );
    for method in service.methods() {
        let mut all = methods::ALL.iter();
        let declared = all.find(|one| one.service_and_verb() == (service.full_name(), method.name()));
        let declared = declared.ok_or_else(|| format!("{} has no rules", method.full_name()))?;
        page += &method_section(&method, declared);
    }
    Ok(page)
}

fn method_section(method: &MethodDescriptor, declared: &Method) -> String {
    let about = comment_paragraphs(&method.parent_file(), method.path());
    let about = with_links_to_reasons(&about, method.parent_pool());
    let mut section = format!(
        "\n## {}\n\n{about}\n\n{}",
        method.name(),
        method_rules_list(declared)
    );
    for (title, message, is_stream) in [
        ("Request", method.input(), method.is_client_streaming()),
        ("Response", method.output(), method.is_server_streaming()),
    ] {
        let stream = if is_stream { "a stream of " } else { "" };
        let table = fields::fields_table(&message);
        section += &format!("\n**{title}:** {stream}`{}`\n\n{table}", message.name());
    }
    section
}

/// Renders the method's `method_rules` option as a Markdown list.
fn method_rules_list(method: &Method) -> String {
    let roles = if method.callers == Callers::All {
        "none needed".to_owned()
    } else {
        let admitted = Role::ALL.into_iter().filter(|role| method.callers.include(*role));
        let names: Vec<String> = admitted.map(|role| format!("`{}`", role.name())).collect();
        names.join(", ")
    };
    let retry = match method.effect {
        Effect::Read => "safe, because it changes nothing",
        _ if method.name == methods::BATCH.name => "as for each call in it",
        Effect::Once if method.is_stream => "resume the stream",
        Effect::Once => "safe with the same request ID",
        Effect::Idempotent => "changes nothing more, but can undo a later change by another caller",
        _ => "can fail because of the first call, or take effect again",
    };
    let node = match method.route {
        Route::Leader => "the leader. Other nodes forward the call",
        Route::CurrentNode => "any node, or the leader if that node lags",
        Route::ChosenNode => "the node that you call. The call is about that node",
        _ => "any node",
    };
    let audit = match method.audit {
        Audit::Acts | Audit::ActsOnAccounts => "- **Audit log:** each call, as an act\n",
        Audit::Exports => "- **Audit log:** each call, as an export\n",
        _ => "",
    };
    let batch = match method.is_batchable {
        true => format!(
            "- **Can be sent in:** {}\n",
            text::heading_link("Batch", &text::page_file_name("BatchService"))
        ),
        false => String::new(),
    };
    format!(
        "- **Roles:** {roles}\n- **Retry:** {retry}\n- **Answered by:** {node}\n\
         - **Deadline:** {} s by default, {} s at most\n{audit}{batch}",
        method.deadline.as_secs(),
        method.deadline_max.as_secs()
    )
}

/// Turns the names of error reasons in `about` into links, except inside Markdown code.
fn with_links_to_reasons(about: &str, api: &DescriptorPool) -> String {
    let reasons = api.get_enum_by_name("holdfast.v1.Reason");
    let is_reason = |word: &str| {
        let value =
            |reasons: &prost_reflect::EnumDescriptor| reasons.get_value_by_name(&format!("REASON_{word}"));
        reasons.as_ref().and_then(value).is_some()
    };
    let ends_word = |letter: char| !letter.is_alphanumeric() && letter != '_';
    let mut linked = String::new();
    let mut in_code = false;
    for piece in about.split_inclusive(ends_word) {
        let word = piece.trim_end_matches(ends_word);
        if !in_code && is_reason(word) {
            linked += &text::heading_link(word, "errors.md");
            linked += &piece[word.len()..];
        } else {
            linked += piece;
        }
        in_code ^= piece.ends_with('`');
    }
    linked
}
