//! Names of kinds and states. Exports write kinds in lower case and states in upper case. When
//! reading, every spelling that Holdfast itself prints is accepted: `email`, `EMAIL`, and the API's
//! `IDENTIFIER_KIND_EMAIL`.

use holdfast_wire::v1;

/// A name in upper case, without the prefix of the API's enum.
fn strip_enum_prefix(text: &str, prefix: &str) -> String {
    let upper = text.trim().to_ascii_uppercase().replace('-', "_");
    upper.strip_prefix(prefix).unwrap_or(&upper).to_owned()
}

/// Parses a kind, such as `email`, `EMAIL` or `IDENTIFIER_KIND_EMAIL`.
pub fn kind(text: &str) -> Result<v1::IdentifierKind, String> {
    match strip_enum_prefix(text, "IDENTIFIER_KIND_").as_str() {
        "EMAIL" => Ok(v1::IdentifierKind::Email),
        "PHONE" => Ok(v1::IdentifierKind::Phone),
        "USERNAME" => Ok(v1::IdentifierKind::Username),
        "EXTERNAL" => Ok(v1::IdentifierKind::External),
        _ => Err(format!(
            "unknown kind \"{text}\"; use email, phone, username or external"
        )),
    }
}

/// The name of a kind in JSON, such as `email`.
pub fn kind_name(kind: v1::IdentifierKind) -> String {
    kind.as_str_name()
        .trim_start_matches("IDENTIFIER_KIND_")
        .to_lowercase()
}

/// The name of a state without its prefix. Empty if it is unspecified.
pub fn state_name(state: v1::AccountState) -> &'static str {
    match state {
        v1::AccountState::Unspecified => "",
        state => state.as_str_name().trim_start_matches("ACCOUNT_STATE_"),
    }
}

/// Parses a state, such as `pending-deletion`, `PENDING_DELETION` or
/// `ACCOUNT_STATE_PENDING_DELETION`.
pub fn state(text: &str) -> Result<v1::AccountState, String> {
    v1::AccountState::from_str_name(&format!(
        "ACCOUNT_STATE_{}",
        strip_enum_prefix(text, "ACCOUNT_STATE_")
    ))
    .filter(|state| *state != v1::AccountState::Unspecified)
    .ok_or_else(|| {
        format!(
            "unknown state `{text}`; use ACTIVE, SUSPENDED, PENDING_DELETION, DELETED \
                                or MERGED"
        )
    })
}

/// The name of a kind of change without its prefix. Empty if it is unspecified.
pub(super) fn change_kind_name(kind: v1::ChangeKind) -> &'static str {
    match kind {
        v1::ChangeKind::Unspecified => "",
        kind => kind.as_str_name().trim_start_matches("CHANGE_KIND_"),
    }
}

/// Parses a kind of change, such as `identifiers-changed`.
pub fn change_kind(text: &str) -> Result<v1::ChangeKind, String> {
    v1::ChangeKind::from_str_name(&format!(
        "CHANGE_KIND_{}",
        strip_enum_prefix(text, "CHANGE_KIND_")
    ))
    .filter(|kind| !matches!(kind, v1::ChangeKind::Unspecified | v1::ChangeKind::Snapshot))
    .ok_or_else(|| {
        format!(
            "unknown kind `{text}`; use created, updated, identifiers-changed, identifier-displaced, \
                 identifier-released, verification-requested, credentials-changed, deletion-requested, \
                 undeleted, purged, merged, merge-undone, items-changed, logged-in, login-failed, \
                 session-ended or sessions-ended"
        )
    })
}

/// Parses `VERIFIED` or `UNVERIFIED`.
pub(super) fn parse_verification(text: &str) -> Result<v1::VerificationState, String> {
    match strip_enum_prefix(text, "VERIFICATION_STATE_").as_str() {
        "VERIFIED" => Ok(v1::VerificationState::Verified),
        "UNVERIFIED" => Ok(v1::VerificationState::Unverified),
        _ => Err(format!("`{text}` is neither VERIFIED nor UNVERIFIED")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_printed_spelling_of_a_name_is_accepted() {
        for text in ["email", "EMAIL", "Email", "IDENTIFIER_KIND_EMAIL"] {
            assert_eq!(kind(text), Ok(v1::IdentifierKind::Email));
        }
        assert!(kind("fax").is_err() && kind("IDENTIFIER_KIND_UNSPECIFIED").is_err());
        for text in [
            "pending-deletion",
            "PENDING_DELETION",
            "ACCOUNT_STATE_PENDING_DELETION",
        ] {
            assert_eq!(state(text), Ok(v1::AccountState::PendingDeletion));
        }
        assert!(state("unspecified").is_err());
        assert_eq!(
            change_kind("identifiers-changed"),
            Ok(v1::ChangeKind::IdentifiersChanged)
        );
        assert!(change_kind("snapshot").is_err() && change_kind("renamed").is_err());
        for read in [v1::AccountState::Active, v1::AccountState::PendingDeletion] {
            assert_eq!(state(state_name(read)), Ok(read));
        }
        assert_eq!(
            parse_verification("VERIFICATION_STATE_VERIFIED"),
            Ok(v1::VerificationState::Verified)
        );
    }
}
