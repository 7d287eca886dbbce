//! `holdfast access whoami`

use clap::Args;
use holdfast_client::v1;
use holdfast_formats::json::time_text;
use serde_json::json;

use super::show::{realm_rules_json, role_names};
use crate::terminal::args::{Freshness, Global};
use crate::terminal::exit::Failure;
use crate::terminal::output;

/// Show the name by which the cluster knows you, and your roles.
#[derive(Debug, Args)]
pub(crate) struct Whoami {
    #[command(flatten)]
    freshness: Freshness,
}

/// Runs the command.
pub(super) async fn run(whoami: &Whoami, global: &Global) -> Result<(), Failure> {
    let request = v1::GetCallerRequest {
        consistency: whoami.freshness.consistency()?,
    };
    let caller = global
        .client()?
        .get_caller(request, &global.call_options())
        .await?;
    let roles = role_names(caller.roles());
    let document = json!({
        "name": caller.name,
        "certified": caller.certified,
        "enforced": caller.enforced,
        "roles": roles,
        "realm_rules": realm_rules_json(&caller.realm_rules),
        "certificate_serial_number": caller.certificate_serial_number,
        "certificate_expire_time": caller.certificate_expire_time.map(time_text),
    });
    output::print_result(global.output, &document, || {
        let limited =
            |rule: &v1::RealmRule| format!("{} in {}", role_names(rule.roles()).join(" and "), rule.realm);
        let roles: Vec<String> = roles
            .iter()
            .cloned()
            .chain(caller.realm_rules.iter().map(limited))
            .collect();
        let may = match (caller.enforced, roles.is_empty()) {
            (false, _) => "everything, because there are no rules that this node enforces".to_owned(),
            (true, true) => "nothing: you have no role".to_owned(),
            (true, false) => roles.join(", "),
        };
        let origin = match caller.certified {
            true if caller.name.starts_with(holdfast_types::TOKEN_CALLER_PREFIX) => "your token",
            true => "your certificate",
            false => "not a certificate, so no role can belong to this name",
        };
        let mut fields = vec![
            ("name", caller.name.clone()),
            ("name is from", origin.to_owned()),
            ("you may do", may),
        ];
        if let Some(expires) = caller.certificate_expire_time {
            fields.push(("serial number", caller.certificate_serial_number.clone()));
            fields.push(("valid until", time_text(expires)));
        }
        output::format_fields(&fields)
    })
}
