//! `holdfast account identifiers`

use clap::Args;
use holdfast_client::v1;
use holdfast_types::RealmConfig;
use v1::identifier_change::Change as OneChange;

use super::reference::{parse_reference, parse_replacement_value};
use super::spelling::{fetch_spelling_rules, find_identifier, has_exact_spelling};
use super::{identifier_conflict, show};
use crate::terminal::args::{ChangeArgs, Global, not_empty};
use crate::terminal::exit::Failure;

/// Add, remove, replace, move and verify identifiers of an account in one atomic change.
///
/// Either all changes are applied or none. Identifiers have the form KIND=VALUE, such as
/// email=ada@example.com, or external:ISSUER=SUBJECT. Options for the same identifier are combined
/// into one change.
#[derive(Debug, Args)]
pub(crate) struct Identifiers {
    /// ID of the account.
    #[arg(value_name = "ACCOUNT")]
    account: String,
    /// Add an identifier.
    #[arg(long, value_name = "KIND=VALUE", value_parser = parse_reference)]
    add: Vec<v1::IdentifierReference>,
    /// Remove an identifier. No other account can use it until its quarantine ends.
    #[arg(long, value_name = "KIND=VALUE", value_parser = parse_reference)]
    remove: Vec<v1::IdentifierReference>,
    /// Replace the value of an identifier.
    #[arg(long, num_args = 2, value_names = ["KIND=OLD", "NEW"])]
    replace: Vec<String>,
    /// Move an identifier here from another account, atomically.
    #[arg(long = "move", num_args = 2, value_names = ["KIND=VALUE", "FROM"])]
    moved: Vec<String>,
    /// Make an identifier the primary one of its kind.
    #[arg(long, value_name = "KIND=VALUE", value_parser = parse_reference)]
    primary: Vec<v1::IdentifierReference>,
    /// Mark an identifier as verified.
    #[arg(long, value_name = "KIND=VALUE", value_parser = parse_reference)]
    verify: Vec<v1::IdentifierReference>,
    /// Verification method, for --verify.
    #[arg(long, value_name = "METHOD", default_value = "operator")]
    method: String,
    /// Change only if the account has this etag.
    #[arg(long, value_name = "ETAG", value_parser = not_empty)]
    etag: Option<String>,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Runs the command.
pub(crate) async fn run(identifiers: &Identifiers, global: &Global) -> Result<(), Failure> {
    let client = global.client()?;
    let mut seen = v1::Consistency::default();
    let known = if identifiers.primary.is_empty() && identifiers.verify.is_empty() {
        Vec::new()
    } else {
        let request = v1::GetAccountRequest {
            name: global.account_name(&identifiers.account),
            ..v1::GetAccountRequest::default()
        };
        let found = client.get_account(request, &global.call_options()).await?;
        seen.at_least_token = found.consistency_token;
        found.account.unwrap_or_default().identifiers
    };
    let rules = if needs_spelling_rules(identifiers, &known) {
        fetch_spelling_rules(&client, global, &known, seen).await
    } else {
        RealmConfig::default()
    };
    let mut changes = build_identifier_changes(identifiers, &known, &rules)?;
    changes.extend(changes_for_moved_identifiers(identifiers, global)?);
    if changes.is_empty() {
        return Err(Failure::usage(
            "nothing to change; see `holdfast account identifiers --help`",
        ));
    }
    let request = v1::ChangeIdentifiersRequest {
        name: global.account_name(&identifiers.account),
        changes: changes
            .into_iter()
            .map(|change| v1::IdentifierChange { change: Some(change) })
            .collect(),
        etag: identifiers.etag.clone().unwrap_or_default(),
        request_id: identifiers.change.request_id(),
        context: identifiers.change.why.request_context(),
        read_mask: None,
        kept_session: None,
    };
    match client
        .change_identifiers(request.clone(), &global.call_options())
        .await
    {
        Ok(response) => {
            show::print_changed_account(global, "changed", response.account, &response.consistency_token)
        }
        Err(error) => Err(identifier_conflict::explain_conflict(error, &client, global, &request).await),
    }
}

/// Whether the realm's normalization rules are needed to resolve `--primary` and `--verify`. The
/// rules are not needed if both options name one identifier, spelled exactly as in the account or
/// in `--add`.
fn needs_spelling_rules(identifiers: &Identifiers, known: &[v1::Identifier]) -> bool {
    let mut marks = identifiers.primary.iter().chain(&identifiers.verify);
    let Some(typed) = marks.next() else {
        return false;
    };
    let is_certain = match identifiers.add.as_slice() {
        [] => known.iter().any(|known| has_exact_spelling(typed, known)),
        [new] => new == typed,
        _ => false,
    };
    !is_certain || !identifiers.replace.is_empty() || marks.any(|other| other != typed)
}

/// The changes to request: one for each identifier, even if several options refer to it. `known`
/// are the current identifiers of the account.
fn build_identifier_changes(
    identifiers: &Identifiers,
    known: &[v1::Identifier],
    rules: &RealmConfig,
) -> Result<Vec<OneChange>, Failure> {
    let mut added: Vec<v1::Identifier> = identifiers.add.iter().map(to_identifier).collect();
    let mut replaced = Vec::new();
    for pair in identifiers.replace.chunks(2) {
        let [old, new] = pair else { continue };
        let old = parse_reference(old).map_err(Failure::usage)?;
        let new = v1::Identifier {
            value: parse_replacement_value(&old, new).map_err(Failure::usage)?,
            ..to_identifier(&old)
        };
        replaced.push((old, new));
    }
    let verification = v1::Verification {
        state: v1::VerificationState::Verified.into(),
        method: identifiers.method.clone(),
        verify_time: None,
    };
    for typed in &identifiers.primary {
        find_identifier_to_verify_or_make_primary(typed, known, rules, &mut added, &mut replaced).primary =
            Some(true);
    }
    for typed in &identifiers.verify {
        find_identifier_to_verify_or_make_primary(typed, known, rules, &mut added, &mut replaced)
            .verification = Some(verification.clone());
    }
    let removed = identifiers.remove.iter().cloned().map(OneChange::Remove);
    let replaced = replaced.into_iter().map(|(old, new)| {
        OneChange::Replace(v1::IdentifierReplacement {
            old_identifier: Some(old),
            new_identifier: Some(new),
        })
    });
    Ok(added
        .into_iter()
        .map(OneChange::Add)
        .chain(removed)
        .chain(replaced)
        .collect())
}

/// The changes for `--move`, each of which takes an identifier from another account.
fn changes_for_moved_identifiers(
    identifiers: &Identifiers,
    global: &Global,
) -> Result<Vec<OneChange>, Failure> {
    let (pairs, _) = identifiers.moved.as_chunks();
    let moved = pairs.iter().map(|[identifier, account]| {
        let identifier = parse_reference(identifier).map_err(Failure::usage)?;
        Ok(OneChange::Move(v1::IdentifierMove {
            identifier: Some(identifier),
            from_account: global.account_name(account),
        }))
    });
    moved.collect()
}

/// Finds the identifier to mark as primary or verified. The identifiers that this command adds or
/// substitutes are searched first. An existing identifier is marked by replacing it with its own
/// stored value, which keeps its spelling and its meaning.
fn find_identifier_to_verify_or_make_primary<'c>(
    typed: &v1::IdentifierReference,
    known: &[v1::Identifier],
    rules: &RealmConfig,
    added: &'c mut [v1::Identifier],
    replaced: &'c mut Vec<(v1::IdentifierReference, v1::Identifier)>,
) -> &'c mut v1::Identifier {
    if let Some(at) = find_identifier(typed, added.iter(), rules) {
        return &mut added[at];
    }
    let at = match find_identifier(typed, replaced.iter().map(|(_, new)| new), rules) {
        Some(at) => at,
        None => {
            replaced.push(unchanged_replacement(typed, known, rules));
            replaced.len() - 1
        }
    };
    &mut replaced[at].1
}

