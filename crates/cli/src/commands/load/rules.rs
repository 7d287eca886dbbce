//! Builds the realm that a load creates. Its rules are validated as in CreateRealm.

use std::path::Path;

use holdfast_accounts::check_config;
use holdfast_client::v1;
use holdfast_formats::text;
use holdfast_storage::schema::bootstrap::realm_with_new_keys;
use holdfast_types::{Realm, RealmId, Rejection};
use holdfast_wire::convert::{realm_life, realms};
use holdfast_wire::status::Problem;
use serde_json::{Map, Value};

use crate::commands::realm::rules::{build_update, diff_rules, to_json};
use crate::terminal::exit::{Exit, Failure};

/// Builds a realm with the rules in these files. Later files override earlier ones. `name` is
/// `realms/{realm}`.
pub(super) fn new_realm<'p>(name: String, files: impl Iterator<Item = &'p Path>) -> Result<Realm, Failure> {
    let mut realm = realm_with_new_keys(RealmId::default_realm())
        .map_err(|error| Failure::new(Exit::Internal, error.to_string()))?;
    let defaults = realms::to_message(&realm).config.unwrap_or_default();
    let mut rules = Map::new();
    for file in files {
        let read = parse_rules(&text::read(file)?, &to_json(&defaults));
        rules.extend(read.map_err(|why| Failure::usage(format!("{}: {why}", file.display())))?);
    }
    let (config, paths) = build_update(&diff_rules(&rules.into(), &defaults))
        .map_err(|why| Failure::usage(why).hint("write it as `holdfast realm get --output json` does"))?;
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

/// Parses a realm's rules from JSON. `known` is a JSON object with every valid rule and its
/// default.
fn parse_rules(text: &str, known: &Value) -> Result<Map<String, Value>, String> {
    let document: Value = serde_json::from_str(text).map_err(|why| format!("not valid JSON: {why}"))?;
    let rules = ["/realm/config", "/config", ""]
        .iter()
        .find_map(|path| document.pointer(path));
    let rules = rules
        .and_then(Value::as_object)
        .ok_or("the rules must be a JSON object")?;
    for (rule, value) in rules {
        if known.get(rule).is_none() && rule != "username_issuer" {
            return Err(format!("`{rule}` is no rule of a realm"));
        }
        if rule == "retention" && known[rule] != *value {
            note!(
                "warning: the realm gets no rules for retention, because its accounts may lack their logins"
            );
        }
    }
    Ok(rules.clone())
}
