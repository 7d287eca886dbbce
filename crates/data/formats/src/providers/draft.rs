//! Builds an account from the fields that another program has about a user.
//!
//! A flaw in an unimportant field does not cost the account: the value is changed or becomes an
//! attribute, and the summary says so. A lost credential rejects the line.

mod attributes;
mod bars;
mod credentials;
mod identifiers;
mod yaml;

use std::sync::Arc;

use holdfast_accounts::limits::{DISPLAY_NAME_BYTES_MAX, DISPLAY_NAME_CHARACTERS_MAX};
use serde_json::Value;
use unicode_segmentation::UnicodeSegmentation;

use self::credentials::Factors;
use super::bar::Bar;
use super::fields::{self, Fields};
use super::left_out::Rest;
use super::mapping::Mapping;
use super::meaning::Meaning;
use super::names;
use super::password::Parts;
use super::suspect::{Doubt, Suspicion};
use crate::json::{self, AccountJson, AttributeForm, IdentifierJson};
use crate::table::Column;

pub(super) use self::identifiers::with_plus;

const NO_TIME: &str = "it is no time with a zone, and became an attribute";

/// An account that is still being built.
#[derive(Default)]
pub(super) struct Draft {
    mapping: Arc<Mapping>,
    pub(super) account: AccountJson,
    pub(super) rest: Rest,
    /// The first identifier that became an attribute because it is not valid.
    demoted: Option<IdentifierJson>,
    /// The parts of a password that are in fields of their own, and the field of its hash.
    password: (Parts, String),
    factors: Factors,
    /// Fields of unknown meaning that matter unless other fields settle the same question.
    suspects: Vec<(String, Suspicion)>,
    /// The fields that restrict the account.
    signs: Vec<bars::Sign>,
    /// A field which says that the user logs in at another provider.
    provider: Option<String>,
    /// Whether the value that is being examined has an assigned meaning.
    is_trusting: bool,
}

impl Draft {
    pub(super) fn new(mapping: Arc<Mapping>) -> Self {
        Draft {
            mapping,
            ..Draft::default()
        }
    }

    /// Takes the fields whose meaning the user has given.
    pub(super) fn take_mapped(&mut self, fields: &mut Fields) -> Result<(), String> {
        let mapping = self.mapping.clone();
        let mapped = fields.take_named(|name| mapping.given(name).is_some());
        mapped
            .into_iter()
            .try_for_each(|(name, value)| self.field(&name, value))
    }

    /// Adds the value of a field with a known meaning.
    pub(super) fn take(&mut self, meaning: &Meaning, name: &str, value: Value) -> Result<(), String> {
        let text = fields::whole_text(&value);
        match meaning {
            Meaning::Bar(bar) => self.bar(bar, name, text.trim())?,
            _ if text.is_empty() => {}
            Meaning::Field(Column::Attribute(attribute, of_type))
                if self.mapping.is_confirmed && of_type == "string" =>
            {
                let value = self.without_mapped(name, value)?;
                self.attribute(attribute, value);
            }
            Meaning::Field(Column::Identifier("external", issuer)) => self.external_of_table(issuer, &text),
            Meaning::Field(Column::Identifier(kind, _)) => self.identifier_of_table(kind, &text, false),
            Meaning::Field(Column::Verified(_) | Column::Identifiers(_) | Column::RestrictionEnds)
            | Meaning::VerifiedList(_) => {
                return Err(format!(
                    "{} must be a column of its own, not a field inside one",
                    meaning.name()
                ));
            }
            // The usual message shows the number that does not fit.
            Meaning::Field(column @ Column::Attribute(_, of_type)) if self.mapping.is_view => {
                let form = if of_type == "string_list" {
                    "JSON array of texts"
                } else {
                    of_type
                };
                column
                    .set(&mut self.account, text)
                    .map_err(|_| format!("is no valid {form}"))?;
            }
            Meaning::Field(column) => column.set(&mut self.account, text)?,
            Meaning::Unknown(attribute) => self.unknown(name, attribute, value)?,
            Meaning::Ignore => {
                let value = self.without_mapped(name, value)?;
                self.rest.ignore(name, &value);
            }
            Meaning::LastLogin => match fields::time(&value) {
                Some(time) => self.account.set_last_login(json::time(&time)?),
                None => self.demote("last_login_at", &text, NO_TIME),
            },
            Meaning::Identifiers => self.listed_identifiers(&text)?,
            Meaning::Credentials => self.listed_credentials(name, &text)?,
            Meaning::Consents => self.account.consents.append(&mut json::list(&text)?),
            Meaning::Password(setting) => self.password_part(name, setting, text),
            Meaning::Totp(part) => self.totp_part(name, part, text),
            Meaning::RecoveryCodes => self.recovery_codes(name, &text),
            Meaning::SecondFactor => self.second_factor(name, &text),
            Meaning::FactorStatus if self.factor_status(&text) => {}
            Meaning::FactorStatus => self.bar(&Bar::Status, name, &text)?,
        }
        Ok(())
    }