/// A change that replaces an identifier by itself, so that it can be marked as primary or verified.
/// If the account is not known to have the identifier, it is sent as typed, and the server decides.
fn unchanged_replacement(
    typed: &v1::IdentifierReference,
    known: &[v1::Identifier],
    rules: &RealmConfig,
) -> (v1::IdentifierReference, v1::Identifier) {
    let Some(at) = find_identifier(typed, known.iter(), rules) else {
        return (typed.clone(), to_identifier(typed));
    };
    let stored = &known[at];
    let mut old = typed.clone();
    // If the user typed the exact spelling, send the stored canonical value, which the server
    // always recognises. Send any other spelling as typed, so that the server refuses it if it
    // means another identifier.
    if has_exact_spelling(typed, stored) {
        old.value.clone_from(&stored.canonical_value);
    }
    let new = v1::Identifier {
        canonical_value: stored.canonical_value.clone(),
        normalizer_version: stored.normalizer_version,
        value: stored.value.clone(),
        ..to_identifier(typed)
    };
    (old, new)
}

fn to_identifier(reference: &v1::IdentifierReference) -> v1::Identifier {
    v1::Identifier {
        kind: reference.kind,
        issuer: reference.issuer.clone(),
        value: reference.value.clone(),
        ..v1::Identifier::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_ref(text: &str) -> v1::IdentifierReference {
        parse_reference(text).unwrap()
    }

    fn stored_identifier(text: &str, canonical: &str) -> v1::Identifier {
        v1::Identifier {
            canonical_value: canonical.into(),
            normalizer_version: 1,
            ..to_identifier(&parse_ref(text))
        }
    }

    fn realm_config(email_local_part_case_insensitive: bool, default_phone_region: &str) -> RealmConfig {
        RealmConfig {
            email_local_part_case_insensitive,
            default_phone_region: default_phone_region.into(),
            ..RealmConfig::default()
        }
    }

    fn identifiers_command(add: &[&str], verify: &[&str]) -> Identifiers {
        Identifiers {
            account: "ada".into(),
            add: add.iter().map(|text| parse_ref(text)).collect(),
            remove: Vec::new(),
            replace: Vec::new(),
            moved: Vec::new(),
            primary: Vec::new(),
            verify: verify.iter().map(|text| parse_ref(text)).collect(),
            method: "operator".into(),
            etag: None,
            change: ChangeArgs::default(),
        }
    }

    #[test]
    fn marking_an_identifier_keeps_its_stored_form() {
        let known = [
            stored_identifier("email=Ada@Example.org", "ada@example.org"),
            stored_identifier("phone=044 668 18 00", "+41446681800"),
            stored_identifier("username=νικος", "νικος"),
        ];
        for rules in [realm_config(true, ""), realm_config(true, "CH")] {
            for (spelling, at) in [
                ("email=ADA@EXAMPLE.ORG", 0),
                ("email=ａｄａ＠example.org", 0),
                ("phone=+41 (0)44 668 18 00", 1),
                ("phone=044/668 18 00", 1),
                ("username=ΝΙΚΟΣ", 2),
            ] {
                let (old, new) = unchanged_replacement(&parse_ref(spelling), &known, &rules);
                assert_eq!(new, known[at], "{spelling}");
                assert_eq!(
                    old,
                    parse_ref(spelling),
                    "the server decides whether it is the same"
                );
            }
        }
        // The realm's default phone region may have changed since the number was added.
        let (old, new) = unchanged_replacement(
            &parse_ref("phone=044 668 18 00"),
            &known,
            &realm_config(true, "DE"),
        );
        assert_eq!((old.value.as_str(), new), ("+41446681800", known[1].clone()));
        let (old, new) = unchanged_replacement(&parse_ref("username=ada"), &known, &realm_config(true, ""));
        assert_eq!(
            (old, new),
            (
                parse_ref("username=ada"),
                to_identifier(&parse_ref("username=ada"))
            )
        );
    }

    #[test]
    fn addresses_that_differ_in_case_are_distinguished() {
        let known = [
            stored_identifier("email=Ann@example.com", "Ann@example.com"),
            stored_identifier("email=ann@example.com", "ann@example.com"),
        ];
        for (spelling, at) in [
            ("email=Ann@example.com", 0),
            ("email=ann@example.com", 1),
            ("email=ann@EXAMPLE.com", 1),
        ] {
            let (_, new) = unchanged_replacement(&parse_ref(spelling), &known, &realm_config(false, ""));
            assert_eq!(new, known[at], "{spelling}");
        }
        let (_, new) = unchanged_replacement(
            &parse_ref("email=ann@example.com"),
            &known,
            &realm_config(true, ""),
        );
        assert_eq!(new, known[1], "the exact spelling needs no rules");
        let (_, new) = unchanged_replacement(
            &parse_ref("email=ANN@example.com"),
            &known,
            &realm_config(false, ""),
        );
        assert_eq!(new.canonical_value, "", "the account does not have this address");

        // Another address is added, and the existing one is verified.
        let command = identifiers_command(&["email=Ann@example.com"], &["email=ann@example.com"]);
        assert!(needs_spelling_rules(&command, &known[1..]));
        let changes = build_identifier_changes(&command, &known[1..], &realm_config(false, "")).unwrap();
        let [OneChange::Add(added), OneChange::Replace(_)] = &changes[..] else {
            panic!("{changes:?}");
        };
        assert_eq!(added.verification, None);
    }

    #[test]
    fn a_number_is_added_and_verified_in_two_spellings() {
        for (add, verify) in [
            ("phone=044 668 18 00", "phone=+41446681800"),
            ("phone=+41446681800", "phone=044 668 18 00"),
        ] {
            let command = identifiers_command(&[add], &[verify]);
            assert!(needs_spelling_rules(&command, &[]));
            let changes = build_identifier_changes(&command, &[], &realm_config(true, "CH")).unwrap();
            let [OneChange::Add(added)] = &changes[..] else {
                panic!("{changes:?}");
            };
            assert_eq!(added.value, parse_ref(add).value);
            assert!(added.verification.is_some());
        }
    }

    #[test]
    fn the_realms_rules_are_read_only_if_they_matter() {
        let known = [stored_identifier("email=Ada@example.org", "ada@example.org")];
        let commands: [(&[&str], &[&str], bool); 7] = [
            (&[], &[], false),
            (&["phone=+41446681800"], &[], false),
            (&["phone=+41446681800"], &["phone=+41446681800"], false),
            (&[], &["email=ada@example.org"], false),
            (&[], &["email=ADA@example.org"], true),
            (&["email=ADA@example.org"], &["email=ada@example.org"], true),
            (&[], &["email=ada@example.org", "email=Ada@example.org"], true),
        ];
        for (add, verify, needed) in commands {
            assert_eq!(
                needs_spelling_rules(&identifiers_command(add, verify), &known),
                needed,
                "{add:?} {verify:?}"
            );
        }
    }

    #[test]
    fn options_for_the_same_identifier_become_one_change() {
        let known = [stored_identifier("phone=+1 202 555 0143", "+12025550143")];
        let identifiers = Identifiers {
            remove: vec![parse_ref("username=ada")],
            replace: vec!["email=old@example.org".into(), "email=new@example.org".into()],
            primary: vec![
                parse_ref("email=ADA@example.org"),
                parse_ref("phone=+12025550143"),
            ],
            ..identifiers_command(
                &["email=ada@example.org"],
                &[
                    "phone=+1 202 555-0143",
                    "email=ada@example.org",
                    "email=new@example.org",
                ],
            )
        };
        let changes = build_identifier_changes(&identifiers, &known, &realm_config(true, "")).unwrap();
        let marks = |new: &v1::Identifier| (new.value.clone(), new.primary, new.verification.is_some());
        let summary: Vec<_> = changes
            .iter()
            .map(|change| match change {
                OneChange::Add(new) => marks(new),
                OneChange::Remove(old) => (old.value.clone(), None, false),
                OneChange::Replace(both) => marks(both.new_identifier.as_ref().unwrap()),
                OneChange::Move(_) => panic!("nothing was moved"),
            })
            .collect();
        assert_eq!(
            summary,
            [
                ("ada@example.org".into(), Some(true), true),
                ("ada".into(), None, false),
                ("new@example.org".into(), None, true),
                ("+1 202 555 0143".into(), Some(true), true),
            ]
        );
    }
}
