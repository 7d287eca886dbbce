//! The realm that a load creates. Its rules get the checks of CreateRealm.

use std::path::Path;

use holdfast_accounts::check_config;
use holdfast_client::v1;
use holdfast_formats::text;
use holdfast_storage::schema::founding::fresh_realm;
use holdfast_types::{Realm, RealmId, Rejection};
use holdfast_wire::convert::{realm_life, realms};
use holdfast_wire::status::Problem;
use serde_json::Value;

use crate::commands::realm::rules::{change, differences, to_json};
use crate::terminal::exit::{Exit, Failure};

/// A realm with the rules in `file`. `name` is `realms/{realm}`.
pub(super) fn new_realm(name: String, file: Option<&Path>) -> Result<Realm, Failure> {
    let mut realm = fresh_realm(RealmId::default_realm())
        .map_err(|error| Failure::new(Exit::Internal, error.to_string()))?;
    let defaults = realms::to_message(&realm).config.unwrap_or_default();
    let read = |file: &Path| {
        changed(&text::read(file)?, &defaults)
            .map_err(|why| Failure::usage(format!("{}: {why}", file.display())))
    };
    let (config, paths) = file.map(read).transpose()?.unwrap_or_default();
    let request = realm_life::create_realm(v1::CreateRealmRequest {
        realm: Some(v1::Realm {
            name,
            config: Some(config),
            ..v1::Realm::default()
        }),
        update_mask: (!paths.is_empty()).then_some(prost_types::FieldMask { paths }),
        ..v1::CreateRealmRequest::default()
    });
    let invalid = |why: Rejection| Failure::usage(Problem::from(why).message);
    let request = request.map_err(invalid)?;
    (realm.id, realm.config) = (request.realm, request.details.1.apply(&realm.config));
    match check_config(&realm.config) {
        violations if violations.is_empty() => Ok(realm),
        violations => Err(invalid(Rejection::Invalid(violations))),
    }
}

/// The rules in a text that are not the defaults, and their paths.
fn changed(text: &str, defaults: &v1::RealmConfig) -> Result<(v1::RealmConfig, Vec<String>), String> {
    let document: Value = serde_json::from_str(text).map_err(|why| format!("not valid JSON: {why}"))?;
    let (rules, known) = (
        document.pointer("/realm/config").unwrap_or(&document),
        to_json(defaults),
    );
    for (rule, value) in rules.as_object().ok_or("the rules must be a JSON object")? {
        if known.get(rule).is_none() && rule != "username_issuer" {
            return Err(format!("`{rule}` is no rule of a realm"));
        }
        if rule == "retention" && known[rule] != *value {
            note!(
                "warning: the realm gets no rules for retention, because its accounts may lack their logins"
            );
        }
    }
    change(&differences(rules, defaults))
}
