//! Converts access rules between protobuf and the domain types.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_types::{
    AccessChange, AccessRules, Actor, CALLER_PATTERN_PREFIX, CallerPattern, OTHER_CALLERS, RealmId,
    RealmRoles, Rejection, Role, SerialNumber, is_verified_name,
};

use super::accounts::realm_name;
use super::check::{Check, sanitize_for_error};
use super::reads::{Freshness, read_freshness};
use super::time;
use crate::v1;

/// Maximum length of a caller's name in a rule, bytes.
pub const CALLER_BYTES_MAX: usize = 255;

/// Parses and validates a GetCaller request.
pub fn get_caller(message: v1::GetCallerRequest) -> Result<Freshness, Rejection> {
    let mut check = Check::new();
    let freshness = read_freshness(&mut check, message.consistency);
    check.finish(Some(freshness))
}

/// Parses and validates a GetAccess request.
pub fn get_access(message: v1::GetAccessRequest) -> Result<Freshness, Rejection> {
    let mut check = Check::new();
    let freshness = read_freshness(&mut check, message.consistency);
    check.finish(Some(freshness))
}

/// A parsed UpdateAccess request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpdateAccess {
    /// The change of the access rules.
    pub change: AccessChange,
    /// The etag that the rules must have.
    pub etag: String,
    /// Return the expected result, but change nothing.
    pub validate_only: bool,
    /// Who makes the request and why, as the caller states it.
    pub actor: Actor,
}

/// Parses and validates an UpdateAccess request.
pub fn update_access(message: v1::UpdateAccessRequest) -> Result<UpdateAccess, Rejection> {
    let mut check = Check::new();
    let mut rules = BTreeMap::new();
    for (at, rule) in message.rules.into_iter().enumerate() {
        let field = format!("rules[{at}]");
        check_caller_name_or_pattern(&mut check, &format!("{field}.caller"), &rule.caller);
        let roles = match rule.roles == [i32::from(v1::Role::None)] {
            true => BTreeSet::from([Role::None]),
            false => read_roles(&mut check, &format!("{field}.roles"), &rule.caller, &rule.roles),
        };
        if rules.insert(rule.caller, roles).is_some() {
            check.wrong(format!("{field}.caller"), "occurs twice");
        }
    }
    let realm_rules = read_realm_rules(&mut check, message.realm_rules);
    match (message.remove_all, rules.is_empty() && realm_rules.is_empty()) {
        (true, false) => check.wrong("rules", "must be empty if `remove_all` is set"),
        (false, true) => check.wrong(
            "rules",
            "must have at least one rule, or `remove_all` must be set",
        ),
        (true, true) | (false, false) => {}
    }
    if message.etag.is_empty() {
        check.wrong(
            "etag",
            "is required: read the rules, and send the etag that the change is based on",
        );
    }
    let actor = check.actor(message.context);
    check.finish(Some(UpdateAccess {
        change: match message.remove_all {
            true => AccessChange::RemoveAll,
            false => AccessChange::Set(rules, realm_rules),
        },
        etag: message.etag,
        validate_only: message.validate_only,
        actor,
    }))
}

fn read_realm_rules(check: &mut Check, messages: Vec<v1::RealmRule>) -> RealmRoles {
    let mut rules = RealmRoles::new();
    for (at, rule) in messages.into_iter().enumerate() {
        let field = format!("realm_rules[{at}]");
        check_caller_name_or_pattern(check, &format!("{field}.caller"), &rule.caller);
        let roles = read_roles(check, &format!("{field}.roles"), &rule.caller, &rule.roles);
        if let Some(realm) = check.realm_name(&format!("{field}.realm"), &rule.realm)
            && rules
                .entry(rule.caller)
                .or_default()
                .insert(realm, roles)
                .is_some()
        {
            check.wrong(format!("{field}.realm"), "occurs twice for this caller");
        }
    }
    rules
}

/// A parsed RevokeCertificate request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RevokeCertificate {
    /// The serial number of the certificate to revoke.
    pub serial: SerialNumber,
    /// Undo the revocation, so that the certificate is accepted again.
    pub undo: bool,
    /// Who makes the request and why, as the caller states it.
    pub actor: Actor,
}

/// Parses and validates a RevokeCertificate request.
pub fn revoke_certificate(message: v1::RevokeCertificateRequest) -> Result<RevokeCertificate, Rejection> {
    let mut check = Check::new();
    let serial = SerialNumber::parse(&message.serial_number).map_err(|why| check.wrong("serial_number", why));
    let actor = check.actor(message.context);
    check.finish(serial.ok().map(|serial| RevokeCertificate {
        serial,
        undo: message.undo,
        actor,
    }))
}

