//! What a column or field of another program means. These are the fields of `--map`.

use super::login_block::LoginBlock;
use super::password;
use crate::table::Column;
use crate::table::column::COLUMN_NAMES;

/// The `--map` fields that are not columns of Holdfast's own tables, as listed in messages.
const MAP_OPTION_ONLY_FIELDS: &str = "ignore, restrictions.CODE, restriction_ends.CODE, deleted, active, active:VALUES, \
                           active_until, status, password_hash, password_salt, password_algorithm, \
                           password_iterations, password_parameters, totp_secret, totp_secret_hex, totp_digits, \
                           totp_period, totp_algorithm, recovery_codes, second_factor, second_factor_status, \
                           verified_emails, verified_phones, last_login_time, identifiers, credentials and consents";

/// The `totp_*` fields of `--map`, without their prefix.
const TOTP_PARTS: [&str; 5] = ["secret", "secret_hex", "digits", "period", "algorithm"];

/// The meaning of a column or field.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum FieldMeaning {
    /// A field of the account.
    Field(Column),
    /// The meaning is unknown. The values become the attribute with this name, unless they look
    /// suspicious.
    Unknown(String),
    /// The values are left out.
    Ignore,
    /// The values say whether the person may log in.
    LoginBlock(LoginBlock),
    /// The password's hash, or one of its [settings](password::HASH_SETTINGS).
    Password(&'static str),
    /// The secret of an authenticator app, or one of its settings.
    Totp(&'static str),
    RecoveryCodes,
    /// The values say whether the person has a second factor.
    SecondFactor,
    /// The values say whether the person has finished setting up the second factor in the same row.
    FactorStatus,
    /// All verified identifiers of this kind.
    VerifiedList(&'static str),
    LastLogin,
    /// The account's identifiers as a JSON array, as in an export of Holdfast.
    Identifiers,
    /// A JSON array of credentials, as in an export of Holdfast.
    Credentials,
    /// A JSON array of consents, as in an export of Holdfast.
    Consents,
}

impl FieldMeaning {
    /// Parses a field name of `--map`.
    pub(super) fn parse(field: &str) -> Result<Self, String> {
        let part = |prefix: &str, parts: &[&'static str]| {
            let name = field.strip_prefix(prefix)?;
            parts.iter().copied().find(|part| *part == name)
        };
        if let Some(setting) = part("password_", &password::HASH_SETTINGS) {
            return Ok(FieldMeaning::Password(setting));
        }
        if let Some(part) = part("totp_", &TOTP_PARTS) {
            return Ok(FieldMeaning::Totp(part));
        }
        if let Some(bar) = LoginBlock::parse(field) {
            return bar.map(FieldMeaning::LoginBlock);
        }
        Ok(match field {
            "ignore" => FieldMeaning::Ignore,
            "last_login_time" => FieldMeaning::LastLogin,
            "identifiers" => FieldMeaning::Identifiers,
            "credentials" => FieldMeaning::Credentials,
            "consents" => FieldMeaning::Consents,
            "recovery_codes" => FieldMeaning::RecoveryCodes,
            "second_factor" => FieldMeaning::SecondFactor,
            "second_factor_status" => FieldMeaning::FactorStatus,
            "verified_emails" => FieldMeaning::VerifiedList("email"),
            "verified_phones" => FieldMeaning::VerifiedList("phone"),
            _ => FieldMeaning::Field(Column::parse_exact(field).map_err(|_| {
                format!(
                    "this is no meaning; the meanings are {COLUMN_NAMES}; and also {MAP_OPTION_ONLY_FIELDS}"
                )
            })?),
        })
    }

    /// The name, as `--map` takes it.
    pub(super) fn name(&self) -> String {
        match self {
            FieldMeaning::Field(column) => column.name(),
            FieldMeaning::Unknown(attribute) => format!("attributes.{attribute}"),
            FieldMeaning::Ignore => "ignore".to_owned(),
            FieldMeaning::LastLogin => "last_login_time".to_owned(),
            FieldMeaning::Identifiers => "identifiers".to_owned(),
            FieldMeaning::Credentials => "credentials".to_owned(),
            FieldMeaning::Consents => "consents".to_owned(),
            FieldMeaning::LoginBlock(bar) => bar.name(),
            FieldMeaning::Password(setting) => format!("password_{setting}"),
            FieldMeaning::Totp(part) => format!("totp_{part}"),
            FieldMeaning::RecoveryCodes => "recovery_codes".to_owned(),
            FieldMeaning::SecondFactor => "second_factor".to_owned(),
            FieldMeaning::FactorStatus => "second_factor_status".to_owned(),
            FieldMeaning::VerifiedList(kind) => format!("verified_{kind}s"),
        }
    }

    /// Whether a column with this meaning would overwrite the values of a column with the meaning
    /// `other`.
    pub(super) fn collides_with(&self, other: &FieldMeaning) -> bool {
        match (self, other) {
            (FieldMeaning::Field(Column::Identifier(..) | Column::Identifiers(_) | Column::Nameless), _) => {
                false
            }
            // Two columns for the same attribute collide even if their types differ.
            (FieldMeaning::Field(one), FieldMeaning::Field(other)) => one.field() == other.field(),
            (
                FieldMeaning::Password(_)
                | FieldMeaning::Totp(_)
                | FieldMeaning::RecoveryCodes
                | FieldMeaning::LastLogin,
                _,
            ) => self == other,
            _ => false,
        }
    }

    /// Whether losing this column's value would leave an account less protected.
    pub(super) fn is_security_relevant(&self) -> bool {
        match self {
            FieldMeaning::Field(column) => matches!(column, Column::State | Column::Restrictions),
            FieldMeaning::Unknown(_)
            | FieldMeaning::Ignore
            | FieldMeaning::VerifiedList(_)
            | FieldMeaning::LastLogin => false,
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_field_of_the_message_has_its_meaning() {
        let fields = MAP_OPTION_ONLY_FIELDS.replace(" and ", ", ").to_lowercase();
        for field in fields.split(", ") {
            assert_eq!(FieldMeaning::parse(field).unwrap().name(), field);
        }
    }
}