    /// Takes the name, the language and the time zone.
    pub(super) fn take_profile(&mut self, fields: &mut Fields) {
        for field in ["display_name", "name"] {
            if let Some(name) = fields.take_single(field) {
                self.account.display_name = name;
            }
        }
        if let Some(locale) = fields.take_single("locale") {
            self.locale(locale);
        }
        if let Some(zone) = fields.take_single("zoneinfo") {
            self.time_zone(zone);
        }
    }

    pub(super) fn locale(&mut self, locale: String) {
        match names::language_tag(&locale) {
            Some(tag) => self.account.locale = tag,
            None => self.demote(
                "locale",
                &locale,
                "it is no language tag, and became an attribute",
            ),
        }
    }

    pub(super) fn time_zone(&mut self, zone: String) {
        match names::time_zone(&zone) {
            Some(name) => name.clone_into(&mut self.account.time_zone),
            None => self.demote(
                "zoneinfo",
                &zone,
                "it is no known time zone, and became an attribute",
            ),
        }
    }

    /// Keeps a value as an attribute, because the account's own field does not allow it.
    fn demote(&mut self, name: &str, value: &str, why: &'static str) {
        self.rest.spoil(name, why);
        self.attribute(name, Value::from(value));
    }

    /// Sets when the user was created.
    pub(super) fn created(&mut self, time: Option<Value>) {
        let Some(value) = time else { return };
        match fields::time(&value) {
            Some(time) => self.rest.create_time = Some(time),
            None if self.mapping.mirrors => self.demote("created_at", &fields::whole_text(&value), NO_TIME),
            None => self.attribute("created_at", value),
        }
    }

    /// Adds a time as an attribute. A value that cannot be read as a time is added unchanged.
    pub(super) fn moment(&mut self, name: &str, time: Option<Value>) {
        let Some(value) = time else { return };
        match fields::time(&value) {
            Some(time) => {
                let time = AttributeForm::timestamp(time);
                self.account.attributes.insert(name.to_owned(), time);
            }
            None => self.attribute(name, value),
        }
    }

    /// The account, and the data that is not part of it.
    pub(super) fn finish(mut self) -> (AccountJson, Rest) {
        self.finish_identifiers();
        complete_name(&mut self.account);
        self.clean_name();
        self.finish_bars();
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
        // The restriction for a lost factor settles nothing, because it is meant to be lifted.
        let settled = self.finish_credentials();
        self.finish_bars();
        for (field, suspicion) in &self.suspects {
            let is_settled = settled.contains(suspicion) || (is_barred && *suspicion == Suspicion::Bar);
            if !is_settled {
                self.rest.doubts.push(Doubt::of(field, *suspicion));
            }
        }
        (self.account, self.rest)
    }

    /// Changes a display name that would cost the account.
    fn clean_name(&mut self) {
        let name = &mut self.account.display_name;
        if let Some(clean) = names::on_one_line(name) {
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
                .spoil("display_name", "it was too long, and has lost its end");
        }
    }
}

/// Forms a missing display name from the given name and the family name. A display name that is the
/// email address counts as missing, because some services fill it in this way.
fn complete_name(account: &mut AccountJson) {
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