/// Validates a `StopCaller` request. Unlike an access rule, the request may name a caller that has
/// no certificate.
pub fn stop_caller(message: v1::StopCallerRequest) -> Result<v1::StopCallerRequest, Rejection> {
    let mut check = Check::new();
    let name = &message.caller;
    if !(1..=CALLER_BYTES_MAX).contains(&name.len())
        || name == OTHER_CALLERS
        || name.starts_with(CALLER_PATTERN_PREFIX)
    {
        check.wrong(
            "caller",
            format!("must be the name of one caller, with 1 to {CALLER_BYTES_MAX} bytes"),
        );
    }
    check.actor(message.context.clone());
    check.finish(Some(message))
}

/// Checks the caller name or pattern in a rule. It rejects names that no certificate can have,
/// because such a rule would have no effect.
fn check_caller_name_or_pattern(check: &mut Check, field: &str, name: &str) {
    let pattern = name.strip_prefix(CALLER_PATTERN_PREFIX);
    match pattern.map(CallerPattern::parse) {
        Some(Err(why)) => check.wrong(field, why),
        _ => check_caller(check, field, pattern.unwrap_or(name)),
    }
}

/// Checks a single caller name, where patterns are not allowed.
pub(super) fn check_caller(check: &mut Check, field: &str, name: &str) {
    let is_host = name
        .bytes()
        .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'*' | b'_'));
    if name.is_empty() {
        check.wrong(
            field,
            "is required: the name that GetCaller returns to this caller, or `*` for all others",
        );
    } else if name.len() > CALLER_BYTES_MAX || name.chars().any(char::is_control) {
        check.wrong(
            field,
            format!("must have at most {CALLER_BYTES_MAX} bytes, and no control characters"),
        );
    } else if name.starts_with(CALLER_PATTERN_PREFIX) {
        check.wrong(field, "must name one caller, not a pattern");
    } else if !is_verified_name(name) {
        let why = "is not from a certificate, so any client can use it; `*` is the rule for such callers";
        check.wrong(field, why);
    } else if is_host && name.bytes().any(|b| b.is_ascii_uppercase()) {
        let lower = sanitize_for_error(&name.to_ascii_lowercase());
        check.wrong(field, format!("must be in lower case, as in `{lower}`"));
    }
}

pub(super) fn read_roles(check: &mut Check, field: &str, caller: &str, roles: &[i32]) -> BTreeSet<Role> {
    let is_for_many = caller == OTHER_CALLERS || caller.starts_with(CALLER_PATTERN_PREFIX);
    let mut read = BTreeSet::new();
    for (at, role) in roles.iter().enumerate() {
        let role = match v1::Role::try_from(*role) {
            Ok(v1::Role::Reader) => Role::Reader,
            Ok(v1::Role::Support) => Role::Support,
            Ok(v1::Role::Pipeline) => Role::Pipeline,
            Ok(v1::Role::Application) => Role::Application,
            Ok(v1::Role::Login) => Role::Login,
            Ok(v1::Role::Operator) if is_for_many => {
                let why = "cannot be OPERATOR for all callers or a pattern; name each operator";
                check.wrong(format!("{field}[{at}]"), why);
                continue;
            }
            Ok(v1::Role::Mover) if is_for_many || caller.is_empty() => {
                check.wrong(
                    format!("{field}[{at}]"),
                    "can be MOVER only in the rule of a named caller",
                );
                continue;
            }
            Ok(v1::Role::Mover) => Role::Mover,
            Ok(v1::Role::Operator) => Role::Operator,
            Ok(v1::Role::None) => {
                let why = "can be NONE only as the single role in a caller's rule for all realms";
                check.wrong(format!("{field}[{at}]"), why);
                continue;
            }
            Ok(v1::Role::Unspecified) | Err(_) => {
                let known = "must be READER, SUPPORT, PIPELINE, APPLICATION, LOGIN, MOVER or OPERATOR";
                check.wrong(format!("{field}[{at}]"), known);
                continue;
            }
        };
        read.insert(role);
    }
    read
}

