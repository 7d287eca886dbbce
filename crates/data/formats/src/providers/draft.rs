//! Builds an account from the fields that another program has about a user.
//!
//! An invalid value in an unimportant field does not reject the account: the value is changed or
//! becomes an attribute, and the summary says so. A lost credential rejects the line.

mod attributes;
mod credentials;
mod identifiers;
mod restrictions;
mod yaml;

use std::sync::Arc;

use holdfast_accounts::limits::{DISPLAY_NAME_BYTES_MAX, DISPLAY_NAME_CHARACTERS_MAX};
use serde_json::Value;
use unicode_segmentation::UnicodeSegmentation;

use self::credentials::SecondFactorEvidence;
use super::fields::{self, Fields};
use super::left_out::ExtraRecordData;
use super::login_block::LoginBlock;
use super::mapping::Mapping;
use super::meaning::FieldMeaning;
use super::names;
use super::password::HashParts;
use super::suspect::{AmbiguousField, SuspectedContent};
use crate::json::{self, AccountJson, AttributeForm, IdentifierJson};
use crate::table::Column;

pub(super) use self::identifiers::restore_plus_prefix;

const INVALID_TIME_REMARK: &str = "it is no time with a zone, and became an attribute";

/// An account that is still being built.
#[derive(Default)]
pub(super) struct AccountDraft {
    mapping: Arc<Mapping>,
    pub(super) account: AccountJson,
    pub(super) rest: ExtraRecordData,
    /// The first identifier that became an attribute because it is not valid.
    demoted: Option<IdentifierJson>,
    /// A password's hash and settings, collected from separate fields, and the hash field's name.
    password: (HashParts, String),
    factors: SecondFactorEvidence,
    /// Suspicious fields of unknown meaning. Each is reported as ambiguous, unless a known field
    /// already supplies what it is suspected to hold: the password, a second factor or a
    /// restriction.
    suspects: Vec<(String, SuspectedContent)>,
    /// The fields that restrict the account.
    restriction_fields: Vec<restrictions::RestrictionField>,
    /// The name of a field that shows that the user logs in at an external identity provider.
    provider: Option<String>,
    /// True while a value that the user has mapped is processed. Such a value is not checked for
    /// secrets.
    is_value_mapped: bool,
}

impl AccountDraft {
    pub(super) fn new(mapping: Arc<Mapping>) -> Self {
        AccountDraft {
            mapping,
            ..AccountDraft::default()
        }
    }

    /// Adds the fields that `--map` or the mapping file names.
    pub(super) fn take_mapped_fields(&mut self, fields: &mut Fields) -> Result<(), String> {
        let mapping = self.mapping.clone();
        let mapped = fields.take_matching(|name| mapping.assigned_meaning(name).is_some());
        mapped
            .into_iter()
            .try_for_each(|(name, value)| self.add_field(&name, value))
    }

    /// Adds the value of a field with a known meaning.
    pub(super) fn add_value_with_meaning(
        &mut self,
        meaning: &FieldMeaning,
        name: &str,
        value: Value,
    ) -> Result<(), String> {
        let text = fields::value_text(&value);
        match meaning {
            FieldMeaning::LoginBlock(bar) => self.add_login_block(bar, name, text.trim())?,
            _ if text.is_empty() => {}
            FieldMeaning::Field(Column::Attribute(attribute, of_type))
                if self.mapping.is_confirmed && of_type == "string" =>
            {
                let value = self.extract_mapped_fields(name, value)?;
                self.add_attribute(attribute, value);
            }
            FieldMeaning::Field(Column::Identifier("external", issuer)) => {
                self.add_table_external_id(issuer, &text)
            }
            FieldMeaning::Field(Column::Identifier(kind, _)) => self.add_table_identifier(kind, &text, false),
            FieldMeaning::Field(Column::Verified(_) | Column::Identifiers(_) | Column::RestrictionEnds)
            | FieldMeaning::VerifiedList(_) => {
                return Err(format!(
                    "{} must be a column of its own, not a field inside one",
                    meaning.name()
                ));
            }
            // The usual error message would contain the value, which a live migration must not
            // store or log.
            FieldMeaning::Field(column @ Column::Attribute(_, of_type)) if self.mapping.is_view => {
                let form = if of_type == "string_list" {
                    "JSON array of texts"
                } else {
                    of_type
                };
                column
                    .set(&mut self.account, text)
                    .map_err(|_| format!("is no valid {form}"))?;
            }
            FieldMeaning::Field(column) => column.set(&mut self.account, text)?,
            FieldMeaning::Unknown(attribute) => self.add_unknown_field(name, attribute, value)?,
            FieldMeaning::Ignore => {
                let value = self.extract_mapped_fields(name, value)?;
                self.rest.ignore(name, &value);
            }
            FieldMeaning::LastLogin => match fields::parse_time(&value) {
                Some(time) => self.account.set_last_login(json::time(&time)?),
                None => self.demote_to_attribute("last_login_at", &text, INVALID_TIME_REMARK),
            },
            FieldMeaning::Identifiers => self.add_identifier_list(&text)?,
            FieldMeaning::Credentials => self.add_credential_list(name, &text)?,
            FieldMeaning::Consents => self.account.consents.append(&mut json::parse_list(&text)?),
            FieldMeaning::Password(setting) => self.add_password_part(name, setting, text),
            FieldMeaning::Totp(part) => self.add_totp_part(name, part, text),
            FieldMeaning::RecoveryCodes => self.add_recovery_codes(name, &text),
            FieldMeaning::SecondFactor => self.add_factor_flag(name, &text),
            FieldMeaning::FactorStatus if self.try_add_second_factor_status(&text) => {}
            FieldMeaning::FactorStatus => self.add_login_block(&LoginBlock::Status, name, &text)?,
        }
        Ok(())
    }

