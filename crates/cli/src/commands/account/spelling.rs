//! Finds the identifier that a user means. Its spelling may differ from the stored one, and the
//! realm's rules decide which differences matter.

use std::time::Duration;

use holdfast_accounts::normalize::canonicalize;
use holdfast_client::{CallOptions, Client, v1};
use holdfast_types::{IdentifierKind, RealmConfig};

use crate::terminal::args::Global;

/// How long to wait for the realm's rules. After that, [`fetch_spelling_rules`] returns a guess.
const REALM_READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Reads the realm's rules for normalizing identifiers from the admin port, which not every caller
/// can reach. If the read fails, the rules are guessed from the account's identifiers: email
/// addresses are case-sensitive if a stored canonical address has a capital letter.
///
/// `seen` is the consistency token from reading the account. A node of another cluster rejects that
/// token.
pub(super) async fn fetch_spelling_rules(
    client: &Client,
    global: &Global,
    known: &[v1::Identifier],
    seen: v1::Consistency,
) -> RealmConfig {
    let request = v1::GetRealmRequest {
        name: global.realm_name(),
        consistency: Some(seen),
    };
    let found = client
        .get_realm(request, &CallOptions::deadline(REALM_READ_TIMEOUT))
        .await;
    let has_capital = |known: &v1::Identifier| {
        known.kind() == v1::IdentifierKind::Email && known.canonical_value.contains(char::is_uppercase)
    };
    match found.ok().and_then(|found| found.realm?.config) {
        Some(config) => RealmConfig {
            email_local_part_case_insensitive: config.email_local_part_case_insensitive,
            default_phone_region: config.default_phone_region,
            ..RealmConfig::default()
        },
        None => RealmConfig {
            email_local_part_case_insensitive: !known.iter().any(has_capital),
            ..RealmConfig::default()
        },
    }
}

/// The position of the identifier that `typed` refers to. As on the server, one with exactly this
/// spelling takes precedence over one that is only equivalent.
pub(super) fn find_identifier<'i>(
    typed: &v1::IdentifierReference,
    identifiers: impl Iterator<Item = &'i v1::Identifier> + Clone,
    rules: &RealmConfig,
) -> Option<usize> {
    let exact = identifiers.clone().position(|one| has_exact_spelling(typed, one));
    exact.or_else(|| {
        identifiers
            .clone()
            .position(|one| is_other_spelling(typed, one, rules))
    })
}

/// Whether `typed` is exactly the value or the canonical value of this identifier.
pub(super) fn has_exact_spelling(typed: &v1::IdentifierReference, identifier: &v1::Identifier) -> bool {
    (typed.kind, &typed.issuer) == (identifier.kind, &identifier.issuer)
        && [&identifier.value, &identifier.canonical_value].contains(&&typed.value)
}

/// Whether `typed` is another spelling of this identifier.
fn is_other_spelling(
    typed: &v1::IdentifierReference,
    identifier: &v1::Identifier,
    rules: &RealmConfig,
) -> bool {
    if (typed.kind, &typed.issuer) != (identifier.kind, &identifier.issuer) {
        return false;
    }
    let form = |text: &str| {
        let kind = u8::try_from(typed.kind).ok().and_then(IdentifierKind::from_u8)?;
        let canonical = canonicalize(kind, text, &typed.issuer, rules).ok()?;
        Some(canonical.text)
    };
    // Use the stored canonical value, because the realm's current rules may normalize the original
    // value differently.
    let meant = match identifier.canonical_value.as_str() {
        "" => identifier.value.as_str(),
        canonical => canonical,
    };
    // Without the realm's default phone region, a number that lacks a country code cannot be
    // normalized. Compare only its letters and digits then.
    let plain = |text: &str| -> String { text.chars().filter(|c| c.is_alphanumeric()).collect() };
    match form(&typed.value) {
        Some(wanted) => form(meant) == Some(wanted),
        None => plain(&typed.value) == plain(&identifier.value),
    }
}