/// Converts rules for a response.
pub fn to_message(rules: &AccessRules) -> v1::Access {
    let rule = |(caller, roles): (&String, &BTreeSet<Role>)| v1::AccessRule {
        caller: caller.clone(),
        roles: roles_to_message(roles),
    };
    let revoked = rules
        .revoked
        .iter()
        .map(|(serial, since)| v1::RevokedCertificate {
            serial_number: serial.to_string(),
            revoke_time: Some(time::timestamp(*since)),
        });
    v1::Access {
        etag: etag(rules),
        rules: rules.roles.iter().map(rule).collect(),
        revoked_certificates: revoked.collect(),
        stopped_callers: rules
            .stopped
            .iter()
            .map(|(caller, since)| v1::StoppedCaller {
                caller: caller.clone(),
                stop_time: Some(time::timestamp(*since)),
            })
            .collect(),
        realm_rules: rules
            .realm_roles
            .iter()
            .flat_map(|(caller, realms)| realms.iter().map(|one| realm_rule_to_message(caller, one)))
            .collect(),
    }
}

/// Converts the roles of a caller in one realm, for a response.
pub fn realm_rule_to_message(caller: &str, (realm, roles): (&RealmId, &BTreeSet<Role>)) -> v1::RealmRule {
    v1::RealmRule {
        caller: caller.to_owned(),
        realm: realm_name(realm),
        roles: roles_to_message(roles),
    }
}

pub(super) fn roles_to_message(roles: &BTreeSet<Role>) -> Vec<i32> {
    roles.iter().map(|role| role_to_message(*role).into()).collect()
}

/// The etag of the rules.
pub fn etag(rules: &AccessRules) -> String {
    rules.revision.to_string()
}

/// Converts a role for a response.
pub fn role_to_message(role: Role) -> v1::Role {
    match role {
        Role::Reader => v1::Role::Reader,
        Role::Support => v1::Role::Support,
        Role::Pipeline => v1::Role::Pipeline,
        Role::Application => v1::Role::Application,
        Role::Login => v1::Role::Login,
        Role::Operator => v1::Role::Operator,
        Role::Mover => v1::Role::Mover,
        Role::None => v1::Role::None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn update_request(rules: &[(&str, &[v1::Role])]) -> v1::UpdateAccessRequest {
        let rules = rules.iter().map(|(caller, roles)| v1::AccessRule {
            caller: (*caller).to_owned(),
            roles: roles.iter().map(|role| (*role).into()).collect(),
        });
        v1::UpdateAccessRequest {
            rules: rules.collect(),
            etag: "0".into(),
            ..v1::UpdateAccessRequest::default()
        }
    }

    fn wrong_fields(request: v1::UpdateAccessRequest) -> Vec<String> {
        match update_access(request) {
            Err(Rejection::Invalid(violations)) => {
                violations.into_iter().map(|violation| violation.field).collect()
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn rules_come_back() {
        let request = update_request(&[
            ("*", &[v1::Role::Reader, v1::Role::Support, v1::Role::Pipeline]),
            ("CN=Billing Service", &[v1::Role::Application, v1::Role::Login]),
            ("ops.example", &[v1::Role::Operator]),
        ]);
        let read = update_access(request.clone()).unwrap();
        let AccessChange::Set(roles, _) = read.change else {
            panic!("rules are set")
        };
        let rules = AccessRules {
            revision: 7,
            roles,
            ..AccessRules::default()
        };
        let message = to_message(&rules);
        assert_eq!((message.etag.as_str(), message.rules), ("7", request.rules));
        let remove = v1::UpdateAccessRequest {
            remove_all: true,
            ..update_request(&[])
        };
        assert_eq!(update_access(remove).unwrap().change, AccessChange::RemoveAll);
    }

    #[test]
    fn rules_without_effect_are_refused() {
        for name in [
            "",
            "anonymous",
            "unverified:shop",
            "Shop.example",
            "a\nb",
            &"x".repeat(256),
        ] {
            assert_eq!(
                wrong_fields(update_request(&[(name, &[])])),
                ["rules[0].caller"],
                "{name:?}"
            );
        }
        assert_eq!(
            wrong_fields(update_request(&[("a", &[]), ("a", &[])])),
            ["rules[1].caller"]
        );
        let roles = [v1::Role::Operator, v1::Role::Unspecified];
        assert_eq!(
            wrong_fields(update_request(&[("*", &roles)])),
            ["rules[0].roles[0]", "rules[0].roles[1]"]
        );
        assert_eq!(wrong_fields(update_request(&[])), ["rules"]);
        let both = v1::UpdateAccessRequest {
            remove_all: true,
            etag: String::new(),
            ..update_request(&[("a", &[])])
        };
        assert_eq!(wrong_fields(both), ["rules", "etag"]);
    }
}
