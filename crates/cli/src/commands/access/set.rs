//! `holdfast access set`

use clap::Args;
use holdfast_client::v1;
use holdfast_types::CALLER_PATTERN_PREFIX;

use super::show;
use crate::terminal::args::{AuditArgs, Global, not_empty};
use crate::terminal::exit::Failure;

/// The caller name of the default rule, which applies to callers without a rule of their own.
const DEFAULT_CALLER: &str = "*";

/// Set the roles of callers, in one atomic change.
///
/// Each rule replaces the caller's previous rule; NAME= removes it. The first rule turns on
/// authorization: from then on, callers without a rule are refused. `*=ROLE,…` is the default rule
/// for such callers. The first change must include it, or `*=` to refuse them. The roles are
/// reader, support, pipeline, application, login, mover and operator. NAME=none denies a caller,
/// whatever other rules allow.
///
/// You must be an operator afterwards, so that a mistake cannot lock out the last operator.
/// `holdfast access whoami` shows your name.
#[derive(Debug, Args)]
pub(crate) struct Set {
    /// A caller's name or a pattern, and its roles, such as shop.internal=application or
    /// match:*.shop.svc=reader.
    #[arg(value_name = "NAME=ROLE,…", required = true, value_parser = parse_rule)]
    rules: Vec<v1::AccessRule>,
    /// Grant the roles only in this realm. The caller's other rules stay.
    #[arg(long, value_name = "REALM", value_parser = not_empty)]
    in_realm: Option<String>,
    /// Change only if the rules have this etag. Default: the current etag.
    #[arg(long, value_name = "ETAG", value_parser = not_empty)]
    etag: Option<String>,
    /// Check the change and show the result, but do not apply it.
    #[arg(long)]
    validate_only: bool,
    #[command(flatten)]
    why: AuditArgs,
}

/// Parses `NAME=ROLE,ROLE`. The name may contain `=`, as in `CN=shop`.
fn parse_rule(text: &str) -> Result<v1::AccessRule, String> {
    let Some((caller, roles)) = text.rsplit_once('=') else {
        return Err(format!("`{text}` is not NAME=ROLE,…; NAME= removes the rule"));
    };
    let roles = roles.split(',').filter(|role| !role.is_empty());
    Ok(v1::AccessRule {
        caller: caller.trim().to_owned(),
        roles: roles
            .map(|name| parse_role(name).map(Into::into))
            .collect::<Result<_, _>>()?,
    })
}

/// Parses the name of a role.
pub(crate) fn parse_role(name: &str) -> Result<v1::Role, String> {
    v1::Role::from_str_name(&format!("ROLE_{}", name.trim().to_ascii_uppercase()))
        .filter(|role| *role != v1::Role::Unspecified)
        .ok_or_else(|| {
            format!(
                "unknown role `{name}`; use reader, support, pipeline, application, login, mover or operator"
            )
        })
}

/// Refuses a cluster's first access rules unless they include the default rule `*`. Without it, all
/// other callers would be refused at once, and every application would stop.
fn require_default_in_first_rules(current: &[v1::AccessRule], new: &[v1::AccessRule]) -> Result<(), Failure> {
    if !current.is_empty() || new.iter().any(|rule| rule.caller == DEFAULT_CALLER) {
        return Ok(());
    }
    let why = "these would be the first rules, and all other callers would be refused at once";
    Err(Failure::usage(why)
        .hint("add what the others may do, as in '*=login,pipeline', or '*=' to refuse them"))
}

/// Runs the command.
pub(super) async fn run(set: &Set, global: &Global) -> Result<(), Failure> {
    let client = global.client()?;
    let found = client
        .get_access(v1::GetAccessRequest::default(), &global.call_options())
        .await?;
    let current = found.access.unwrap_or_default();
    require_default_in_first_rules(&current.rules, &set.rules)?;
    for v1::AccessRule { caller, roles } in &set.rules {
        // Do not suggest a pattern for an operator. Patterns cannot grant that role, so a `*` in an
        // operator's name must be a literal character.
        let suits_pattern = !roles.is_empty() && !roles.contains(&v1::Role::Operator.into());
        if caller != DEFAULT_CALLER
            && caller.contains('*')
            && !caller.starts_with(CALLER_PATTERN_PREFIX)
            && suits_pattern
        {
            note!(
                "`{caller}` covers only the caller with exactly that name; if you mean many callers, use `{CALLER_PATTERN_PREFIX}{caller}`"
            );
        }
    }
    let (mut rules, mut realm_rules) = (set.rules.clone(), Vec::new());
    if let Some(realm) = &set.in_realm {
        realm_rules.extend(rules.drain(..).map(|rule| v1::RealmRule {
            caller: rule.caller,
            realm: format!("realms/{realm}"),
            roles: rule.roles,
        }));
    }
    let request = v1::UpdateAccessRequest {
        rules,
        remove_all: false,
        etag: set.etag.clone().unwrap_or(current.etag),
        context: set.why.request_context(),
        validate_only: set.validate_only,
        realm_rules,
    };
    let response = client.update_access(request, &global.call_options()).await?;
    let access = response.access.unwrap_or_default();
    let are_first = current.rules.is_empty() && access.rules.iter().all(|rule| rule.caller != DEFAULT_CALLER);
    if are_first && !set.validate_only {
        note!(
            "these are the first rules: all other callers are refused from now on. `*=ROLE,…` is the rule \
             for them"
        );
    }
    let shown = show::print_rules(
        global,
        Some(access),
        &response.consistency_token,
        set.validate_only,
    );
    shown.map_err(|failure| match set.validate_only {
        true => failure,
        false => failure.after_successful_change("the rules were changed"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_has_a_name_and_roles() {
        let parsed = |text: &str| parse_rule(text).map(|rule| (rule.caller, rule.roles));
        let (login, operator) = (v1::Role::Login as i32, v1::Role::Operator as i32);
        assert_eq!(
            parsed("ops.internal=login,Operator"),
            Ok(("ops.internal".to_owned(), vec![login, operator]))
        );
        assert_eq!(parsed("CN=shop=login"), Ok(("CN=shop".to_owned(), vec![login])));
        assert_eq!(parsed("old.internal="), Ok(("old.internal".to_owned(), vec![])));
        assert_eq!(parsed(" shop =login"), Ok(("shop".to_owned(), vec![login])));
        assert!(parsed("shop").unwrap_err().contains("NAME="));
        for unknown in ["shop=admin", "shop=unspecified"] {
            assert!(parsed(unknown).unwrap_err().contains("use reader"), "{unknown}");
        }
    }

    #[test]
    fn the_first_rules_must_mention_all_other_callers() {
        let rules = |texts: &[&str]| -> Vec<v1::AccessRule> {
            texts.iter().map(|text| parse_rule(text).unwrap()).collect()
        };
        let mine = rules(&["ops.internal=operator"]);
        assert!(require_default_in_first_rules(&[], &mine).is_err());
        assert!(require_default_in_first_rules(&mine, &mine).is_ok());
        for others in ["*=login", "*="] {
            assert!(require_default_in_first_rules(&[], &rules(&["ops.internal=operator", others])).is_ok());
        }
    }
}