    /// Adds the display name, the locale and the time zone.
    pub(super) fn take_profile(&mut self, fields: &mut Fields) {
        for field in ["display_name", "name"] {
            if let Some(name) = fields.take_scalar(field) {
                self.account.display_name = name;
            }
        }
        if let Some(locale) = fields.take_scalar("locale") {
            self.set_locale(locale);
        }
        if let Some(zone) = fields.take_scalar("zoneinfo") {
            self.set_time_zone(zone);
        }
    }

    pub(super) fn set_locale(&mut self, locale: String) {
        match names::language_tag(&locale) {
            Some(tag) => self.account.locale = tag,
            None => self.demote_to_attribute(
                "locale",
                &locale,
                "it is no language tag, and became an attribute",
            ),
        }
    }

    pub(super) fn set_time_zone(&mut self, zone: String) {
        match names::time_zone(&zone) {
            Some(name) => name.clone_into(&mut self.account.time_zone),
            None => self.demote_to_attribute(
                "zoneinfo",
                &zone,
                "it is no known time zone, and became an attribute",
            ),
        }
    }

    /// Keeps a value as an attribute, because the account's own field does not allow it.
    fn demote_to_attribute(&mut self, name: &str, value: &str, why: &'static str) {
        self.rest.note_data_loss(name, why);
        self.add_attribute(name, Value::from(value));
    }

    /// Sets when the user was created.
    pub(super) fn set_create_time(&mut self, time: Option<Value>) {
        let Some(value) = time else { return };
        match fields::parse_time(&value) {
            Some(time) => self.rest.create_time = Some(time),
            None if self.mapping.mirrors => {
                self.demote_to_attribute("created_at", &fields::value_text(&value), INVALID_TIME_REMARK)
            }
            None => self.add_attribute("created_at", value),
        }
    }

    /// Adds a time as an attribute. A value that cannot be read as a time is added unchanged.
    pub(super) fn add_time_attribute(&mut self, name: &str, time: Option<Value>) {
        let Some(value) = time else { return };
        match fields::parse_time(&value) {
            Some(time) => {
                let time = AttributeForm::timestamp(time);
                self.account.attributes.insert(name.to_owned(), time);
            }
            None => self.add_attribute(name, value),
        }
    }

    /// Returns the account, and the record's other data, such as credentials.
    pub(super) fn finish(mut self) -> (AccountJson, ExtraRecordData) {
        self.restore_sole_demoted_identifier();
        derive_display_name(&mut self.account);
        self.sanitize_display_name();
        self.finish_restrictions();
        let is_external = |one: &IdentifierJson| one.kind == "external";
        if let Some(field) = self
            .provider
            .take()
            .filter(|_| !self.account.identifiers.iter().any(is_external))
        {
            let why = "the login at this provider was not imported; name the column of its id with --map external:ISSUER=COLUMN";
            self.rest.note(&field, why);
        }
        let is_barred = self
            .account
            .restrictions
            .iter()
            .any(|one| one.expire_time.is_none());
        // A permanent restriction makes it harmless that an unknown field may block logins. The
        // restriction for a lost second factor must not count as one, because it is meant to be
        // lifted. So `is_barred` is computed before this call adds that restriction.
        let settled = self.finish_credentials();
        self.finish_restrictions();
        for (field, suspicion) in &self.suspects {
            let is_settled =
                settled.contains(suspicion) || (is_barred && *suspicion == SuspectedContent::LoginBlock);
            if !is_settled {
                self.rest
                    .ambiguous_fields
                    .push(AmbiguousField::from_suspicion(field, *suspicion));
            }
        }
        (self.account, self.rest)
    }

    /// Removes control characters from the display name and truncates it, so that it is valid.
    fn sanitize_display_name(&mut self) {
        let name = &mut self.account.display_name;
        if let Some(clean) = names::strip_control_chars(name) {
            *name = clean;
            let why = "line ends, tabs and other control characters became spaces";
            self.rest.note("display_name", why);
        }
        let ends = name
            .grapheme_indices(true)
            .map(|(at, character)| at + character.len());
        let ends = ends.take(DISPLAY_NAME_CHARACTERS_MAX);
        let end = ends
            .take_while(|end| *end <= DISPLAY_NAME_BYTES_MAX)
            .last()
            .unwrap_or(0);
        if end < name.len() {
            name.truncate(end);
            self.rest
                .note_data_loss("display_name", "it was too long, and has lost its end");
        }
    }
}

/// Forms a missing display name from the given name and the family name. A display name that is the
/// email address counts as missing, because some services fill it in this way.
fn derive_display_name(account: &mut AccountJson) {
    let is_email = |identifier: &IdentifierJson| {
        identifier.kind == "email" && identifier.value.eq_ignore_ascii_case(&account.display_name)
    };
    if !account.display_name.is_empty() && !account.identifiers.iter().any(is_email) {
        return;
    }
    let part = |name: &str| match account.attributes.get(name) {
        Some(AttributeForm::String(part)) => Some(part.as_str()),
        _ => None,
    };
    let parts = ["given_name", "family_name"].into_iter().filter_map(part);
    account.display_name = parts.collect::<Vec<_>>().join(" ");
}

#[cfg(test)]
mod tests;
